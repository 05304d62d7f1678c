//! Simulations of clusters without planted bugs, which must violate no property under any faults.

use super::cluster::{FaultProfile, SimCluster};
use crate::bugs::Bugs;
use crate::protocol::ReadMode;
use crate::rng::Rng;
use crate::sdk;

pub const NO_FAULTS: FaultProfile = FaultProfile {
    drop: 0,
    duplicate: 0,
    delay: 2,
    partition_every: 0,
    crash_every: 0,
    power_loss_every: 0,
    clock_jump_every: 0,
    down: 0,
};

/// Derives a fault profile from the seed. Each kind of fault is disabled with probability 1/3.
pub fn random_profile(seed: u64) -> FaultProfile {
    let mut rng = Rng::new(seed ^ 0x5eed);
    let mut maybe = |value: u64| if rng.chance(2, 3) { value } else { 0 };
    FaultProfile {
        drop: maybe(40),
        duplicate: maybe(40),
        delay: 2 + maybe(30),
        partition_every: maybe(900),
        crash_every: maybe(1100),
        power_loss_every: maybe(1100),
        clock_jump_every: maybe(700),
        down: 20 + maybe(700),
    }
}

#[test]
fn without_faults_all_is_answered_and_nothing_breaks() {
    let cluster = SimCluster::new(1, NO_FAULTS, Bugs::NONE).run(4000);
    assert!(cluster.violations.is_empty(), "{:?}", cluster.violations);
    assert!(cluster.answered > 150, "{}", cluster.answered);
    assert!(cluster.happened.contains("a snapshot was taken"));
}

#[test]
fn nothing_breaks_under_random_faults() {
    sdk::take_reached();
    let mut happened = std::collections::BTreeSet::new();
    for seed in 0..60 {
        let cluster = SimCluster::new(seed, random_profile(seed), Bugs::NONE).run(5000);
        assert!(
            cluster.violations.is_empty(),
            "seed {seed}: {:?}",
            cluster.violations
        );
        happened.extend(cluster.happened);
    }
    for what in [
        "a block was dropped",
        "a log was truncated",
        "a snapshot was installed",
        "a snapshot was taken",
    ] {
        assert!(happened.contains(what), "never in all seeds: {what}");
    }
    let reached = sdk::take_reached();
    for message in [
        "leader completeness",
        "a follower keeps what it acknowledged",
        "log matching",
    ] {
        assert!(reached.contains(message), "never evaluated: {message}");
    }
}

#[test]
fn pre_votes_and_leases_by_the_steady_clock_break_nothing() {
    for seed in 0..30 {
        let mut cluster = SimCluster::new(seed, random_profile(seed), Bugs::NONE);
        cluster.tune = |config| {
            config.pre_vote = true;
            config.reads = ReadMode::Lease;
        };
        let cluster = cluster.run(4000);
        assert!(
            cluster.violations.is_empty(),
            "seed {seed}: {:?}",
            cluster.violations
        );
    }
}

#[test]
fn equal_seeds_are_equal_runs() {
    let run = |seed| {
        let cluster = SimCluster::new(seed, random_profile(seed), Bugs::NONE).run(2000);
        (cluster.answered, cluster.answered_in_calm, cluster.happened)
    };
    assert_eq!(run(5), run(5));
    assert_ne!(run(5).0, run(6).0);
}

/// `.ci/benchmark` keeps the mutants that fail this test.
#[test]
#[ignore = "merge: takes seconds"]
fn safety_holds_under_faults() {
    for seed in 0..400 {
        let cluster = SimCluster::new(seed, random_profile(seed), Bugs::NONE).run(5000);
        let mut violations = cluster.violations;
        violations.retain(|name| name != "progress" && name != "storage damaged");
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    }
}
