//! Code as a user of release 678e370 wrote it. `.ci/nightly interfaces` checks that all names still exist;
//! these tests cover the aliases that do more than forward.

#![allow(deprecated)]

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::tape::Topic::{Faults, Schedule};

#[test]
fn only_a_new_schedule_seed_resets_the_steps() {
    let mut tape = Tape::new(1);
    tape.set_steps(7);
    tape.sow(Faults, 2);
    assert_eq!(tape.turns(), (1, Some(7)));
    tape.sow(Schedule, 3);
    assert_eq!(tape.turns(), (3, None));
}

#[test]
fn storms_and_ambushes_are_set_independently() {
    let mut tape = Tape::new(1);
    tape.set_storms(true);
    assert!(tape.has_storms() && !tape.has_ambushes());
    tape.set_ambushes(true);
    assert!(tape.has_storms() && tape.has_ambushes());
    tape.set_storms(false);
    assert!(!tape.has_storms() && tape.has_ambushes());
}

/// The semver check cannot follow these, because they name types of another crate.
#[test]
fn aliases_in_explore_name_the_executors_types() {
    use std::any::type_name;

    use chaosrun::executor;
    use chaosrun::explore::{assertions, ground, search, trials};

    macro_rules! assert_same {
        ($($old:ty = $new:ty;)*) => { $(assert_eq!(type_name::<$old>(), type_name::<$new>());)* };
    }
    assert_same! {
        assertions::Assertions = executor::AssertionCounts;
        ground::Source = executor::ClusterSpec;
        ground::Trouble = executor::ExecutorError;
        search::Shown = executor::BranchSummary;
        trials::Trial = executor::TrialRequest;
        trials::Trials = executor::TrialExecutor;
        trials::Tried = executor::TrialBatchResult;
    }
}

/// The semver check cannot see these, because they join a module of another crate.
#[test]
fn aliases_of_other_crates_items_still_exist() {
    use chaosrun::run::report::{Context, failed_to_run, report, trim};
    let _ = (failed_to_run, report, trim);
    let _: Option<chaosrun::defect::Running> = None;
    assert_eq!(
        std::any::TypeId::of::<Context>(),
        std::any::TypeId::of::<chaosrun::campaign::report::ReportContext>()
    );
}
