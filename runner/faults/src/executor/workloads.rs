//! Tells workloads when the scenario starts, when to send a burst of load, and when the faults end. Their
//! images hold no times, so a shortened run is a prefix of the full one.
//!
//! Bursts follow from the faults alone, so they stay the same if a finding spells its faults out.

use chaosrun_protocol::control::Action;
use chaosrun_protocol::node::BIN;
use chaosrun_protocol::setup::SEND_DATAGRAM;

use crate::control::NodeControl;
use crate::control::ledger::COMPLETED_LAGS;
use crate::control::queue::ScheduledEvent;
use crate::{Cue, FaultExecutor, RequestSource};
use chaosrun_language::plan::fault::WriteSurge;
use chaosrun_language::plan::model::GuestSource;
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_language::scenario::vocab::{Family, FaultKind, OperationFaultKind};
use chaosrun_outcome::outcome::event::InjectedFault;

/// The name of the processes that signal bursts, before [`ModelRule::DirectSignals`].
pub const BURST_PROCESS: &str = "chaosrun-burst";
/// The delay of a burst after a guest's report, besides the latency of networks. It must exceed the length
/// of a window, whose end would otherwise decide the time.
const REPORT_DELAY_NS: u64 = 10_000_000;

/// The time before the first burst, and before the first fault that calls for one.
pub const WARM_UP_NS: u64 = 250_000_000;
/// The interval at which a fault with `writes` counts them.
const COUNT_EVERY_NS: u64 = 10_000_000;

/// The time tells the faults of the environment from others, because a finding does not keep their source.
/// Faults of clocks and connections can overlap without end, so with bursts no system would count as healed.
pub(crate) fn needs_burst(plan: &Plan, began_ns: u64, fault: &InjectedFault) -> bool {
    use OperationFaultKind::{ConnectionHold, ConnectionReset};
    let is_of_clock_or_connection = matches!(
        FaultKind::from_name(&fault.name),
        Some(FaultKind::Clock(_) | FaultKind::Operation(ConnectionHold | ConnectionReset))
    );
    began_ns >= WARM_UP_NS
        && fault.class != Family::Action.name()
        && !(is_of_clock_or_connection && plan.has(ModelRule::SparseBursts))
}

impl<'p> FaultExecutor<'p> {
    /// Schedules a burst after all other events at the time `at`, if the tape has bursts.
    pub(crate) fn schedule_burst(&mut self, at: u64) {
        if self.has_bursts && !self.control.queue.has(at + 1, ScheduledEvent::Burst) {
            self.control.queue.add(at + 1, ScheduledEvent::Burst);
        }
    }

    pub(crate) fn signal_burst(&mut self) {
        let is_restarting = self.plan.has(ModelRule::DirectSignals)
            && (self.control.nodes.all()).any(|(_, status)| status.is_ready == Some(false));
        let is_disturbed = is_restarting
            || !self.control.nodes.down().is_empty()
            || self.active.values().any(|fault| fault.has_burst);
        if !is_disturbed {
            self.acknowledgements.on_faults_healed();
        }
        self.control
            .signal_workloads(if is_disturbed { "fault" } else { "healed" });
    }

    /// Starts the surge of a fault, if it has one, and adds that to its event.
    pub(crate) fn begin_surge(
        &mut self,
        at: u64,
        id: u64,
        surge: Option<WriteSurge>,
        fault: &mut InjectedFault,
    ) {
        let Some(WriteSurge { writes }) = surge else {
            return;
        };
        self.control.signal_workloads("surge");
        let (key, value) =
            writes.map_or(("surge", true.into()), |writes| ("writes", writes.into()));
        fault.details.named.insert(key.to_owned(), value);
        if let Some(writes) = writes {
            let total = self.acknowledgements.count.saturating_add(writes);
            self.control.queue.add(
                at + COUNT_EVERY_NS,
                ScheduledEvent::CountWrites { id, total },
            );
        }
    }

    pub(crate) fn count_writes(
        &mut self,
        at: u64,
        id: u64,
        total: u64,
        policy: &mut dyn RequestSource<'p>,
    ) {
        let Some(fault) = self.active.get(&id) else {
            return;
        };
        if self.acknowledgements.count >= total {
            (self.control.ledger).add_effect(&fault.source, &fault.event.name, COMPLETED_LAGS);
            self.undo_fault(id, policy);
        } else {
            self.control.queue.add(
                at + COUNT_EVERY_NS,
                ScheduledEvent::CountWrites { id, total },
            );
        }
    }

    pub(crate) fn end_surge(&mut self) {
        if !self.active.values().any(|fault| fault.has_surge) {
            self.control.signal_workloads("ebb");
        }
    }

    /// Reports that a program has become ready. `at` is `None` before the scenario starts.
    pub fn on_program_ready(
        &mut self,
        at: Option<u64>,
        node: usize,
        policy: &mut dyn RequestSource<'p>,
    ) {
        let was_restarted = self.control.nodes.get_mut(node).is_ready.replace(true) == Some(false);
        if was_restarted && let Some(at) = at {
            self.begin_catch_up(at, node);
            let latencies = self
                .plan
                .networks
                .iter()
                .map(|network| network.shape.latency_ns);
            let delay_ns = latencies.max().unwrap_or(0).saturating_add(REPORT_DELAY_NS);
            self.schedule_burst(
                at.saturating_add(delay_ns)
                    .min(self.control.quiet_from_ns)
                    .max(self.control.now),
            );
            self.cue(Cue::ProgramBack(at.max(self.control.now)), policy);
        }
    }
}

impl NodeControl<'_> {
    /// Sends `start`, `fault`, `healed`, `surge`, `ebb` or `quiet` to each workload.
    pub(crate) fn signal_workloads(&mut self, phase: &str) {
        let plan = self.plan;
        for (name, guest) in &plan.guests {
            if matches!(guest.program, GuestSource::Workload { .. }) {
                let (path, word) = (format!("{BIN}/{name}"), phase.to_owned());
                let (process, program, args) = match phase {
                    // These must arrive, so a process repeats them until the workload listens.
                    "start" | "quiet" => (format!("{name}-{phase}"), path, vec![word]),
                    _ if plan.has(ModelRule::DirectSignals) => {
                        let args = vec![format!("{path}.socket"), word];
                        (String::new(), SEND_DATAGRAM.to_owned(), args)
                    }
                    _ => (BURST_PROCESS.to_owned(), path, vec![word]),
                };
                let action = Action::Run {
                    process,
                    program,
                    args,
                    like: None,
                };
                self.send_to_init(self.index.workload_node(), action);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_language::plan::sample_plan;

    use super::*;

    #[test]
    fn only_released_models_have_bursts_at_faults_of_clocks_and_connections() {
        let bursts = |model: &str| {
            let text =
                format!("scenario s schema=1 {{ {model} guest g binary=g; node n {{ guest g }} }}");
            let faults = [
                ("clock-skew", "clock"),
                ("connection-hold", "operation"),
                ("pause", "node"),
            ];
            faults.map(|(name, class)| {
                let fault = InjectedFault::new(name, class, &["n"]);
                needs_burst(&sample_plan(&text), WARM_UP_NS, &fault)
            })
        };
        assert_eq!(
            (bursts(""), bursts("model 4;")),
            ([false, false, true], [true; 3])
        );
    }
}
