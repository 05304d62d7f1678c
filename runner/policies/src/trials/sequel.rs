//! Sequels: faults that follow another at a drawn point of it. Damage often stays hidden until a node
//! restarts from its files, or until the system has to rely on it.

use chaosrun_faults::log_uniform_over;

use super::strike::{Ending, HeldFault};
use super::weights::{self, Sequel, SequelTime};
use super::{MS, STREAM, TrialFault, TrialPolicy, TrialTimer, replicas_of};
use crate::PolicyContext;

/// The range of the time from a sequel's cue to its start.
const DELAY_NS: (u64, u64) = (4 * MS, 512 * MS);
/// A sequel is dropped if its cue takes longer than this.
const PATIENCE_NS: u64 = 6_000 * MS;
/// A server gets all crashes that are drawn for it if one in this many of its steps is a crash.
const CRASH_FACTOR: u64 = 6;

#[derive(Debug, Clone, Copy)]
enum SequelCue {
    /// The end of the fault that began at this time, and then perhaps a write.
    End { began_ns: u64, awaits_write: bool },
    /// A write from this time on.
    Write(u64),
    /// Its timer is set.
    Timer,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PendingSequel {
    fault: TrialFault,
    node: usize,
    /// Whether it hits all other replicas instead.
    hits_peers: bool,
    cue: SequelCue,
    expires_ns: u64,
}

impl TrialPolicy {
    /// Draws the sequel of a fault that has just started. An earlier one that is still to come goes first,
    /// unless this fault is at a file, where it shows little by itself.
    pub(super) fn draw_sequel(
        &mut self,
        strike: &HeldFault,
        is_alone: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let trapped = cx.executor.trapped_call();
        let is_at_file = matches!(strike.fault, TrialFault::HOLD | TrialFault::ERROR)
            && trapped.is_some_and(|it| it.call.port.is_none());
        if self.sequel.is_some() && !is_at_file {
            return;
        }
        let sequels = weights::sequels(strike.fault, is_at_file, is_alone);
        let Some((sequel, fault, node)) = self.draw_target(strike, sequels, cx) else {
            return;
        };
        if fault.is_crash() && !self.draws_crash(node, cx) {
            return;
        }
        self.timers
            .cancel(|it| it == TrialTimer::Sequel, cx.executor);
        let (stream, length_ns) = (cx.stream(STREAM), strike.until_ns - strike.began_ns);
        let time = weights::draw(weights::sequel_times(strike.fault), stream);
        // A node that is down takes no second fault.
        let is_down = strike.ending == Ending::Restart && node == strike.node;
        let cue = match time {
            Some(time @ (SequelTime::During | SequelTime::Last)) if !is_down => {
                let delay_ns = match time {
                    SequelTime::During => stream.below(length_ns),
                    _ => length_ns.saturating_sub(MS),
                };
                self.timers
                    .set(cx.now + delay_ns, TrialTimer::Sequel, cx.executor);
                SequelCue::Timer
            }
            _ => SequelCue::End {
                began_ns: strike.began_ns,
                awaits_write: time == Some(SequelTime::AfterWrite),
            },
        };
        self.sequel = Some(PendingSequel {
            fault,
            node,
            hits_peers: matches!(sequel, Sequel::Peers(_)),
            cue,
            expires_ns: strike.until_ns.max(cx.now) + PATIENCE_NS,
        });
    }

    /// Sequels crash a server only as readily as the steps do. The search has few crashes among those if
    /// restarts cost much.
    fn draws_crash(&self, node: usize, cx: &mut PolicyContext<'_, '_>) -> bool {
        let first_replica = self.recorder.first_replicas[node];
        let own = self
            .steps
            .iter()
            .filter(|it| Some(it.node) == first_replica);
        let crashes = own.clone().filter(|it| it.fault.is_crash()).count() as u64;
        cx.stream(STREAM).below(own.count() as u64) < CRASH_FACTOR * crashes
    }

    fn draw_target(
        &self,
        strike: &HeldFault,
        sequels: &[(Sequel, u64)],
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<(Sequel, TrialFault, usize)> {
        let is_possible = |(sequel, _): &(Sequel, u64)| match *sequel {
            Sequel::None => true,
            Sequel::Again | Sequel::Onwards => {
                weights::single(strike.fault) > 0 && strike.fault.surge_writes().is_none()
            }
            Sequel::Action => !cx.plan.faults.actions.is_empty(),
            Sequel::Same(fault) | Sequel::Other(fault) | Sequel::Peers(fault) => {
                fault.is_permitted(cx.plan, strike.node)
            }
        };
        let sequels = Vec::from_iter(sequels.iter().copied().filter(is_possible));
        let sequel = weights::draw(&sequels, cx.stream(STREAM))?;
        let (fault, node) = match sequel {
            Sequel::None => return None,
            Sequel::Same(fault) | Sequel::Peers(fault) => (fault, strike.node),
            Sequel::Other(fault) => (fault, self.draw_peer(fault, strike.node, cx)?),
            Sequel::Again => (strike.fault, strike.node),
            Sequel::Onwards => {
                let replicas = Vec::from_iter(replicas_of(cx.plan, strike.node));
                let next = replicas.iter().find(|node| **node > strike.node);
                (strike.fault, *next.or(replicas.first())?)
            }
            Sequel::Action => {
                let actions = (0..=u8::MAX)
                    .map(TrialFault::Action)
                    .zip(cx.plan.faults.actions.values());
                let actions =
                    Vec::from_iter(actions.map(|(fault, it)| (fault, weights::action(it.is_rare))));
                let fault = weights::draw(&actions, cx.stream(STREAM))?;
                (
                    fault,
                    cx.draw_other(fault, strike.node).unwrap_or(strike.node),
                )
            }
        };
        Some((sequel, fault, node))
    }

    /// Sets the timer of the sequel if its cue has come.
    pub(super) fn time_sequel(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.sequel.take_if(|it| cx.now > it.expires_ns);
        let Some(sequel) = &mut self.sequel else {
            return;
        };
        match sequel.cue {
            SequelCue::Timer => return,
            SequelCue::End { began_ns, .. } if self.pace.has_fault_from(began_ns) => {
                return sequel.expires_ns = cx.now + PATIENCE_NS;
            }
            SequelCue::End {
                awaits_write: true, ..
            } => return sequel.cue = SequelCue::Write(cx.now),
            SequelCue::Write(since_ns) if !cx.executor.acknowledgements.has_one_since(since_ns) => {
                return;
            }
            SequelCue::End { .. } | SequelCue::Write(_) => sequel.cue = SequelCue::Timer,
        }
        let delay_ns = log_uniform_over(cx.stream(STREAM), DELAY_NS.0, DELAY_NS.1);
        sequel.expires_ns = u64::MAX;
        self.timers
            .set(cx.now + delay_ns, TrialTimer::Sequel, cx.executor);
    }

    pub(super) fn strike_sequel(&mut self, cx: &mut PolicyContext<'_, '_>) {
        let Some(sequel) = self.sequel.take() else {
            return;
        };
        let replicas = replicas_of(cx.plan, sequel.node);
        for node in replicas.filter(|it| (*it != sequel.node) == sequel.hits_peers) {
            self.strike(sequel.fault, node, None, cx);
        }
    }
}
