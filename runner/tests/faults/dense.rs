//! What the minimizer relies on in a dense timeline: that its faults can be spelled out, and that a trial may
//! skip the beginning that it shares with another.

use std::path::Path;

use chaosrun::explore::reproducer::{Reproducer, ScheduledFault, scenario_text};
use chaosrun_language::plan::Plan;
use chaosrun_simulator::executor::{ClusterSpec, TrialExecutor, TrialRequest, execute_all};
use chaosrun_test_support::ScratchDir;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::world::BootCache;

use crate::faults::pair::{MILLI, compiled, images, run_on};

/// Writes the store's scenario with dense faults, and returns its text.
fn write_scenario(file: &Path, more: &str) -> String {
    let text = format!(
        r#"scenario "dense" schema=1 {{
    include "{}/tests/runs/dense/store.kdl" without="run"
    faults {{ dense; vary }}
    run duration="14s" stop-on-failure=#false
    {more}
}}"#,
        env!("CARGO_MANIFEST_DIR")
    );
    std::fs::write(file, &text).unwrap();
    text
}

fn spelled_out(plan: &Plan, file: &Path, faults: &[ScheduledFault]) -> String {
    let explicit = Reproducer::drawn(plan, plan.run.seed_first, &[], &[]).with_explicit_faults(
        plan,
        faults.to_vec(),
        plan.faults.quiet_from_ns,
    );
    scenario_text("explicit", "", plan, file, &file.join("none"), &explicit)
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_dense_timeline_repeats_exactly_when_its_faults_are_spelled_out() {
    let dir = ScratchDir::new();
    let file = dir.path().join("dense.kdl");
    let text = write_scenario(&file, "");
    let (mut drawn, mut kinds) = (compiled(&text), std::collections::BTreeSet::new());
    let images = images(&text, &drawn);
    for seed in 1..=8 {
        drawn.plan.run.seed_first = seed;
        let first = run_on(&drawn, &images);
        let text = spelled_out(&drawn.plan, &file, &ScheduledFault::from_outcome(&first));
        let second = run_on(&compiled(&text), &images);
        assert_eq!(
            (first.instructions, &first.faults),
            (second.instructions, &second.faults),
            "{text}"
        );
        assert!(first.consoles == second.consoles);
        kinds.extend(first.faults.into_keys());
    }
    assert!(kinds.len() >= 7, "{kinds:?}");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_trial_that_skips_a_shared_beginning_has_the_same_result() {
    let dir = ScratchDir::new();
    let file = dir.path().join("dense.kdl");
    // Only the trail of a trial that fails is kept.
    let text = write_scenario(
        &file,
        r#"properties { eventually "absent" console="absent" within="5s" }"#,
    );
    let drawn = compiled(&text);
    let images = images(&text, &drawn);
    let faults = ScheduledFault::from_outcome(&run_on(&drawn, &images));
    let trial = |faults: &[ScheduledFault]| {
        let plan = compiled(&spelled_out(&drawn.plan, &file, faults)).plan;
        TrialRequest {
            tape: chaosrun_simulator::run::tape(&plan, 1),
            plan,
            most_ns: 14_000 * MILLI,
        }
    };
    let count = faults.len();
    let trials = [
        &faults[..],
        &faults[..count - 1],
        &faults[..count / 2],
        &faults[1..],
    ]
    .map(trial);
    let spec = ClusterSpec {
        plan: &trials[0].plan,
        images: &images,
        tape: &trials[0].tape,
        recorded: None,
        engine_options: EngineOptions::default(),
        boots: &BootCache::enabled(None),
        ready: None,
    };
    let [(whole, all_windows), (shared, windows)] = [false, true].map(|shares| {
        let mut executor = TrialExecutor::new(spec, 1, &|| None).unwrap().unwrap();
        if shares {
            executor.share_beginnings();
        }
        let polls = std::sync::atomic::AtomicU64::new(0);
        let stop = || {
            polls.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            None
        };
        let results = execute_all(&mut executor, &trials, &stop, &|it| it).unwrap();
        (results, polls.into_inner())
    });
    assert!(!whole[0].summary.failures.is_empty());
    assert_eq!(whole, shared);
    assert!(windows * 10 < all_windows * 9, "{windows} {all_windows}");
}
