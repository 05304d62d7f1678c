//! Maintenance during an outage. Random actions rarely meet one, and almost never twice. Operators, however,
//! act when a node is away, and try again if that fails.

use super::super::SEQUENCE;
use super::{DenseState, DenseStep, MS, PlannedStrike, Strike};
use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use crate::released::dense::dense_style;
use chaosrun_faults::{draw_action_choice, log_uniform_over};
use chaosrun_language::plan::fault::{ActionUse, FaultEffect, FaultSpec};
use chaosrun_language::scenario::vocab::Family;

const MAX_ACTIONS: u64 = 3;
/// An early action waits for up to this many reactions of the servers, one of which may be an election.
const MAX_REACTIONS: u64 = 4;
/// The range of the time from the start of the last action to the fault that interrupts it.
const INTERRUPTION_NS: (u64, u64) = (5 * MS, 200 * MS);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ActionState {
    /// It is due after this many further reactions, even if no write has succeeded yet.
    Early {
        reactions_left: u64,
    },
    /// It starts once a write has succeeded during the outage.
    Due {
        is_retry: bool,
    },
    /// It runs as the fault with this ID.
    Running(u64),
    Succeeded,
    /// The outage gives way to another fault at this time.
    InterruptedAt(u64),
}

/// The actions of one outage. They end with the retry of the first that fails.
#[derive(Debug, Clone)]
pub(super) struct Maintenance {
    absent: usize,
    action: FaultSpec,
    target: usize,
    state: ActionState,
    /// The further actions that follow while all succeed.
    actions_left: u64,
}

impl DenseState {
    pub(crate) fn on_action_end(&mut self, fault: u64, has_succeeded: bool) {
        if let Some(maintenance) = &mut self.maintenance
            && maintenance.state == ActionState::Running(fault)
        {
            maintenance.state = match has_succeeded {
                true => ActionState::Succeeded,
                false => ActionState::Due { is_retry: true },
            };
        }
    }
}

impl AimedFaults {
    pub(crate) fn aims_all_actions(&self, cx: &PolicyContext<'_, '_>) -> bool {
        self.dense.is_on() && self.dense.serves_in_faults == Some(true) && dense_style(cx).maintains
    }

    /// In a seed with that style, draws actions for three of four outages.
    pub(super) fn draw_maintenance(
        &mut self,
        at: u64,
        outage: PlannedStrike,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<Maintenance> {
        if !matches!(outage.step, DenseStep::Partition | DenseStep::Pause)
            || outage.kind.is_some()
            || self.dense.serves_in_faults == Some(false)
            || !dense_style(cx).maintains
            || cx.stream(SEQUENCE).below(4) == 0
        {
            return None;
        }
        let actions_left = cx.stream(SEQUENCE).below(MAX_ACTIONS);
        let mut maintenance = self.draw_action(at, outage.node, actions_left, cx)?;
        let stream = cx.stream(SEQUENCE);
        // Hooks act as soon as a failover begins, when the old leader may still be ahead of the new one.
        if stream.below(2) == 0 {
            maintenance.state = ActionState::Early {
                reactions_left: stream.range(1, MAX_REACTIONS),
            };
        }
        Some(maintenance)
    }

    fn draw_action(
        &mut self,
        at: u64,
        absent: usize,
        actions_left: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<Maintenance> {
        let mut permits = self.permits(at, absent, cx).into_iter();
        let permit = permits.find(|permit| permit.kind.family() == Family::Action)?;
        let mut action = cx.draw_fault(permit.generator()?, permit.kind)?;
        let FaultEffect::Action(ActionUse::Action { id, choice, .. }) = &mut action.action else {
            return None;
        };
        let mut targets = cx
            .schedule
            .index
            .node_set(&cx.plan.faults.actions.get(id)?.on);
        targets.retain(|node| *node != absent);
        let stream = cx.stream(SEQUENCE);
        *choice = Some(draw_action_choice(stream));
        let target = *targets.get(stream.below(targets.len() as u64) as usize)?;
        Some(Maintenance {
            absent,
            action,
            target,
            state: ActionState::Due { is_retry: false },
            actions_left,
        })
    }

    /// Takes the next step of the maintenance. Returns `false` if none is left, so the outage may end.
    pub(super) fn continue_maintenance(
        &mut self,
        at: u64,
        strike: Strike,
        has_reacted: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) -> bool {
        let Some(maintenance) = self.dense.maintenance.take() else {
            return false;
        };
        if self.awaited_faults(cx).is_empty() {
            return false;
        }
        let has_write = cx.executor.acknowledgements.has_one_since(strike.began_ns);
        if has_write {
            self.dense.serves_in_faults = Some(true);
        }
        self.dense.maintenance = match maintenance.state {
            ActionState::Early { reactions_left } => {
                match reactions_left - u64::from(has_reacted) {
                    reactions_left if reactions_left > 0 && !has_write => Some(Maintenance {
                        state: ActionState::Early { reactions_left },
                        ..maintenance
                    }),
                    _ => self.start_action(at, maintenance, false, cx),
                }
            }
            ActionState::Due { is_retry } if has_write => {
                self.start_action(at, maintenance, is_retry, cx)
            }
            ActionState::Succeeded => (maintenance.actions_left.checked_sub(1))
                .and_then(|left| self.draw_action(at, maintenance.absent, left, cx)),
            ActionState::InterruptedAt(due_ns) if at >= due_ns => {
                self.interrupt_action(at, maintenance.target, cx);
                return true;
            }
            _ => Some(maintenance),
        };
        self.dense.maintenance.is_some()
    }

    /// Three of four retries are interrupted, and a quarter of the other last actions.
    fn start_action(
        &mut self,
        at: u64,
        maintenance: Maintenance,
        is_retry: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<Maintenance> {
        let id = cx.executor.next_fault_id();
        let has_started = cx.try_start_on(maintenance.target, &maintenance.action);
        let stream = cx.stream(SEQUENCE);
        let quarters = if is_retry {
            3
        } else {
            u64::from(maintenance.actions_left == 0)
        };
        let state = if !has_started {
            return None;
        } else if stream.below(4) < quarters {
            ActionState::InterruptedAt(
                at + log_uniform_over(stream, INTERRUPTION_NS.0, INTERRUPTION_NS.1),
            )
        } else if is_retry {
            return None;
        } else {
            ActionState::Running(id)
        };
        Some(Maintenance {
            state,
            ..maintenance
        })
    }

    /// Ends the outage, and hits the action's `target` or the leader to which that may have passed it on.
    fn interrupt_action(&mut self, at: u64, target: usize, cx: &mut PolicyContext<'_, '_>) {
        self.disarm_dense_traps(cx);
        for id in self.awaited_faults(cx) {
            cx.end_fault(id);
        }
        let steps = [
            DenseStep::Partition,
            DenseStep::Pause,
            DenseStep::PowerLoss,
            DenseStep::Crash,
        ];
        let Some(step) = self.draw_dense_step(at, &steps, cx) else {
            return self.await_recovery(at);
        };
        let node = match cx.schedule.roles.holders().first() {
            Some(&leader) if cx.stream(SEQUENCE).below(3) != 0 => leader,
            _ => target,
        };
        self.strike_as_planned(at, PlannedStrike::drawn(step, node), cx);
    }
}
