//! What is particular to the trials of a stack of services that the user's own commands load and check.
//!
//! Such a load reports no single writes, so the clock paces the steps. A restart costs seconds, and the
//! damage shows only in the check at the end. So each step has a turn of its own, without a sequel.

mod fault;
mod rest;
mod strike;
pub mod weights;

use chaosrun_language::plan::Plan;
use chaosrun_language::scenario::vocab;
use chaosrun_vmm::trace::CallPhase;

use super::{MomentKind, STREAM, TrialAim, TrialPolicy, TrialStep};
use crate::PolicyContext;
pub use fault::StackFault;
pub(super) use rest::StackRests;
pub(super) use strike::{draw_length, strike};

/// Whether the plan's trials are those of a stack.
pub fn has_stack_trials(plan: &Plan) -> bool {
    plan.is_tested_stack() && plan.has_checks() && plan.allows(&vocab::FORK_TRIAL)
}

impl TrialPolicy {
    /// Aims a step at one of the requests that this trial has seen. It takes the pair of services, and then
    /// the request, that has had the fewest such faults. One that writes comes before one that reads.
    pub(super) fn aim_at_request(
        &mut self,
        step: TrialStep,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<TrialStep> {
        let plan = cx.plan;
        let requests = self.recorder.routine_requests().filter(|it| {
            let faults = weights::interruptions(it.moment.kind);
            faults.iter().any(|(fault, ..)| *fault == step.fault)
                && it.suits(step.fault, |node, fault| fault.is_permitted(plan, node))
        });
        let stream = cx.stream(STREAM);
        let request = requests.min_by_key(|request| {
            let earlier = || {
                let all = self.aimed.iter();
                all.filter(|(it, _)| it.node == request.moment.node)
            };
            let on_route = || earlier().filter(|(_, server)| *server == request.server());
            let aim = TrialAim::Call(request.moment.id, CallPhase::Before);
            let is_alike = |it: &TrialStep| it.fault == step.fault;
            let aborts_too =
                |it: &TrialStep| weights::aborts(it.fault) && weights::aborts(step.fault);
            (
                request.moment.kind == MomentKind::Message,
                on_route().filter(|(it, _)| aborts_too(it)).count(),
                on_route().filter(|(it, _)| is_alike(it)).count(),
                earlier()
                    .filter(|(it, _)| is_alike(it) && it.aim == aim)
                    .count(),
                request.only_reads,
                earlier().filter(|(it, _)| it.aim == aim).count(),
                stream.any(),
            )
        })?;
        let aimed = TrialStep {
            node: request.moment.node,
            aim: TrialAim::Call(request.moment.id, CallPhase::Before),
            ..step
        };
        self.aimed.push((aimed, request.server()));
        Some(aimed)
    }
}
