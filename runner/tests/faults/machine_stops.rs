//! Verdicts for machines that halt, spin, reset or power off without any injected fault. The kernel
//! is a few bytes of machine code.

use std::sync::Arc;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::event::{NodeLifecycle, RunEventKind};
use chaosrun_simulator::run::{RunEndReason, RunOutcome};

use crate::faults::elf::{executable, out};
use crate::faults::pair::{compiled, run_on};

/// The node runs ten instructions per microsecond, so that loops are cheap.
const SCENARIO: &str = r#"
scenario "ends" schema=1 {
    kernel "tiny"
    node "n1" { memory "8MiB"; speed 10 }
    ready after="0s"
    properties { no-hang within="2s" }
    run duration="5s" seed=1
}"#;

const CLI: u8 = 0xfa;
const STI: u8 = 0xfb;
const HLT: u8 = 0xf4;
/// `jmp .`
const FOREVER: [u8; 2] = [0xeb, 0xfe];

/// Runs `code`, which starts with interrupts off and no IDT.
fn run_code(code: &[u8]) -> RunOutcome {
    run_in(SCENARIO, code)
}

fn run_in(scenario: &str, code: &[u8]) -> RunOutcome {
    let compiled = compiled(scenario);
    let image = NodeImage {
        node: "n1".to_owned(),
        kernel: executable(code).into(),
        kernel_hash: String::new(),
        initrd: Arc::from([]),
        initrd_hash: String::new(),
        identity: None,
        cmdline: String::new(),
        disks: Vec::new(),
    };
    run_on(&compiled, &[image])
}

/// Returns the verdict and reason of a built-in property.
fn verdict<'a>(outcome: &'a RunOutcome, property: &str) -> (Verdict, &'a str) {
    let found = outcome.results.iter().find(|j| j.name == property);
    let judgement = found.expect("built-in properties are always checked");
    (judgement.verdict, &judgement.reason)
}

/// Returns the node's lifecycle events in order.
fn states(outcome: &RunOutcome) -> Vec<NodeLifecycle> {
    let events = outcome.events.iter();
    events
        .filter_map(|event| match event.kind {
            RunEventKind::Node { state, .. } => Some(state),
            _ => None,
        })
        .collect()
}

/// Code that prints `text` on the serial port.
fn print(text: &str) -> Vec<u8> {
    text.bytes().flat_map(|byte| out(0x3f8, byte)).collect()
}

/// Code that writes the ACPI reset register.
fn reset() -> Vec<u8> {
    [out(0x602, 1), FOREVER.to_vec()].concat()
}

#[test]
fn spinning_with_interrupts_off_is_a_hang() {
    let outcome = run_code(&[&[CLI][..], &FOREVER].concat());
    let (verdict, reason) = verdict(&outcome, "no-hang");
    assert_eq!(verdict, Verdict::Fail, "{reason}");
    assert!(
        reason.contains("n1") && reason.contains("interrupts disabled"),
        "{reason}"
    );
    assert!(reason.contains("0x100001"), "{reason}");
}

#[test]
fn spinning_with_interrupts_on_is_not_a_hang() {
    let outcome = run_code(&[&[STI][..], &FOREVER].concat());
    let (verdict, reason) = verdict(&outcome, "no-hang");
    assert_eq!(verdict, Verdict::Pass, "{reason}");
}

#[test]
fn halting_with_interrupts_off_is_a_hang() {
    let outcome = run_code(&[CLI, HLT]);
    let (verdict, reason) = verdict(&outcome, "no-hang");
    assert_eq!(verdict, Verdict::Fail, "{reason}");
    assert!(reason.contains("n1 halted, and no interrupt"), "{reason}");
}

#[test]
fn waiting_for_interrupts_is_not_a_hang() {
    let outcome = run_code(&[&[STI, HLT][..], &FOREVER].concat());
    let (verdict, reason) = verdict(&outcome, "no-hang");
    assert_eq!(verdict, Verdict::Pass, "{reason}");
}

#[test]
fn a_machine_that_resets_itself_starts_again_and_has_not_panicked() {
    let outcome = run_code(&[print("up\n"), reset()].concat());
    let (panic, reason) = verdict(&outcome, "no-panic");
    assert_eq!(panic, Verdict::Pass, "{reason}");
    let boots = outcome.boots[0];
    assert!((10..=50).contains(&boots), "{boots}");
    let console = String::from_utf8_lossy(&outcome.consoles[0]);
    assert_eq!(console.matches("up\n").count() as u64, boots);
    let ends = states(&outcome);
    let both = ends
        .windows(2)
        .filter(|pair| pair == &[NodeLifecycle::Exited, NodeLifecycle::Restarted]);
    assert!(both.count() as u64 >= boots - 1, "{ends:?}");
}

#[test]
fn a_machine_that_resets_itself_after_a_panic_stays_down() {
    let panic = print("Kernel panic - not syncing: test\n");
    let outcome = run_code(&[panic, reset()].concat());
    assert_eq!(outcome.boots, [1]);
    let (panic, reason) = verdict(&outcome, "no-panic");
    assert_eq!(panic, Verdict::Fail, "{reason}");
    assert!(states(&outcome).contains(&NodeLifecycle::Panicked));
}

/// Runs `code` with a readiness timeout so long that the run has to end early by itself.
fn run_awaiting_ready(code: &[u8]) -> RunOutcome {
    let ready = r#"ready console="it is up" within="24h""#;
    let scenario = SCENARIO.replace(r#"ready after="0s""#, ready);
    let scenario = scenario.replace("seed=1", "seed=1 stop-on-failure=#false");
    run_in(&scenario, code)
}

#[test]
fn a_machine_that_stops_before_it_is_ready_ends_the_run() {
    let power_off = out(0x600, 0x34);
    let panic = [print("Kernel panic - not syncing: test\n"), reset()].concat();
    let triple_fault = vec![0x0f, 0x0b];
    let halted = vec![CLI, HLT];
    for (code, expected) in [
        (power_off, "switched the machine off"),
        (panic, "asked for a reset"),
        (triple_fault, "triple fault"),
        (halted, "halted, and no interrupt"),
    ] {
        let outcome = run_awaiting_ready(&code);
        let RunEndReason::NeverReady(failures) = &outcome.end else {
            panic!("{expected}: {:?}", outcome.end);
        };
        assert_eq!(failures.len(), 1);
        assert!(
            outcome.end_ns < 1_000_000_000,
            "{expected}: {}",
            outcome.end_ns
        );
        let (verdict, reason) = verdict(&outcome, "no-hang");
        assert_eq!(verdict, Verdict::Fail, "{reason}");
        assert!(
            reason.contains("n1") && reason.contains(expected),
            "{reason}"
        );
    }
}

#[test]
fn printing_the_ready_pattern_just_before_power_off_counts_as_ready() {
    let code = [print("it is up\n"), out(0x600, 0x34)].concat();
    assert_eq!(run_awaiting_ready(&code).end, RunEndReason::Complete);
}

#[test]
fn a_machine_that_resets_itself_before_it_is_ready_is_waited_for() {
    let scenario = SCENARIO.replace(
        r#"ready after="0s""#,
        r#"ready console="it is up" within="2s""#,
    );
    let outcome = run_in(&scenario, &reset());
    assert_eq!(outcome.end, RunEndReason::NotReady(vec![0]));
    assert_eq!(outcome.end_ns, 2_000_000_000);
}
