//! Findings are told apart by their signatures, and a known failure does not hide the others.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use crate::runs::comparing::invoke;
use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project};

/// Its kills are so rare that only a probe injects one.
fn store(args: &str, properties: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario store schema=1 {{
            kernel "tiny"
            guest store binary=store {{ {args} }}
            node n1 {{ guest store; memory "64MiB"; disk data size="16MiB" filesystem=ext4 mount="/data" }}
            ready console=started seed=1
            faults {{ random rate="1/1000h" from=process-kill for="10ms" optional=#true; quiet "200ms" }}
            properties {{ {properties} }}
            run duration="500ms"
            explore rounds=6 stop-after=0 techniques=call-sites
        }}"#
    ));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runs/signatures.c");
    chaosrun_testkit::packages::run(
        Command::new("cc")
            .args(["-static", "-w", source, "-o"])
            .arg(project.path("store")),
    );
    project
}

fn stored(project: &Project) -> Vec<Value> {
    serde_json::from_str(&invoke(project, "findings known --json").stdout).unwrap()
}

fn suppress(project: &Project, finding: &Value) {
    let id = finding["id"].as_str().unwrap();
    invoke(
        project,
        &format!("findings known --suppress {id} --reason ticket"),
    )
    .exits(PASSED);
}

fn signatures(reports: &[Value], part: &str) -> BTreeSet<String> {
    let of = |report: &Value| {
        report["findings"][0]["signature"][part]
            .as_str()
            .unwrap()
            .to_owned()
    };
    reports.iter().map(of).collect()
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn three_bugs_that_fail_one_property_are_three_findings_and_are_suppressed_one_by_one() {
    let project = store("", "never problem console=PROBLEM");
    let search = || project.run(&["--findings", "known"]);
    let first = search();
    assert_eq!(first.exits(PROPERTY_FAILED).reports().len(), 3);
    let files = ["/data/index", "/data/journal", "/data/manifest"].map(str::to_owned);
    assert_eq!(signatures(first.reports(), "site"), files.into());
    first.prints("signature: `PROBLEM data was lost` after process-kill at /data/index");

    let findings = stored(&project);
    assert_eq!(findings.len(), 3);
    findings[1..]
        .iter()
        .for_each(|finding| suppress(&project, finding));
    let second = search();
    let site = findings[0]["signature"]["site"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        signatures(&second.exits(PROPERTY_FAILED).reports()[1..], "site"),
        [site].into()
    );
    suppress(&project, &findings[0]);
    search().exits(PASSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_probes_only_the_selected_sites_and_does_not_pass_without_any() {
    let project = store("", "never problem console=PROBLEM");
    let text = std::fs::read_to_string(project.path("test.kdl")).unwrap();
    let search = |sites: &str| {
        let text = text.replace("=call-sites", &format!("=call-sites {{ sites {sites} }}"));
        std::fs::write(project.path("test.kdl"), text).unwrap();
        project.run(&[])
    };
    let index = search(r#"program="st*" file="*/index""#);
    assert_eq!(
        signatures(index.exits(PROPERTY_FAILED).reports(), "site"),
        ["/data/index".to_owned()].into()
    );
    search("port=80")
        .exits(INCONCLUSIVE)
        .prints("saw a call that matches `sites port=80`");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_continues_past_a_suppressed_failure() {
    let project = store(
        "args warn",
        "never cold console=cold; never lost console=lost",
    );
    invoke(&project, "test.kdl --seeds 1..1 --findings known").exits(PROPERTY_FAILED);
    suppress(&project, &stored(&project)[0]);
    let result = project.run(&["--findings", "known"]);
    result.exits(PROPERTY_FAILED).prints("✗ never: lost");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_suppressed_failure_that_always_comes_first_hides_no_other_of_its_property() {
    let project = store("args warn", "never problem console=PROBLEM");
    invoke(&project, "test.kdl --seeds 1..1 --findings known").exits(PROPERTY_FAILED);
    suppress(&project, &stored(&project)[0]);
    invoke(&project, "test.kdl --seeds 1..1 --findings known").exits(PASSED);
    let search = || invoke(&project, "explore test.kdl --rounds 3 --findings known");
    search()
        .exits(PROPERTY_FAILED)
        .prints("signature: `PROBLEM data was lost` after process-kill");
    let open = stored(&project)
        .into_iter()
        .filter(|it| it["suppressed"].is_null());
    open.for_each(|finding| suppress(&project, &finding));
    search().exits(PASSED);
    assert!(
        stored(&project)
            .iter()
            .all(|finding| finding["status"] == "ongoing")
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_does_not_pass_if_a_suppressed_exit_ends_its_branches() {
    let project = store("args exit", "exit");
    let run = invoke(&project, "test.kdl --seeds 1..1 --findings known");
    run.exits(PROPERTY_FAILED)
        .prints("exit code 3: PROBLEM the cache is cold`");
    suppress(&project, &stored(&project)[0]);
    let search = invoke(&project, "explore test.kdl --rounds 1 --findings known");
    search
        .exits(INCONCLUSIVE)
        .prints("suppressed failures ended 8 of 8 branches early");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_cpu_budget_ends_a_search_and_leaves_time_to_minimize() {
    let project = store("", "never problem console=PROBLEM");
    let result = invoke(&project, "explore test.kdl --out out --cpu 8s");
    result
        .exits(PROPERTY_FAILED)
        .prints("its time was up")
        .prints("minimizing the faults");
    invoke(&project, "resume out --cpu 2s")
        .exits(PROPERTY_FAILED)
        .prints("its time was up");
}
