//! `-v` and `CHAOSRUN_LOG`: logs go to stderr, invalid filters are refused, and results do not change.

use crate::runs::harness::{PASSED, Project, cluster};

const USAGE: Option<i32> = Some(2);

fn calm_cluster() -> Project {
    Project::new(&cluster("calm", "", r#"run duration="300ms""#))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn logging_does_not_change_the_state_hash() {
    let project = calm_cluster();
    let quiet = project.run(&[]);
    let hash = &quiet.exits(PASSED).report()["run"]["state_hash"];
    assert!(hash.is_string(), "{hash}");
    assert!(!quiet.stderr.contains(" INFO "), "{}", quiet.stderr);

    let by_flag = project.run(&["-vvv", "--boot", "fresh"]);
    let by_variable = project.execute(project.command(&[]).env("CHAOSRUN_LOG", "trace"));
    for logged in [by_flag, by_variable] {
        assert_eq!(&logged.exits(PASSED).report()["run"]["state_hash"], hash);
        assert!(
            logged.stderr.contains(" INFO chaosrun"),
            "{}",
            logged.stderr
        );
        assert!(!logged.stdout.contains(" INFO "), "{}", logged.stdout);
    }
}

#[test]
fn an_invalid_log_filter_is_a_usage_error_before_anything_runs() {
    let project = calm_cluster();
    let result = project.execute(project.command(&[]).env("CHAOSRUN_LOG", "info,debgu"));
    result.exits(USAGE).prints("chaosrun::cli::log_filter");
    result.prints("invalid directive `debgu` in CHAOSRUN_LOG");
    assert!(!project.path("out").exists());
}
