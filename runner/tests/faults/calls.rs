//! Faults at system calls, crash states, damaged files and the varied environment, observed by a program that
//! rewrites a file.

use chaosrun::explore::reproducer::{Reproducer, ScheduledFault, scenario_text};
use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_test_support::ScratchDir;
use serde_json::{Value, json};

use crate::faults::pair::{Observed, compiled, faults, guest_events, images, outcome, run_on};

const PAGES: &str = r#"
scenario "pages" schema=1 {
    kernel "debian"
    guest "writer" crate="observer" { args "pages" "/data" }
    node "n1" {
        guest "writer"; memory "128MiB"; vcpus 2
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
    }
    FAULTS
    run duration="3s" seed=1
}"#;

/// The numbers, from one, of the operations whose `key` is in `range`.
fn hit(observed: &Observed, name: &str, key: &str, range: std::ops::Range<i64>) -> Vec<usize> {
    let events = (1..).zip(observed.events(name));
    events
        .filter(|(_, event)| range.contains(&event.number(key)))
        .map(|(number, _)| number)
        .collect()
}

/// The first byte of each page after the program's restart.
fn found_after(scenario: &str, faults: &str) -> Value {
    let found = guest_events(&outcome(scenario, faults), "n1", "found");
    assert_eq!(found.len(), 1, "{faults}");
    found[0].1["pages"].clone()
}

faults! { default_tier PAGES;
    "call-hold" => a_held_thread_waits_through_signals_while_another_runs,
    r#"before syscall="write" file="/data/p*" nth=3 { call-hold for="300ms" }
       after syscall="sync" program="writer" nth=5 times=2 { call-hold for="200ms" }"#,
    |with, without| {
        assert_eq!(hit(&with, "write", "us", 300_000..305_000), [3]);
        assert_eq!(hit(&with, "sync", "us", 200_000..205_000), [5, 10]);
        for name in ["write", "sync"] {
            assert!(hit(&with, name, "errno", 1..200).is_empty());
            assert!(hit(&without, name, "us", 5_000..i64::MAX).is_empty());
        }
        assert!(with.between("tick", 100, 300).len() >= 9);
    }
    "call-error" => only_the_selected_call_fails,
    r#"before syscall="fdatasync" nth=4 { call-error error="EIO" }
       before syscall="write" file="*/other" { call-error error="EIO" }
       at "0s" { call-error error="ENOSPC" }"#,
    |with, without| {
        assert_eq!(hit(&with, "sync", "errno", 5..6), [4]);
        assert_eq!(hit(&with, "write", "errno", 1..200), [1]);
        assert_eq!(with.events("write")[0].number("errno"), 28);
        assert!(hit(&without, "sync", "errno", 1..200).is_empty());
    }
    "file-corrupt" => a_file_is_corrupted_before_the_program_restarts,
    r#"after syscall="sync" nth=2 { kill restart-after="10ms"; file-corrupt path="/data/*" offset="4KiB" }"#
        - r#"after syscall="sync" nth=2 { kill restart-after="10ms" }"#,
    |with, without| {
        assert_eq!(with.events("found")[0].details["pages"], json!([2, 253, 2, 2]));
        assert_eq!(without.events("found")[0].details["pages"], json!([2, 2, 2, 2]));
    }
    "file-truncate" => a_file_is_truncated_before_the_program_restarts,
    r#"at "1s" { process-kill restart-after="200ms"; file-truncate path="/data/pages" by="384B" }"#
        - r#"at "1s" { process-kill restart-after="200ms" }"#,
    |with, without| {
        assert_eq!(with.events("found")[0].number("size"), 16_000);
        assert_eq!(without.events("found")[0].number("size"), 16_384);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_crash_lands_exactly_before_or_after_its_call_on_both_kernels() {
    for scenario in [PAGES.to_owned(), PAGES.replace("debian", "tiny")] {
        for (trigger, fault, round) in [
            ("before syscall=fdatasync", "kill", 2),
            ("after syscall=fdatasync", "kill", 3),
            ("before syscall=write", "process-kill", 2),
            ("after syscall=write", "process-kill", 3),
        ] {
            let faults = format!(r#"{trigger} nth=3 {{ {fault} any=1 restart-after="10ms" }}"#);
            assert_eq!(
                found_after(&scenario, &faults),
                json!(vec![round; 4]),
                "{faults}"
            );
        }
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_power_loss_during_a_flush_keeps_exactly_the_chosen_pages() {
    for (keep, pages) in [
        ("none", [2, 2, 2, 2]),
        ("all", [3, 3, 3, 3]),
        ("first 3", [3, 3, 3, 2]),
        ("all but 2", [3, 2, 3, 3]),
        ("pattern 0010", [2, 2, 3, 2]),
        ("pattern 01", [2, 3, 2, 3]),
    ] {
        let fault = format!(r#"power-loss keep="{keep}" restart-after="10ms""#);
        let faults = format!("before syscall=fdatasync nth=3 flush=1 {{ {fault} }}");
        assert_eq!(found_after(PAGES, &faults), json!(pages), "{keep}");
    }
}

#[test]
#[ignore = "merge: reboots a node several times"]
fn a_power_loss_keeps_what_the_guest_has_written_back() {
    let cut = |pages: &str| {
        format!(r#"{{ power-loss write-back="{pages}" keep=none restart-after="10ms" }}"#)
    };
    for (faults, pages) in [
        (
            format!("before syscall=fdatasync nth=3 {}", cut("none")),
            [2, 2, 2, 2],
        ),
        (
            format!("before syscall=fdatasync nth=3 {}", cut("pattern 01")),
            [2, 3, 2, 3],
        ),
        (
            format!("before syscall=fdatasync nth=3 {}", cut("all")),
            [3, 3, 3, 3],
        ),
        // A failed sync leaves nothing to write back.
        (
            format!(
                "before syscall=fdatasync nth=3 {{ call-error error=EIO }}; before syscall=write nth=4 {}",
                cut("all")
            ),
            [2, 2, 2, 2],
        ),
        (
            format!(
                "before syscall=write nth=3 {{ call-error error=short }}; after syscall=write nth=3 {}",
                cut("all")
            ),
            [3, 3, 2, 2],
        ),
    ] {
        assert_eq!(found_after(PAGES, &faults), json!(pages), "{faults}");
    }
}

#[test]
#[ignore = "merge: reboots a node several times"]
fn a_disk_with_large_sectors_tears_no_page() {
    let cut =
        r#"before syscall=fdatasync nth=3 flush=1 { power-loss torn="100%" restart-after="10ms" }"#;
    let with_seed = |seed| PAGES.replace("seed=1", &format!("seed={seed}"));
    let is_old = |scenario: &String| found_after(scenario, cut) == json!([2, 2, 2, 2]);
    let torn = (2..9)
        .map(with_seed)
        .find(|scenario| !is_old(scenario))
        .unwrap();
    assert!(is_old(
        &torn.replace("filesystem=", r#"sector-size="4KiB" filesystem="#)
    ));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn some_probes_of_a_flush_interrupt_it_again_after_each_restart() {
    let first = outcome(
        PAGES,
        "before syscall=fdatasync flush=1 { power-loss restart-after=\"10ms\" }",
    );
    let site = |event| json!(event)["fault"]["details"]["call"]["site"].as_u64();
    let site = first.events.iter().find_map(site).unwrap();
    let random = r#"random rate="1/1000h" from=power-loss for="10ms" optional=#true; quiet "0s""#;
    for (attempt, restarts) in [(1, 1), (2, 4)] {
        let run = format!(
            r#"duration="9s" seed=1 {{ fork "0s" faults=2 {{ probe 0 {site} 2 {attempt} }} }}"#
        );
        let scenario = PAGES.replace(r#"duration="3s" seed=1"#, &run);
        assert_eq!(
            guest_events(&outcome(&scenario, random), "n1", "found").len(),
            restarts
        );
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_trap_that_never_fires_changes_nothing_and_is_not_counted() {
    let (armed, plain) = (
        outcome(PAGES, "before syscall=rename { kill }"),
        outcome(PAGES, ""),
    );
    assert!(armed.chain == plain.chain && plain.chain.len() > 10);
    let Some(RunEventKind::Exercised { account }) = armed.events.last().map(|event| &event.kind)
    else {
        panic!("the run has no account");
    };
    assert!(account.fired.is_empty(), "{account:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_varied_environment_draws_only_a_disk_latency_that_is_left_open() {
    let spread = |scenario: &str, faults| {
        let sync_us = |seed| {
            let scenario = scenario.replace(r#""3s" seed=1"#, &format!(r#""1s" seed={seed}"#));
            guest_events(&outcome(&scenario, faults), "n1", "sync")[2].1["us"]
                .as_u64()
                .unwrap()
        };
        let times: Vec<u64> = (1..=6).map(sync_us).collect();
        times.iter().max().unwrap() / times.iter().min().unwrap()
    };
    assert!(spread(PAGES, "vary") >= 10);
    assert_eq!(spread(PAGES, ""), 1);
    assert_eq!(
        spread(&PAGES.replace("mount=", r#"latency="2ms" mount="#), "vary"),
        1
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn drawn_faults_repeat_the_run_exactly_when_they_are_spelled_out() {
    let dir = ScratchDir::new();
    let original = dir.path().join("original.kdl");
    let text = format!(
        r#"scenario "drawn" schema=1 {{
    include "{}/../scenarios/raft.kdl" without="faults,run"
    kernel "tiny"
    faults {{
        random rate="4/s" from="operation,partition,power-loss,process-kill" target="tag:server" for="50ms..500ms"
        random rate="1/s" from="operation" target="tag:server" for="50ms..500ms"
        budget nodes=1; vary; quiet "1s"
    }}
    run duration="7s" stop-on-failure=#false {{ fork "0s" sequences=#true }}
}}"#,
        env!("CARGO_MANIFEST_DIR")
    );
    std::fs::write(&original, &text).unwrap();
    let (mut drawn, mut kinds) = (compiled(&text), std::collections::BTreeSet::new());
    let images = images(&text, &drawn);
    for seed in 1..=8 {
        drawn.plan.run.seed_first = seed;
        let first = run_on(&drawn, &images);
        let faults = Some(ScheduledFault::from_outcome(&first));
        let explicit = Reproducer {
            faults,
            ..Reproducer::drawn(&drawn.plan, seed, &[], &[])
        };
        let text = scenario_text(
            "explicit",
            "",
            &drawn.plan,
            &original,
            &dir.path().join("none"),
            &explicit,
        );
        let second = run_on(&compiled(&text), &images);
        assert_eq!(
            (first.instructions, &first.faults),
            (second.instructions, &second.faults),
            "{text}"
        );
        assert!(first.consoles == second.consoles);
        kinds.extend(first.faults.into_keys());
    }
    assert!(kinds.len() >= 9, "{kinds:?}");
}
