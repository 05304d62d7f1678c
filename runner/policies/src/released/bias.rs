//! Where these policies change the plan's own faults: they replace some, aim others, and shorten them.

use chaosrun_faults::FaultStreams;
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::scenario::vocab::{Family, FaultKind};

use super::ambush::{self, AmbushAim};
use super::permits::{has_repeatable_schedule, restarts_at_once};
use super::sequence::{PARTITION, sequence_style};
use super::storm::{self, StormState, log_uniform};
use crate::{PolicyContext, TapePolicy, Timers, is_crash};

/// The state of these policies that the schedule needs, possibly in the middle of one of their requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct ScheduleBias {
    pub(super) storm: Option<StormState>,
    /// The storm's next follow-up.
    pub(super) follow_up: Timers<()>,
    /// Set while an ambush injects a crash.
    pub(super) ambush: Option<AmbushAim>,
    /// When sequences stop replacing other faults, unless they have injected another step.
    pub(super) sequence_due: u64,
    /// Whether a dense timeline is running, and so reports all calls.
    pub is_dense: bool,
    /// Whether only aimed actions start, because a random one could repair what those have broken.
    pub aims_all_actions: bool,
}

impl ScheduleBias {
    pub fn victim(&self) -> Option<usize> {
        self.ambush.map(|aim| aim.victim)
    }

    /// Returns the storm's focus node half of the time, if it is among `nodes`.
    pub fn draw_storm_focus(&self, nodes: &[usize], random: &mut FaultStreams) -> Option<usize> {
        let focus = self.storm?.focus;
        (nodes.contains(&focus) && random.stream(storm::STREAM).below(2) == 0).then_some(focus)
    }

    /// Storms and ambushes often shorten a fault a lot; otherwise the system would never get to recover.
    pub fn shorten_duration(
        &self,
        drawn: u64,
        range: &DurationRange,
        random: &mut FaultStreams,
    ) -> u64 {
        if self.ambush.is_some_and(|aim| aim.may_restart_fast)
            && random.stream(ambush::STREAM).below(2) == 0
        {
            return range.min_ns;
        }
        let shortens = random.tape.hints.storms || self.ambush.is_some();
        if !shortens || random.stream(storm::STREAM).below(3) == 0 {
            return drawn;
        }
        range.min_ns + log_uniform(random.stream(storm::STREAM), drawn - range.min_ns)
    }
}

impl PolicyContext<'_, '_> {
    pub(crate) fn is_dense(&self) -> bool {
        self.plan.faults.dense || self.schedule.random.tape.hints.dense
    }

    pub(crate) fn varies(&self) -> bool {
        self.plan.faults.vary || self.schedule.random.tape.hints.vary
    }

    /// Whether the scheduled faults only serve as permits.
    pub(crate) fn repeats_schedule(&self) -> bool {
        self.is_dense() && has_repeatable_schedule(self.plan)
    }

    /// Whether a repeating source of these kinds of faults is skipped now.
    pub(crate) fn gives_way_to_search(&self, kinds: &[FaultKind]) -> bool {
        // A probe's branch would end during the second boot, and so judge nothing.
        let is_probe_booting = restarts_at_once(self.plan)
            && self.schedule.random.tape.probe().is_some()
            && !self.executor.nodes().accepts_requests(0);
        let is_disruption = kinds.iter().all(|kind| kind.family() != Family::Action);
        is_probe_booting
            || (self.schedule.random.tape.hints.calm || self.is_dense()) && is_disruption
            || self.is_replaced_by_sequences(kinds)
    }

    /// Whether sequences take the place of a repeating source of these kinds of faults.
    fn is_replaced_by_sequences(&self, kinds: &[FaultKind]) -> bool {
        self.schedule.random.tape.hints.sequences
            && kinds
                .iter()
                .any(|kind| *kind == PARTITION || is_crash(*kind))
            && sequence_style(&self.schedule.random.tape).replaces_outages
            && (self.executor.now() < self.schedule.bias.sequence_due
                || !self.plan.has(ModelRule::IdleSequenceLimit))
    }
}
