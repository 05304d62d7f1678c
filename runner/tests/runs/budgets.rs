//! `--for` and `--cpu` of a plain run.

use crate::runs::harness::{INCONCLUSIVE, PASSED, Project};

#[test]
fn a_budget_cuts_a_range_of_seeds_short_but_not_those_of_the_scenario() {
    let project = Project::bare(r#"properties { no-panic }; run duration="10ms" seeds="1..3""#);
    let result = project.run(&["--cpu", "1us", "--seeds", "1..50"]);
    result
        .exits(PASSED)
        .has_note("49 of 50 seeds were not run because the time was up");
    let result = project.run(&["--for", "1us"]);
    result.exits(INCONCLUSIVE).prints("INCONCLUSIVE");
    assert!(
        result
            .error("chaosrun::run::interrupted")
            .contains("2 of 3 seeds")
    );
}
