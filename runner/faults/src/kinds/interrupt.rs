//! Interrupt faults: stray IRQs and NMIs, and spurious or delayed timer interrupts.

use chaosrun_vmm::machine::MachineInput;
use chaosrun_vmm::world::WorldCommand;
use serde::{Deserialize, Serialize};

use super::{DrawContext, MS};
use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::resolver::details::FaultDetail;
use crate::resolver::{FaultResolver, FaultTraits, PreparedFault, TargetRequirement};
use crate::{Cue, FaultExecutor, RequestSource};
use chaosrun_language::plan::fault::InterruptAction;
use chaosrun_language::plan::model::{DurationRange, EventRate};
use chaosrun_language::scenario::units::duration;
use chaosrun_language::scenario::vocab::InterruptKind;

/// The effect of a fault on a node's interrupts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum InterruptEffect {
    Delay { node: usize, by_ns: u64 },
    Once { node: usize, input: MachineInput },
    Ticks { node: usize, period_ns: u64 },
}

/// The undo step of an interrupt fault.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum InterruptUndo {
    Delay {
        node: usize,
    },
    /// Has no action. It keeps the fault active, and the spurious interrupts coming, until the
    /// fault ends.
    Ticks {
        node: usize,
    },
}

/// Draws the parameters of an interrupt fault.
pub(super) fn draw(kind: InterruptKind, draw: &mut DrawContext<'_>) -> InterruptAction {
    let target = draw.target.clone();
    match kind {
        InterruptKind::Irq => InterruptAction::Irq {
            target,
            line: draw.stream.below(24) as u32,
        },
        InterruptKind::Nmi => InterruptAction::Nmi { target, vcpu: 0 },
        InterruptKind::SpuriousTimer => InterruptAction::SpuriousTimer {
            target,
            rate: EventRate {
                count: draw.range(10, 1000),
                per_ns: 1_000 * MS,
            },
        },
        InterruptKind::DelayedTimer => {
            let latest = draw.range(MS, 50 * MS);
            InterruptAction::DelayedTimer {
                target,
                by: DurationRange::from((latest / 4, latest)),
            }
        }
    }
}

/// The parameters for the fault's event, except those that are drawn per node.
fn details(action: &InterruptAction) -> Vec<FaultDetail> {
    match action {
        InterruptAction::Irq { line, .. } => vec![("line", (*line).into())],
        InterruptAction::Nmi { vcpu, .. } => vec![("vcpu", (*vcpu).into())],
        InterruptAction::SpuriousTimer { rate, .. } => {
            let rate = format!("{}/{}", rate.count, duration(rate.per_ns));
            vec![("rate", rate.into())]
        }
        InterruptAction::DelayedTimer { .. } => Vec::new(),
    }
}

impl FaultResolver<'_> {
    pub(super) fn prepare_interrupt(
        &mut self,
        name: &str,
        action: &InterruptAction,
    ) -> Option<PreparedFault> {
        let traits = FaultTraits {
            needs: TargetRequirement::Up,
            impairs: false,
            lasts: match action {
                InterruptAction::SpuriousTimer { .. } | InterruptAction::DelayedTimer { .. } => {
                    true
                }
                InterruptAction::Irq { .. } | InterruptAction::Nmi { .. } => false,
            },
        };
        let mut prepared = self.prepare_on_nodes(name, action.target(), traits, |this, node| {
            ResolvedEffect::Interrupt(this.interrupt_effect(name, node, action))
        })?;
        prepared.details = details(action);
        if let Some(ResolvedEffect::Interrupt(InterruptEffect::Delay { by_ns, .. })) =
            prepared.effects.first()
        {
            prepared.details.push(("by", duration(*by_ns).into()));
        }
        Some(prepared)
    }

    fn interrupt_effect(
        &mut self,
        name: &str,
        node: usize,
        action: &InterruptAction,
    ) -> InterruptEffect {
        match action {
            InterruptAction::Irq { line, .. } => InterruptEffect::Once {
                node,
                input: MachineInput::Irq { line: *line },
            },
            InterruptAction::Nmi { vcpu, .. } => {
                // A node with fewer vCPUs receives the NMI on its last one.
                let vcpu = (*vcpu).min(self.plan.nodes[node].vcpus.saturating_sub(1));
                InterruptEffect::Once {
                    node,
                    input: MachineInput::Nmi { vcpu },
                }
            }
            InterruptAction::SpuriousTimer { rate, .. } => InterruptEffect::Ticks {
                node,
                period_ns: (rate.per_ns / rate.count.max(1)).max(1),
            },
            InterruptAction::DelayedTimer { by, .. } => InterruptEffect::Delay {
                node,
                by_ns: self.draw_duration(name, by),
            },
        }
    }
}

impl<'p> FaultExecutor<'p> {
    pub(crate) fn perform_interrupt(
        &mut self,
        at: u64,
        id: u64,
        effect: InterruptEffect,
    ) -> Option<UndoStep> {
        match effect {
            InterruptEffect::Delay { node, by_ns } => {
                self.control.nodes.get_mut(node).delays.insert(id, by_ns);
                self.control.apply_delay(node);
                Some(UndoStep::Interrupt(InterruptUndo::Delay { node }))
            }
            InterruptEffect::Once { node, input } => {
                self.control
                    .command_world(WorldCommand::Input { node, input });
                None
            }
            InterruptEffect::Ticks { node, period_ns } => {
                self.schedule_spurious_timer(at, id, node, period_ns);
                Some(UndoStep::Interrupt(InterruptUndo::Ticks { node }))
            }
        }
    }

    fn schedule_spurious_timer(&mut self, at: u64, id: u64, node: usize, period_ns: u64) {
        let event = ScheduledEvent::SpuriousTimer {
            id,
            node,
            period_ns,
        };
        self.control.queue.add(at.saturating_add(period_ns), event);
    }

    /// Makes the timer of a vCPU fire now.
    pub fn interrupt_vcpu(&mut self, node: usize, vcpu: u32) {
        self.log
            .push(|| crate::FaultRequest::InterruptVcpu { node, vcpu });
        let input = MachineInput::TimerNow { vcpu };
        self.control
            .command_world(WorldCommand::Input { node, input });
    }

    /// Injects one spurious timer interrupt and schedules the next, if the fault is still active.
    pub(crate) fn inject_spurious_timer(
        &mut self,
        at: u64,
        id: u64,
        node: usize,
        period_ns: u64,
        policy: &mut dyn RequestSource<'p>,
    ) {
        let Some(active) = self.active.get(&id) else {
            return;
        };
        let source = &active.source.clone();
        if self.control.nodes.is_up(node) {
            self.cue(Cue::SpuriousTimer { source, node }, policy);
        }
        self.schedule_spurious_timer(at, id, node, period_ns);
    }
}

impl NodeControl<'_> {
    pub(crate) fn undo_interrupt(&mut self, id: u64, undo: InterruptUndo) {
        match undo {
            InterruptUndo::Delay { node } => {
                self.nodes.get_mut(node).delays.remove(&id);
                self.apply_delay(node);
            }
            InterruptUndo::Ticks { .. } => {}
        }
    }

    fn apply_delay(&mut self, node: usize) {
        let by_ns = self.nodes.get_mut(node).delay();
        self.command_world(WorldCommand::DelayTimers { node, by_ns });
    }
}
