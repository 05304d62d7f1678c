//! `-v` and `CHAOSRUN_LOG`: logs go to stderr, invalid filters are refused, and results do not change.

use crate::program::{PASSED, Place, cluster};

const USAGE: Option<i32> = Some(2);

fn calm_cluster() -> Place {
    Place::new(&cluster("calm", "", r#"run duration="300ms""#))
}

#[test]
fn logging_does_not_change_the_state_hash() {
    let place = calm_cluster();
    let quiet = place.ran(place.command(&[]).env_remove("CHAOSRUN_LOG"));
    let hash = &quiet.exits(PASSED).report()["run"]["state_hash"];
    assert!(hash.is_string(), "{hash}");
    assert!(!quiet.stderr.contains(" INFO "), "{}", quiet.stderr);

    let by_flag = place.run(&["-vvv", "--boot", "fresh"]);
    let by_variable = place.ran(place.command(&[]).env("CHAOSRUN_LOG", "trace"));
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
    let place = calm_cluster();
    let ran = place.ran(place.command(&[]).env("CHAOSRUN_LOG", "info,debgu"));
    ran.exits(USAGE).says("chaosrun::cli::log_filter");
    ran.says("invalid directive `debgu` in CHAOSRUN_LOG");
    assert!(!place.path("out").exists());
}
