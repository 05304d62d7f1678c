//! Pattern matching on unterminated console lines (prompts) in readiness, triggers and properties.
//! The kernel is a few bytes of machine code.

use std::sync::Arc;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};

use crate::faults::elf::{executable, out};
use crate::faults::pair::{MILLI, compiled, run_on, without_faults};

/// The node runs ten instructions per microsecond.
const BASE: &str = r#"
scenario "prompt" schema=1 {
    kernel "tiny"
    node "n1" { memory "8MiB"; speed 10 }
    READY
    run duration="2s" seed=1
}"#;

/// `sti; hlt; jmp .-1`
const SLEEP: [u8; 4] = [0xfb, 0xf4, 0xeb, 0xfd];

/// Runs a node that prints each text the given number of milliseconds after the previous one.
fn run_printing(ready: &str, texts: &[(u32, &str)]) -> RunOutcome {
    let mut code = Vec::new();
    for (wait_ms, text) in texts {
        // `mov ecx, n; loop .`, with ten thousand iterations per millisecond.
        code.push(0xb9);
        code.extend((wait_ms * 10_000 + 1).to_le_bytes());
        code.extend([0xe2, 0xfe]);
        code.extend(text.bytes().flat_map(|byte| out(0x3f8, byte)));
    }
    code.extend(SLEEP);
    let image = NodeImage {
        node: "n1".to_owned(),
        kernel: executable(&code).into(),
        kernel_hash: String::new(),
        initrd: Arc::from([]),
        initrd_hash: String::new(),
        identity: None,
        cmdline: String::new(),
        disks: Vec::new(),
    };
    run_on(&compiled(&BASE.replace("READY", ready)), &[image])
}

/// Returns when the node became ready, in units of 10 ms, the longest that the node runs between
/// checks.
fn ready_at(pattern: &str, texts: &[(u32, &str)]) -> Option<u64> {
    let outcome = run_printing(&format!("ready console={pattern} within=\"3s\""), texts);
    assert_eq!(
        outcome.end == RunEndReason::Complete,
        outcome.ready_ns.is_some()
    );
    Some((outcome.ready_ns? - 1) / (10 * MILLI))
}

#[test]
fn a_node_is_ready_at_a_prompt() {
    let prompt = [(20, "booting\n"), (200, "login: ")];
    assert_eq!(ready_at("\"login: \"", &prompt), Some(22));
    assert_eq!(ready_at("\"/log[a-z]+: /\"", &prompt), Some(22));
    // `$` matches only after the line has been idle for a while.
    assert_eq!(ready_at("\"/^login: $/\"", &prompt), Some(32));
    // Printed in pieces. The carriage return ends the line immediately.
    let pieces = [(20, "log"), (50, "in"), (30, ": \r")];
    assert_eq!(ready_at("\"login:\"", &pieces), Some(10));
    assert_eq!(ready_at("\"/^login: $/\"", &pieces), Some(10));
}

#[test]
fn split_or_continued_lines_do_not_match_as_prompts() {
    let texts = [(20, "log\rin: "), (20, "log\nin: "), (20, "okay\n")];
    assert_eq!(ready_at("\"login: \"", &texts), None);
    assert_eq!(ready_at("\"/^in: $/\"", &texts[..1]), Some(12));
    // The line continues before it counts as idle.
    let slow = [(20, "ok"), (60, "ay"), (60, "\n")];
    assert_eq!(ready_at("\"/ok$/\"", &slow), None);
    assert_eq!(ready_at("\"/ok/\"", &slow), Some(2));
}

#[test]
fn a_trigger_acts_on_a_prompt_once_for_each_line() {
    let texts = [
        (20, "up\n"),
        (200, "> "),
        (20, "> "),
        (20, ">\n> "),
        (100, "\r>"),
        (100, "done\n"),
    ];
    let ready = "ready console=\"up\"\n\
        faults { after console=\"/>/\" times=9 { pause \"n1\" for=\"1ms\" } }";
    let outcome = run_printing(ready, &texts);
    assert_eq!(outcome.faults.get("pause"), Some(&3));
    let paused = |event: &&chaosrun_outcome::outcome::event::RunEvent| {
        let RunEventKind::Fault(record) = &event.kind else {
            return false;
        };
        record.fault.is_start()
    };
    let begun = outcome.events.iter().filter(paused);
    let times: Vec<u64> = begun.map(|event| event.vtime_ns / MILLI).collect();
    assert_eq!(times.len(), 3);
    for (time, shown) in times.iter().zip([220, 260, 360]) {
        assert!((shown..=shown + 14).contains(time), "{times:?}");
    }
}

#[test]
fn properties_see_prompts_as_triggers_do() {
    let verdict = |property: &str| {
        let properties = format!("ready console=\"up\"\nproperties {{ {property} }}");
        let outcome = run_printing(&properties, &[(20, "up\n"), (100, ">"), (20, " ")]);
        outcome.results[0].verdict
    };
    let eventually =
        |pattern: &str| format!("eventually console={pattern:?} within=\"1s\" after=\"start\"");
    assert_eq!(verdict(&eventually("> ")), Verdict::Pass);
    assert_eq!(verdict(&eventually("/^> $/")), Verdict::Pass);
    assert_eq!(verdict(&eventually("/^>$/")), Verdict::Fail);
    assert_eq!(verdict("sometimes console=\"/^> /\""), Verdict::Pass);
    assert_eq!(verdict("never console=\"/>/\""), Verdict::Fail);
    assert_eq!(verdict("never console=\"/>$/\""), Verdict::Pass);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_prompt_of_one_of_several_programs_is_shown_with_its_name() {
    let observed = without_faults(
        r#"
scenario "shared" schema=1 {
    kernel "tiny"
    guest "db" crate="observer" { args "prompt" "login: " }
    guest "other" crate="observer" { args "prompt" "> " }
    node "n1" { guest "db"; guest "other"; memory "64MiB" }
    ready console="db: login: " within="5s"
    properties { eventually console="/^other: > $/" within="1s" after="start" }
    FAULTS
    run duration="1s" seed=1
}"#,
    );
    let console = observed.consoles();
    let lines: Vec<&str> = console
        .lines()
        .map(|line| line.trim_end_matches('\r'))
        .collect();
    for prompt in ["db: login: ", "other: > "] {
        assert!(lines.contains(&prompt), "{lines:?}");
    }
    observed.assert_no_failures();
}

#[test]
fn a_line_ends_with_its_machine() {
    let reset = [(20, "up\n"), (100, "half of a li")];
    let ready = "ready console=\"up\"\nfaults { at \"500ms\" { restart \"n1\" } }";
    let outcome = run_printing(ready, &reset);
    let lines: Vec<&str> = outcome
        .events
        .iter()
        .filter_map(|event| match &event.kind {
            RunEventKind::Console { line } => Some(line.as_str()),
            _ => None,
        })
        .collect();
    assert_eq!(lines, ["up", "half of a li", "up", "half of a li"]);
}
