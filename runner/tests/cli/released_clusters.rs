//! Compatibility with what release 355ac5a7 added: dense timelines, searches with lag roots, findings of
//! Compose stacks, locks and `command.json`. Its recordings store no faults, so these also show that the
//! released policies are unchanged.

use super::released::{project, releases};
use super::released_crash_tests::run_linux;
use super::{TestDir, assert_exit, stdout};

fn projects() -> impl Iterator<Item = TestDir> {
    let dirs = Vec::from_iter(releases().skip(4).map(project));
    assert!(!dirs.is_empty());
    dirs.into_iter()
}

#[test]
#[ignore = "merge: runs a cluster and a stack"]
fn a_dense_timeline_and_the_finding_of_a_stack_replay() {
    for dir in projects() {
        for finding in ["dense/findings/001", "stack/findings/001"] {
            let output = run_linux(&dir, &["reproduce", finding]);
            assert_exit(&output, 0, &[]);
            assert!(
                stdout(&output).contains("fails as recorded"),
                "{}",
                stdout(&output)
            );
        }
    }
}

#[test]
#[ignore = "merge: runs a cluster"]
fn a_search_with_lag_roots_continues_with_dense_timelines() {
    for dir in projects() {
        let search = || dir.json("lag/checkpoint.json")["state"]["search"].take();
        let plans = |search: &serde_json::Value, technique: &str| {
            let mut planned = search["planned"].as_array().unwrap().iter();
            planned.any(|branch| branch["technique"] == technique)
        };
        let before = search();
        let output = run_linux(&dir, &["resume", "lag", "--rounds=2"]);
        assert_exit(&output, 0, &[]);
        let after = search();
        assert_eq!(after["rounds"][0], before["rounds"][0]);
        assert!(after["rounds"][1].is_object() && plans(&before, "lag"));
        assert!(plans(&after, "dense") && !plans(&after, "lag"));
    }
}

#[test]
#[ignore = "merge: runs a cluster"]
fn a_kept_test_fails_with_its_locked_packages() {
    for dir in projects() {
        let output = run_linux(
            &dir,
            &["kept.kdl", "--fail-fast", "--check-determinism=none"],
        );
        assert_exit(&output, 1, &[]);
        assert!(
            stdout(&output).contains("history: set"),
            "{}",
            stdout(&output)
        );
    }
}
