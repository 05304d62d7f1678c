//! The search's techniques: what each finds, and that its findings are minimized, replay and do not depend on
//! the number of workers.

use std::fs;

use crate::runs::exploring::{puzzle, race, search_state};
use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, guest};

/// A store whose scenario allows power losses, but practically never draws one.
pub fn store(mode: &str, explore: &str) -> Project {
    Project::new(&format!(
        r#"scenario "store" schema=1 {{
    kernel "tiny"
    guest "store" crate="{}" {{ args "store" "{mode}" }}
    node "n1" {{ guest "store"; memory "64MiB"; disk "data" size="16MiB" filesystem="ext4" mount="/data" }}
    faults {{ random rate="1/1000h" from="power-loss" for="10ms" optional=#true; quiet "400ms" }}
    properties {{ monotonic "kept" }}
    ready seed=1
    run duration="1s"
    explore rounds=5 {explore}
}}"#,
        guest("puzzle")
    ))
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn faults_at_calls_and_flushes_find_a_lost_write_and_are_minimized_to_one_trigger() {
    store("early", r#"mode="random""#).run(&[]).exits(PASSED);
    for (technique, expected) in [
        ("call-sites", "nth="),
        ("crash-states", "keep="),
        ("sequences", "power-loss"),
    ] {
        let finding = race(
            &store("early", &format!("techniques={technique}")),
            "monotonic: kept",
        );
        assert_eq!(finding.matches("syscall=").count(), 1, "{finding}");
        assert!(
            finding.contains(expected) && !finding.contains("site=") && !finding.contains("probe"),
            "{finding}"
        );
    }
    let project = store("early", "techniques=crash-states minimize=#false");
    let unminimized = race(&project, "monotonic: kept");
    assert!(unminimized.contains("probe"), "{unminimized}");

    let check_fix = || project.invoke(&["check-fix", "out/findings/001"]);
    check_fix().exits(PROPERTY_FAILED);
    // This is no fix, but it removes the flush at which the search aimed.
    let file = project.path("test.kdl");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("\"early\"", "\"unsynced\"")).unwrap();
    check_fix()
        .exits(INCONCLUSIVE)
        .prints("only 0 of those that failed still inject their faults");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_sound_store_passes_all_techniques_with_any_workers_and_across_a_resume() {
    let project = store("right", "");
    let result = project.run(&["--jobs", "1"]);
    let exploration = &result.exits(PASSED).prints("call sites tried").report()["exploration"];
    let stats = &search_state(&project.path("out"))["portfolio"]["stats"];
    for technique in [
        "seeds",
        "environment",
        "sequences",
        "call-sites",
        "crash-states",
    ] {
        assert!(stats[technique]["branches"].as_u64() > Some(0), "{stats:#}");
    }
    let sites = exploration["call_sites"].as_array().unwrap();
    for (call, file) in [
        ("write", "/data/number.new"),
        ("rename", "/data/number"),
        ("fsync", "/data"),
    ] {
        assert!(
            sites
                .iter()
                .any(|site| site["syscall"] == call && site["file"] == file),
            "{sites:#?}"
        );
    }
    // Restarts move the program in memory, which must not multiply its sites.
    assert!(sites.len() <= 8, "{sites:#?}");
    let first = [
        "explore", "test.kdl", "--rounds", "2", "--jobs", "3", "--out", "other",
    ];
    for args in [
        &first[..],
        &["resume", "other", "--rounds", "5", "--jobs", "2"],
    ] {
        project.invoke(args).exits(PASSED);
    }
    assert!(search_state(&project.path("out")) == search_state(&project.path("other")));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_finding_spells_out_the_environment_that_it_needs() {
    let project = store("right", "techniques=environment");
    let path = project.path("test.kdl");
    let script = "sleep 1; echo 1 >/data/a; time -f took%e sync; sleep 9";
    let text = fs::read_to_string(&path).unwrap();
    let guest = text.lines().find(|line| line.contains("crate=")).unwrap();
    let shell = format!(
        r#"guest "store" {{ packages "busybox"; command "busybox" "sh" "-c" "{script}" }}"#
    );
    let text = text
        .replace(guest, &shell)
        .replace("ready seed=1", r#"ready after="1s""#)
        .replace(
            r#"monotonic "kept""#,
            r#"never "slow" console="/took0.(0[3-9]|[1-9])/""#,
        );
    fs::write(&path, text).unwrap();
    project.run(&["--seeds", "1..3"]).exits(PASSED);
    let finding = race(&project, "slow");
    assert!(
        finding.contains("disk-slow") && !finding.contains("vary"),
        "{finding}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_failure_of_the_scenarios_own_seed_is_reported_after_one_branch() {
    let project = store("unsynced", "minimize=#false");
    let path = project.path("test.kdl");
    fs::write(
        &path,
        fs::read_to_string(&path)
            .unwrap()
            .replace("1/1000h", "20/s"),
    )
    .unwrap();
    assert_eq!(
        project.run(&[]).exits(PROPERTY_FAILED).report()["exploration"]["branches"],
        1
    );
    let args = ["minimize", "out/findings/001", "--for", "1ns"];
    project
        .invoke(&args)
        .exits(PROPERTY_FAILED)
        .prints("were not minimized: the time was up");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_does_not_pass_if_a_selected_technique_never_ran() {
    store("right", "mode=inputs techniques=corpus")
        .run(&[])
        .exits(PASSED);
    store("right", "mode=inputs techniques=crash-states")
        .run(&[])
        .exits(INCONCLUSIVE)
        .prints("before it used the technique `crash-states`");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_time_budget_replaces_the_limit_on_rounds() {
    let project = store("right", "");
    let args = ["explore", "test.kdl", "--for", "4s", "--branches", "1"];
    project.invoke(&args).prints("its time was up");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_best_value_counts_even_if_it_falls_again_within_the_branch() {
    // A branch has 20 steps, so its end is almost never the highest point.
    let explore = r#"mode="inputs" checkpoint-every="100ms" rounds=100 highest="height""#;
    race(&puzzle("climb", "", explore), "the top is reached");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_stall_lets_a_sleeping_thread_overtake() {
    let project = |program, interleave| {
        puzzle(
            program,
            &format!("vcpus 2; interleave {interleave}"),
            "mode=schedule rounds=2",
        )
    };
    for program in ["overtaken", "reread"] {
        race(
            &project(program, "races"),
            "the count is unchanged after its check",
        );
        project(program, "random").run(&[]).exits(PASSED);
    }
}

const RACE: &str = "the count is unchanged after its check";

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_hold_at_an_edge_finds_a_race_between_two_calls_of_a_single_vcpu() {
    let project = puzzle("delayed", "", "techniques=edges rounds=100");
    let text = fs::read_to_string(project.path("test.kdl")).unwrap();
    fs::write(
        project.path("test.kdl"),
        text.replace(r#""2s""#, r#""100ms""#),
    )
    .unwrap();
    project.run(&["--seeds", "1..5"]).exits(PASSED);
    let finding = race(&project, RACE);
    assert!(
        finding.contains("after edge=") && finding.contains("call-hold"),
        "{finding}"
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_environment_gives_a_node_a_second_vcpu() {
    let project = puzzle("overtaken", "", "techniques=environment rounds=40");
    let text = fs::read_to_string(project.path("test.kdl")).unwrap();
    let faults = r#"faults { random rate="1/1000h" from=pause optional=#true; quiet "0s" }; run"#;
    let text = text
        .replace(r#""2s""#, r#""300ms""#)
        .replace("run duration", &format!("{faults} duration"));
    fs::write(project.path("test.kdl"), text).unwrap();
    let finding = race(&project, RACE);
    assert!(finding.contains("start vcpus=2"), "{finding}");
}

/// A server that creates two files in its first start. Unless it `repairs` them, it needs both or none.
fn creator(repairs: bool, more: &str) -> Project {
    let script = format!(
        "cd /data; if {repairs} || [ ! -e a ]; then for f in a b; do touch $f; sync; done; fi; \
         [ -e b ] && echo serving && exec sleep 99"
    );
    Project::new(&format!(
        r#"scenario "creator" schema=1 {{
    kernel "tiny"
    guest "creator" {{ packages "busybox"; command "busybox" "sh" "-c" "{script}" }}
    node "n1" {{ guest "creator"; memory "64MiB"; disk "data" size="16MiB" filesystem="ext4" mount="/data" }}
    faults {{ random rate="1/1000h" from="power-loss" optional=#true; quiet "100ms" }}
    ready console="serving" within="5s"
    run duration="300ms"
    {more}
}}"#
    ))
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn crashes_in_the_first_start_find_a_half_created_store() {
    let (search, property) = (
        "explore techniques=first-start rounds=2",
        "the first start survives a crash",
    );
    let finding = race(&creator(false, search), "no-hang");
    assert!(finding.contains(r#"crash "n1" after-sync=1"#), "{finding}");
    let project = creator(true, search);
    project.run(&[]).exits(PASSED);
    let stats = &search_state(&project.path("out"))["portfolio"]["stats"];
    assert!(stats["first-start"]["branches"].as_u64() > Some(2));
    for (sync, code, verdict) in [(2, PASSED, "pass"), (3, INCONCLUSIVE, "inconclusive")] {
        let result = creator(false, &format!("start {{ crash n1 after-sync={sync} }}")).run(&[]);
        result.exits(code).has_verdict(property, verdict);
    }
}
