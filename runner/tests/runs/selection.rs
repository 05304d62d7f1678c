//! The options that select scenarios, variants, seeds and determinism checks.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::runs::harness::{
    NOTHING_SELECTED, PASSED, PROPERTY_FAILED, Project, RunResult, cluster, without_properties,
};
use crate::runs::recordings::chaosrun;

const SHORT: &str = r#"run duration="50ms""#;

/// Returns a project with four variants.
fn variants() -> Project {
    let more = r#"matrix { axis "network.lan.loss" "0%" "1%" "2%" "3%"; }; run duration="50ms""#;
    Project::bare(more)
}

/// Returns the variant and seed of each report.
fn variants_and_seeds(result: &RunResult) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let reports = result.reports().iter();
    let names = reports.map(|report| {
        (
            text(&report["run"]["variant"]),
            text(&report["run"]["seed"]),
        )
    });
    names.collect()
}

fn replays(result: &RunResult) -> Vec<bool> {
    let reports = result.reports().iter();
    let has_replay_check = |report: &Value| {
        let properties = report["properties"].as_array().expect("a JSON array");
        let replay = properties
            .iter()
            .find(|p| p["kind"] == "replay-is-identical");
        replay
            .inspect(|p| assert_eq!(p["verdict"], "pass", "{p:#}"))
            .is_some()
    };
    reports.map(has_replay_check).collect()
}

#[test]
fn seeds_are_reported_in_order_with_a_directory_each() {
    let project = Project::bare(SHORT);
    let result = project.run(&["--seeds", "1..3", "--jobs", "2"]);
    result.exits(PASSED);
    let seeds: Vec<String> = variants_and_seeds(&result)
        .into_iter()
        .map(|(_, seed)| seed)
        .collect();
    assert_eq!(seeds, ["1", "2", "3"]);
    for seed in seeds {
        for file in [
            "events.jsonl",
            "assertions.json",
            "consoles/bad.log",
            "lan.pcapng",
        ] {
            let path = project.path(&format!("out/seed-{seed}/{file}"));
            assert!(path.exists(), "{}", path.display());
        }
    }
    result.prints("same result with 2 more seeds: 2, 3");
    result.prints("3 runs of 1 scenario");
    let chains: BTreeSet<&str> = result
        .reports()
        .iter()
        .filter_map(|r| r["run"]["state_hash"].as_str())
        .collect();
    assert_eq!(chains.len(), 3);
    let attached = result.reports()[1]["attachments"].to_string();
    assert!(attached.contains("seed-2/events.jsonl"), "{attached}");
}

#[test]
fn replay_chooses_which_runs_are_run_twice() {
    let project = Project::bare(SHORT);
    for (which, expected) in [
        ("none", [false, false]),
        ("first", [true, false]),
        ("all", [true, true]),
    ] {
        let result = project.run(&[
            "--seeds",
            "1..2",
            "--jobs",
            "2",
            "--check-determinism",
            which,
        ]);
        result.exits(PASSED);
        assert_eq!(replays(&result), expected, "--check-determinism {which}");
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn fail_fast_begins_no_more_runs_after_a_failure() {
    let more = r#"ready within="300ms"; run duration="1s""#;
    let project = Project::new(&without_properties(&cluster("silent", "", more)));
    let result = project.run(&["--seeds", "1..4", "--fail-fast"]);
    result
        .exits(PROPERTY_FAILED)
        .has_note("3 of 4 seeds were not run");
    let result = project.run(&["--seeds", "1..4"]);
    result.exits(PROPERTY_FAILED);
    assert_eq!(result.reports().len(), 4);
    // The only failure is `no-hang`, because the nodes never became ready.
    let entries = ("fail".to_owned(), Some("no-hang".to_owned()));
    assert_eq!(progress_verdicts(&project), vec![entries; 4]);
}

#[test]
fn an_unsatisfied_sometimes_fails_only_after_the_last_seed() {
    let more = r#"run duration="50ms"; properties { sometimes "pigs fly" console="oink"; }"#;
    let project = Project::bare(more);
    let result = project.run(&["--seeds", "1..3", "--fail-fast"]);
    result.exits(PROPERTY_FAILED).prints("pigs fly");
    assert_eq!(result.reports().len(), 3);
    assert_eq!(
        progress_verdicts(&project),
        vec![("pass".to_owned(), None); 3]
    );
}

/// Returns each run's verdict and first failed property from `progress.jsonl`, which the dashboard
/// reads.
fn progress_verdicts(project: &Project) -> Vec<(String, Option<String>)> {
    let text = std::fs::read_to_string(project.path("out/progress.jsonl")).expect("read the file");
    let entries = text.lines().skip(1).map(|line| {
        let run: Value = serde_json::from_str(line).expect("valid JSON");
        let verdict = run["verdict"]
            .as_str()
            .expect("the entry has a verdict")
            .to_owned();
        (verdict, run["trouble"][0].as_str().map(str::to_owned))
    });
    entries.collect()
}

/// Runs the project and returns the names of the variants' output directories.
fn variants_of(project: &Project, out: &str, options: &[&str]) -> BTreeSet<String> {
    let options = [&["--out", out], options].concat();
    project.run(&options).exits(PASSED);
    let entries = std::fs::read_dir(project.path(out)).expect("the path exists");
    let names = entries.map(|entry| entry.expect("list the directory").file_name());
    names
        .map(|name| name.to_string_lossy().into_owned())
        .collect()
}

#[test]
fn partitions_are_disjoint_and_cover_all_variants() {
    let project = variants();
    let all = variants_of(&project, "all", &[]);
    assert_eq!(all.len(), 4);
    let mut parts = Vec::new();
    for part in ["hash:1/2", "hash:2/2"] {
        let out = part.replace(['/', ':'], "-");
        // A partition may be empty, or have a single variant, which gets no subdirectory.
        let options = [
            "--out",
            &out,
            "--json-report",
            &format!("{out}.json"),
            "--partition",
            part,
        ];
        let result = project.run(&options);
        assert!(
            result.code == PASSED || result.code == NOTHING_SELECTED,
            "{}",
            result.stderr
        );
        let json = std::fs::read(project.path(&format!("{out}.json"))).unwrap_or_default();
        let document: Value = serde_json::from_slice(&json).unwrap_or_default();
        for report in document["reports"].as_array().into_iter().flatten() {
            parts.push(
                report["run"]["variant"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
            );
        }
    }
    let distinct: BTreeSet<&String> = parts.iter().collect();
    assert_eq!((parts.len(), distinct.len()), (4, 4), "{parts:?}");
}

#[test]
fn a_filter_selects_variants_and_an_empty_selection_is_reported() {
    let project = variants();
    let result = project.run(&["-E", "scenario(2%)"]);
    result.exits(PASSED);
    assert!(
        variants_and_seeds(&result)[0].0.contains("2%"),
        "{:?}",
        variants_and_seeds(&result)
    );
    assert_eq!(result.reports().len(), 1);
    let result = project.run(&["-E", "scenario(nothing-like-this)"]);
    result.exits(NOTHING_SELECTED).prints("nothing is selected");
    assert!(result.document.is_null() || result.reports().len() == 1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn each_scenario_of_a_directory_gets_its_own_output_directory() {
    let project = Project::new(&without_properties(&cluster("exit 0", "", SHORT)));
    let text = std::fs::read_to_string(project.path("test.kdl")).expect("the path exists");
    let all = project.path("all");
    std::fs::create_dir(&all).expect("create a directory");
    let (head, tail) = text
        .split_once("kernel \"tiny\"")
        .expect("the scenario names a kernel");
    let base = "scenario schema=1 { kernel \"tiny\"; }\n";
    for (name, text) in [
        ("b.kdl", text.clone()),
        ("a.kdl", format!("{head}include \"base.kdl\"{tail}")),
        ("base.kdl", base.to_owned()),
    ] {
        std::fs::write(all.join(name), text).expect("write the file");
    }
    let result = project.invoke(&[
        "all",
        "--jobs",
        "1",
        "--check-determinism",
        "none",
        "--out",
        "out",
    ]);
    result.exits(PASSED);
    let dirs: BTreeSet<String> = std::fs::read_dir(project.path("out"))
        .expect("the path exists")
        .map(|entry| entry.expect("list the directory").file_name())
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    assert_eq!(dirs, ["test", "test-2"].map(str::to_owned).into());
    for dir in dirs {
        let report = std::fs::read(project.path(&format!("out/{dir}/report.json")));
        let report: Value =
            serde_json::from_slice(&report.expect("the path exists")).expect("JSON");
        assert_eq!(report["reports"].as_array().map(Vec::len), Some(1), "{dir}");
    }
}

#[test]
fn verify_honors_filters() {
    let project = variants();
    let verify = |only: &str| {
        let args = ["check-determinism", "test.kdl", "-n", "2", "-E", only];
        let output = chaosrun(&project.path(""), &args);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), stdout.matches(" run 2: ").count())
    };
    assert_eq!(verify("scenario(~loss)"), (PASSED, 4));
    assert_eq!(verify("scenario(~2%)"), (PASSED, 1));
    assert_eq!(verify("scenario(~9%)"), (NOTHING_SELECTED, 0));
}
