//! The crash in a node's first start. The fault injector begins only once the cluster is ready.

use chaosrun_faults::{FaultAction, FaultTransition, completeness_result};
use chaosrun_vmm::trace::{CallEvent, CallPhase, CallTrap, TRAP_STOP_NS};
use chaosrun_vmm::world::{OperationCommand, WorldCommand};

use super::RunController;
use crate::outcome::Verdict;
use crate::outcome::event::InjectedFault;
use crate::property::CheckResult;
use crate::run::outcome::RunEndReason;

/// The ID of the trap and of the fault, which the injector never reaches.
const CRASH_ID: u64 = 1 << 62;
const PROPERTY: &str = "the first start survives a crash";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum StartCrashStage {
    #[default]
    Unarmed,
    Armed,
    /// The node is stopped at its sync until this time.
    Trapped(u64),
    Done,
    /// The cluster became ready first.
    Missed,
}

impl StartCrashStage {
    pub const fn due_ns(self) -> Option<u64> {
        match self {
            Self::Trapped(due_ns) => Some(due_ns),
            _ => None,
        }
    }

    /// Returns whether `event` is the sync that the crash waits for.
    pub fn on_trap(&mut self, event: &CallEvent) -> bool {
        let is_own = event.traps.contains(&CRASH_ID);
        if is_own {
            *self = Self::Trapped(event.time.as_nanos().saturating_add(TRAP_STOP_NS));
        }
        is_own
    }
}

impl RunController<'_> {
    /// Arms the trap at power-on, and disarms it once the cluster is ready.
    pub(super) fn start_crash_operation(&mut self) -> Option<OperationCommand> {
        let crash = self.plan.ready.start.crash?;
        match self.start_crash {
            StartCrashStage::Unarmed => {
                self.start_crash = StartCrashStage::Armed;
                let mut trap = CallTrap::default();
                (trap.phase, trap.skip) = (CallPhase::After, crash.after_sync.saturating_sub(1));
                trap.kinds.push("sync".to_owned());
                Some(OperationCommand::ArmTrap {
                    node: crash.node,
                    id: CRASH_ID,
                    trap,
                })
            }
            StartCrashStage::Armed if self.ready_ns.is_some() => {
                self.start_crash = StartCrashStage::Missed;
                Some(OperationCommand::Disarm { id: CRASH_ID })
            }
            _ => None,
        }
    }

    /// Kills the node if that is due. It comes back like one that has reset itself.
    pub(super) fn due_start_crash(&mut self) -> Vec<FaultAction> {
        let is_due = self
            .start_crash
            .due_ns()
            .is_some_and(|due_ns| due_ns <= self.now_ns);
        let Some(crash) = self.plan.ready.start.crash.filter(|_| is_due) else {
            return Vec::new();
        };
        let node = crash.node;
        self.start_crash = StartCrashStage::Done;
        self.injector
            .input(|it, source| it.on_node_exit(node, source));
        self.lifecycles[node].on_reset(self.now_ns);
        self.readiness.on_crash(node);
        let record = FaultAction::Record {
            id: CRASH_ID,
            source: format!("first start, after sync {}", crash.after_sync),
            stage: FaultTransition::Instant,
            fault: InjectedFault::new("kill", "node", &[&self.plan.nodes[node].name]),
        };
        vec![record, FaultAction::World(WorldCommand::Kill { node })]
    }

    /// Whether the plan has a crash that the start of the cluster has not reached.
    pub fn awaits_start_crash(&self) -> bool {
        self.plan.ready.start.crash.is_some() && self.start_crash != StartCrashStage::Done
    }

    /// The verdict about the crash at the `end` of a run, unless it would repeat a failure in `results`.
    pub(super) fn check_start_crash(
        &self,
        end: &RunEndReason,
        results: &[CheckResult],
    ) -> Option<CheckResult> {
        let crash = self.plan.ready.start.crash?;
        let name = &self.plan.nodes[crash.node].name;
        let (verdict, reason) = match (self.start_crash, self.ready_ns) {
            (StartCrashStage::Missed, _) => {
                let sync = crash.after_sync;
                (
                    Verdict::Inconclusive,
                    format!("the cluster was ready before sync {sync} of {name}"),
                )
            }
            (StartCrashStage::Done, Some(_)) => (
                Verdict::Pass,
                format!("{name} became ready after its crash"),
            ),
            (StartCrashStage::Done, None)
                if !end.unready_nodes().is_empty()
                    && !results.iter().any(CheckResult::is_violated) =>
            {
                (
                    Verdict::Fail,
                    format!("the cluster did not become ready after the crash of {name}"),
                )
            }
            _ => return None,
        };
        let result = completeness_result(PROPERTY, verdict, &reason);
        Some(if verdict == Verdict::Fail {
            result.at(self.now_ns)
        } else {
            result
        })
    }
}
