//! Short timelines: inject, heal, check and stop.
//!
//! With a workload, a fault is only judged by the final reads. Without this, each probe would pay for the
//! rest of the load and for the whole quiet period.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::{FaultEffect, NodeAction, ProcessAction};
use chaosrun_language::plan::property::PropertyCheck;
use chaosrun_language::plan::workload::SYSTEM_NODES;
use chaosrun_language::scenario::vocab;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::PlannedBranch;

/// One in this many branches keeps its full length, for slow failures and for the calls of recovery.
const LONG_ODDS: u64 = 8;
/// The least time from a probe to the quiet period. Init needs up to half of it to apply a fault.
const MIN_LOAD_NS: u64 = 100_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShortTimelines {
    /// Whether there are several servers, which need time to notice a fault and to react.
    is_cluster: bool,
}

/// Whether a property could fail merely because the run is shorter.
const fn needs_full_run(check: &PropertyCheck) -> bool {
    matches!(
        check,
        PropertyCheck::Eventually { .. }
            | PropertyCheck::Progress { .. }
            | PropertyCheck::Converge { .. }
            | PropertyCheck::Exit { required: true, .. }
            | PropertyCheck::Custom { .. }
    )
}

/// Whether recovery may depend on a step that the quiet period does not take by itself.
const fn is_operator_step(effect: &FaultEffect) -> bool {
    matches!(
        effect,
        FaultEffect::Process(ProcessAction::Exec { .. })
            | FaultEffect::Node(NodeAction::Restart { guest: Some(_), .. })
    )
}

impl ShortTimelines {
    /// Returns `None` if the plan has neither a workload nor a check, or relies on the times of its own run.
    pub fn for_plan(plan: &Plan) -> Option<Self> {
        let servers = plan.node_sets.get(SYSTEM_NODES).map(Vec::len);
        let servers =
            servers.or_else(|| plan.has_checks().then(|| plan.selectable_nodes().len()))?;
        let mut faults = plan.faults.schedule.iter().flat_map(|block| &block.faults);
        let is_suitable = plan.allows(&vocab::FORK_QUIET_AFTER)
            && plan.faults.quiet_from_ns < plan.run.duration_ns
            && plan.guests.values().all(|guest| guest.tests.is_none())
            && !plan
                .properties
                .iter()
                .any(|property| needs_full_run(&property.check))
            && !faults.any(|fault| is_operator_step(&fault.action));
        is_suitable.then_some(Self {
            is_cluster: servers > 1,
        })
    }

    /// Usually makes `branch` short. Only probes cut the `load_ns` that remain before the quiet period.
    pub fn shorten(self, branch: &mut PlannedBranch, load_ns: u64, draws: &mut Stream) {
        if draws.below(LONG_ODDS) == 0 {
            return;
        }
        let least_ns = MIN_LOAD_NS << draws.below(if self.is_cluster { 5 } else { 1 });
        let load_ns = match branch.site {
            Some(_) => draws.range(least_ns, 2 * least_ns).min(load_ns),
            None => load_ns,
        };
        branch.tape.hints.quiet_after_ns = Some(load_ns);
    }
}
