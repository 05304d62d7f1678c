//! Tests that the seeds are valid, and that each known kind of bad input is refused with its reason.

use std::io::Read;

use chaosrun::campaign::fuzz::receive_run;
use chaosrun_artifact::fuzz::{apply_layers, read_package};

use super::archives::{sparse_entry, tar_of};
use super::document::SampleDocument;
use super::*;

const MAX: &str = "18446744073709551615";

#[test]
fn all_seeds_are_accepted() {
    let mut refused = Vec::new();
    let mut check = |target: FuzzTarget, read: &dyn Fn(&[u8]) -> FuzzResult| {
        for (index, seed) in (target.seeds)().iter().enumerate() {
            refused.extend(
                read(seed)
                    .err()
                    .map(|error| format!("{} {index}: {error}", target.name)),
            );
        }
    };
    check(KDL, &text::kdl);
    check(TOML, &text::toml);
    check(LOCK, &text::lock);
    check(COMPOSE, &text::compose);
    check(HISTORY, &evidence::history);
    check(SDK_LINES, &evidence::sdk_lines);
    check(IMAGE_LAYERS, &archives::layers);
    check(ROOT_DISK, &archives::root_disk);
    check(IMAGE_ARCHIVE, &archives::image);
    check(DEBIAN, &archives::debian);
    check(WORKER_MESSAGES, &jobs::messages);
    check(PLAN, &|seed| document::run(&evidence::PLANS, seed));
    check(RECORDING, &|seed| document::run(&stored::RECORDINGS, seed));
    check(SNAPSHOT_FILE, &|seed| {
        document::run(&stored::SNAPSHOTS, seed)
    });
    check(SEARCH_STATE, &|seed| {
        document::run(&search::CHECKPOINTS, seed)
    });
    check(WORKER_JOB, &|seed| document::run(&jobs::JOBS, seed));
    check(WORKER_RESULT, &|seed| document::run(&jobs::RESULTS, seed));
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

#[test]
fn gdb_seeds_are_answered_to_their_end() {
    let replies = Vec::from_iter(gdb::seeds().iter().map(|seed| gdb::session(seed).unwrap()));
    for reply in &replies {
        assert!(
            reply.contains("TextSeg=") && !reply.contains("$E"),
            "{reply}"
        );
    }
    assert!(replies[2].contains("watch:"), "{}", replies[2]);
    assert!(replies[3].contains("swbreak:"), "{}", replies[3]);
}

#[test]
fn gdb_can_watch_the_end_of_the_address_space() {
    assert_eq!(gdb::session(b"Z2,fffffffffffffff8,8").unwrap(), "+$OK#9a");
}

#[test]
fn a_long_reply_to_gdb_is_sent_before_it_is_complete() {
    let received = gdb::session(b"m0,400000").unwrap();
    assert!(received.starts_with("+$") && !received.contains('#'));
}

/// Each case is a field, its new value, and part of the error. Without an error, the value is accepted.
#[track_caller]
fn assert_outcomes(sample: &SampleDocument, cases: &[(&str, &str, &str)]) {
    let wrong = Vec::from_iter(cases.iter().filter_map(|(field, value, expected)| {
        let error = sample
            .read_with(field, value)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        let is_right = error.contains(expected) && error.is_empty() == expected.is_empty();
        (!is_right).then(|| format!("{field}={value}: {error}"))
    }));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn impossible_plans_are_refused_wherever_they_arrive() {
    for sample in [
        &stored::RECORDINGS[0],
        &stored::SNAPSHOTS[0],
        &jobs::JOBS[0],
    ] {
        assert_outcomes(
            sample,
            &[
                ("plan.nodes", "[]", "has no nodes"),
                ("nodes[].name", "\"a\"", "listed twice"),
                ("networks[].name", "\"../x\"", "not a valid name"),
                ("nodes[].vcpus", "0", "`vcpus` is 0"),
                ("trigger.period_ns", "0", "`period_ns` is 0"),
                ("trigger.times", MAX, "at most 1000000"),
                ("split.count", "0", "`groups` is 0"),
            ],
        );
    }
    assert_outcomes(
        &evidence::PLANS[0],
        &[
            ("action.command", "[]", "has no command"),
            ("action.command[]", "\"{ip:x}\"", "unknown node `x`"),
        ],
    );
    assert_outcomes(&evidence::PLANS[1], &[("action.bits", MAX, "`bits` is")]);
}

#[test]
fn a_recording_needs_an_image_for_each_node() {
    assert_outcomes(
        &stored::RECORDINGS[0],
        &[("bundle.nodes", "[]", "`a` has no boot image")],
    );
}

#[test]
fn a_snapshot_with_impossible_events_is_refused() {
    assert_outcomes(
        &stored::SNAPSHOTS[0],
        &[
            ("events[].node", "2", "unknown node"),
            (
                "kind.Machine",
                r#"{"TakesInterrupts":{"vcpu":40}}"#,
                "or vCPU",
            ),
            ("events[].time", "0", "out of order"),
            ("batches[].now", MAX, "out of order"),
            ("[].batches", "[]", "do not reach"),
            ("chain[].time", MAX, "later time"),
            ("rate.count", MAX, "different plan"),
        ],
    );
}

#[test]
fn an_inconsistent_search_is_refused_in_checkpoints_and_jobs() {
    for sample in [&search::CHECKPOINTS[0], &jobs::JOBS[3]] {
        assert_outcomes(
            sample,
            &[
                ("settings.branches", "0", "size of a round"),
                ("settings.grid_ns", "0", "interval of snapshots"),
                ("tree.places", "[]", "no valid root"),
                ("places[].depth", "0", "its parent"),
                ("planned[].from", "999", "unknown snapshot"),
                ("planned[].until_ns", "0", "before its start"),
                ("search.planned", "[]", "branch"),
                ("shares[].weight", "0", "weight of zero"),
                ("share.islands", "0", "island is out of range"),
                ("accounts[].weight", "0", "weight of zero"),
                ("accounts[].branches", MAX, "branches of a stage"),
                ("accounts[].novelty_rate", MAX, "rate of discoveries"),
                ("cells[].chosen", MAX, "visits"),
                ("draws.next", MAX, "random draws"),
            ],
        );
    }
    assert_outcomes(
        &search::CHECKPOINTS[0],
        &[
            ("visit.probes", "0", "no faults to try"),
            ("event.time", MAX, "after the end"),
            ("sites.timelines", "{}", "no usable timeline"),
            ("recent.lairs[]", "[]", "crash candidates"),
            ("corpus.ways[]", "99", "hit count"),
            ("explore.branches", "0", "`branches` is 0"),
            ("settings.stretch_ns", MAX, ""),
            ("settings.quiet_ns", MAX, ""),
            ("rounds[].instructions", MAX, ""),
        ],
    );
    assert_outcomes(
        &search::CHECKPOINTS[1],
        &[
            ("spec.count", "0", "number of islands"),
            ("next.island", "3", "next island"),
        ],
    );
}

#[test]
fn a_worker_refuses_a_job_that_it_cannot_follow() {
    assert_outcomes(
        &jobs::JOBS[1],
        &[("segment.until_ns", "0", "has another time")],
    );
    assert_outcomes(
        &jobs::JOBS[3],
        &[("[][].search", "null", "island 0 is damaged")],
    );
}

#[test]
fn impossible_results_are_refused() {
    assert_outcomes(
        &jobs::RESULTS[0],
        &[
            (".boots", "[]", "number of nodes"),
            (".end", r#"{"NotReady":[2]}"#, "unknown node"),
            ("events[].vtime_ns", MAX, "after its end"),
        ],
    );
    assert_outcomes(
        &jobs::RESULTS[1],
        &[
            ("summary.at_ns", "0", "outside the time"),
            ("summary.at_ns", MAX, "outside the time"),
            ("sites[].probes", "0", "no faults to try"),
            ("summary.instructions", MAX, ""),
            ("summary.crashes", MAX, ""),
        ],
    );
    assert_outcomes(
        &jobs::RESULTS[2],
        &[
            ("paths[][].at_ns", "0", "its parent"),
            ("sites[][].probes", "0", "no faults to try"),
            (".branches", MAX, "impossible"),
        ],
    );
}

#[test]
fn a_packet_capture_cannot_expand_beyond_its_limit() {
    let mebibyte = zstd::encode_all(std::io::repeat(0).take(1 << 20), 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let error = receive_run("{}", &mebibyte.repeat(300), &cluster::PLAN, dir.path()).unwrap_err();
    assert_eq!(error.to_string(), "a packet capture exceeds its size limit");
}

#[test]
fn a_whiteout_with_an_invalid_name_removes_nothing() {
    let apply = |entry: &[u8]| apply_layers(&[tar_of(&[b"0a/f", b"0b"]), tar_of(&[entry])]);
    assert_eq!(apply(b"0a/.wh..").unwrap(), ["a", "a/f", "b"]);
    assert_eq!(apply(b"0.wh...").unwrap(), ["a", "a/f", "b"]);
    assert!(
        apply(b"0.wh.")
            .unwrap_err()
            .to_string()
            .contains("without a name")
    );
}

#[test]
fn oversized_entries_of_a_layer_are_refused_unread() {
    let error = |entries: &[&[u8]]| apply_layers(&[tar_of(entries)]).unwrap_err().to_string();
    assert!(error(&[&sparse_entry(1 << 40)]).contains("sparse"));
    let long_name = format!("Llong\n{}", "a/".repeat(500_000));
    assert_eq!(
        error(&[long_name.as_bytes(), b"0a"]),
        "a layer has a path of 1000000 bytes"
    );
}

#[test]
fn long_member_names_in_a_package_are_not_followed() {
    assert_eq!(read_package(&archives::package()).unwrap(), [b"text"]);
    for name in ["/99", "//", "#1/9999999999"] {
        let package = format!("!<arch>\n{name:16}{:32}9999999999`\n", "");
        assert_eq!(
            read_package(package.as_bytes()).unwrap_err().to_string(),
            "the package has no control.tar"
        );
    }
}

#[test]
fn many_faults_that_wait_for_a_gap_all_happen() {
    let interrupts = "irq \"a\" line=4;".repeat(20);
    let plan = text::plan_of(&format!(
        r#"scenario "s" schema=1 {{
            node "a"
            ready after="1ms"
            faults {{ at "1s" {{ {interrupts} }}; budget gap="1ms" }}
        }}"#
    ));
    let outcome = chaosrun_simulator::run::fuzz::run_without_machines(&plan, &[], Vec::new());
    assert_eq!(outcome.faults["irq"], 20);
}
