//! The variation of a regression test's faults that a seed stands for.
//!
//! Any change to a program shifts its timing, and decides elections differently. So a test that is to outlive
//! a rebuild cannot rely on one node, one time or one call site.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::Tape;

use chaosrun_language::plan::fault::FaultTrigger;
use chaosrun_language::plan::model::Plan;

/// A call trigger lets up to this many further calls pass.
const MAX_EXTRA_CALLS: u64 = 3;
const MAX_STRETCH_PERCENT: u64 = 300;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NearbyFaults {
    /// For each node, the one that takes its faults.
    pub nodes: Vec<usize>,
    /// From this fault on, times change: when it is due in the plan, and in this variation.
    pivot_ns: (u64, u64),
    /// The factor for all later durations and gaps. One factor keeps the faults' order, and adds no overlap.
    stretch_percent: u64,
    pub extra_calls: u64,
}

/// The number of the variation that `seed` stands for, from 1.
pub fn variation_number(plan: &Plan, seed: u64) -> Option<u64> {
    Some(seed.wrapping_sub(plan.faults.variations.as_ref()?.seed)).filter(|number| *number > 0)
}

impl NearbyFaults {
    /// Returns `None` if the seed injects the plan's faults as they are.
    pub fn draw(plan: &Plan, seed: u64) -> Option<Self> {
        variation_number(plan, seed)?;
        let mut stream = Tape::new(seed).stream("variation");
        let mut nodes = Vec::from_iter(0..plan.nodes.len());
        let groups = plan.replica_groups();
        for node in 0..nodes.len() {
            let replicas =
                Vec::from_iter((0..=node).filter(|other| groups[*other] == groups[node]));
            nodes.swap(node, replicas[stream.below(replicas.len() as u64) as usize]);
        }
        let times = plan
            .faults
            .schedule
            .iter()
            .filter_map(|scheduled| match &scheduled.trigger {
                FaultTrigger::At { at_ns } => Some(*at_ns),
                FaultTrigger::Call(call) => Some(call.start_ns),
                _ => None,
            });
        let times = Vec::from_iter(BTreeSet::from_iter(times));
        let last_ns = times.last().copied().unwrap_or(0);
        // Minimizing leaves a fault just long enough for one timeline, so most variations need more time.
        let pivot = stream.below(2 * times.len() as u64 + 1) as usize;
        let pivot_ns = times.get(pivot).copied().unwrap_or(last_ns);
        let lead_ns = if times.first() == Some(&pivot_ns) {
            pivot_ns / 4
        } else {
            0
        };
        let moved_ns = stream.range(pivot_ns - lead_ns, pivot_ns.saturating_add(pivot_ns / 4));
        let moved = Self {
            nodes,
            pivot_ns: (pivot_ns, moved_ns),
            stretch_percent: stream.range(100, MAX_STRETCH_PERCENT),
            extra_calls: stream.range(0, MAX_EXTRA_CALLS) * stream.below(2),
        };
        Some(
            match stream.below(4) > 0 && moved.time(last_ns) < plan.faults.quiet_from_ns {
                true => moved,
                false => Self {
                    pivot_ns: (0, 0),
                    stretch_percent: 100,
                    ..moved
                },
            },
        )
    }

    /// When a fault is due that the plan has at `at_ns`.
    pub fn time(&self, at_ns: u64) -> u64 {
        let (planned_ns, moved_ns) = self.pivot_ns;
        at_ns.checked_sub(planned_ns).map_or(at_ns, |ns| {
            moved_ns.saturating_add(self.duration(moved_ns, ns))
        })
    }

    /// The length of a fault or a delay that starts at `now_ns`, and has `ns` in the plan.
    pub fn duration(&self, now_ns: u64, ns: u64) -> u64 {
        match now_ns < self.pivot_ns.1 {
            true => ns,
            false => ns.saturating_mul(self.stretch_percent) / 100,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use chaosrun_language::plan::sample_plan;

    #[test]
    fn replicas_may_name_their_guests_disks_and_peers_differently() {
        let text = r#"scenario s schema=1 {
            guest a binary=db { args "--peers" "west,east" }; guest b binary=db { args "--peers" "west,east" }
            guest c binary=db { args "--follow" }
            node west { guest a; disk w size="16MiB" filesystem=ext4 mount="/data" }
            node east { guest b; disk e size="16MiB" filesystem=ext4 mount="/data" }
            node standby { guest c; disk w size="16MiB" filesystem=ext4 mount="/data" }
            faults { at "1s" { kill west }; variations p seed=7 failures=10 }; run duration="5s" }"#;
        let plan = sample_plan(text);
        assert_eq!(plan.replica_groups(), [0, 0, 2]);
        let mut all = (8..108).map(|seed| crate::PlanIndex::for_seed(&plan, seed));
        let swapped = all
            .find(|index| index.nearby.as_ref().unwrap().nodes[0] == 1)
            .unwrap();
        assert_eq!(
            [swapped.disk_on(1, "w"), swapped.guest_on(1, "a")],
            ["e", "b"]
        );
    }

    #[test]
    fn seeds_move_faults_among_replicas_and_keep_their_order() {
        let text = r#"scenario s schema=1 { guest db binary=db; node n replicas=3 { guest db }
            node standby { guest db { args "--follow" } }
            faults { at "1s" { pause n1 for="1s" }; at "3s" { kill n2 }; variations p seed=7 failures=10 }
            run duration="5s" }"#;
        let plan = sample_plan(text);
        assert_eq!(NearbyFaults::draw(&plan, 7), None);
        let all = Vec::from_iter((8..108).map(|seed| NearbyFaults::draw(&plan, seed).unwrap()));
        assert_eq!(BTreeSet::from_iter(all.iter().map(|it| &it.nodes)).len(), 6);
        assert!(BTreeSet::from_iter(all.iter().map(|it| it.time(3_000_000_000))).len() > 20);
        for it in all {
            let resumes_ns =
                it.time(1_000_000_000) + it.duration(it.time(1_000_000_000), 1_000_000_000);
            assert!(
                (resumes_ns + 1..5_000_000_000).contains(&it.time(3_000_000_000)),
                "{it:?}"
            );
            assert_eq!(it.nodes[3], 3);
        }
    }
}
