//! How a policy's fault gets to the executor: its open choices are drawn, and the budget is asked.

use chaosrun_faults::{FaultAim, FaultPurpose, FaultResolver, FaultStreams};
use chaosrun_language::plan::fault::FaultSpec;
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_vmm::tape::Stream;

use super::roles::RoleTable;
use super::{BARE_STOP, ScheduleTimer};
use crate::PolicyContext;
use crate::released::{ENVIRONMENT, ScheduleBias};

/// The most retries at the end of one `gap`. Each retry schedules another for every fault that still waits,
/// so their number grows factorially. The limit takes effect when more than six faults are due at once.
fn max_gap_retries(plan: &Plan) -> u32 {
    match plan.has(ModelRule::BoundedGapRetries) {
        true => 128,
        false => u32::MAX,
    }
}

struct ScheduleAim<'a> {
    plan: &'a Plan,
    roles: &'a RoleTable,
    victim: Option<usize>,
    bias: &'a ScheduleBias,
}

impl FaultAim for ScheduleAim<'_> {
    fn selects(&self, set: &str, node: usize) -> bool {
        self.roles.selects(self.plan, set, node)
    }

    fn prefer(&self, candidates: &[usize], random: &mut FaultStreams) -> Option<usize> {
        let victim = self.bias.victim().or(self.victim);
        victim
            .filter(|victim| candidates.contains(victim))
            .or_else(|| self.bias.draw_storm_focus(candidates, random))
    }

    fn adjust(&self, drawn: u64, range: &DurationRange, random: &mut FaultStreams) -> u64 {
        self.bias.shorten_duration(drawn, range, random)
    }
}

impl PolicyContext<'_, '_> {
    /// The random stream called `name`. It continues on the new tape after a fork.
    pub fn stream(&mut self, name: &str) -> &mut Stream {
        self.schedule.random.stream(name)
    }

    pub(super) fn resolve<T>(&mut self, draw: impl FnOnce(&mut FaultResolver<'_>) -> T) -> T {
        let schedule = &mut *self.schedule;
        let aim = ScheduleAim {
            plan: self.plan,
            roles: &schedule.roles,
            victim: schedule.victim,
            bias: &schedule.bias,
        };
        draw(&mut FaultResolver::new(
            self.executor,
            &schedule.index,
            &aim,
            &mut schedule.random,
        ))
    }

    /// Starts a fault if it has an eligible target and the budget allows it. Returns `false` if it
    /// cannot start now.
    pub fn try_start(&mut self, fault: &FaultSpec) -> bool {
        let (at, name) = (self.now, &fault.name);
        if !self.executor.accepts_faults(at) {
            return false;
        }
        if self.defer_to_next_call(fault) {
            return true;
        }
        let Some(mut prepared) = self.resolve(|it| it.prepare(name, &fault.action)) else {
            return false;
        };
        if self.schedule.is_beyond_budget {
            prepared.cost.nodes.clear();
        }
        let purpose = match name.as_str() {
            ENVIRONMENT => FaultPurpose::Environment,
            BARE_STOP => FaultPurpose::BareStop,
            _ => FaultPurpose::Test,
        };
        if purpose.uses_budget(&fault.action) && !self.executor.budget_allows(&prepared.cost) {
            // Retry when the gap ends. Otherwise this fault would wait until another one ends.
            if let Some(gap_end) = self
                .executor
                .budget()
                .gap_end()
                .filter(|gap_end| *gap_end > at)
                && self.schedule.gap_retries < max_gap_retries(self.plan)
            {
                self.schedule.gap_retries += 1;
                self.set_timer(gap_end, ScheduleTimer::Retry);
            }
            return false;
        }
        let duration = fault
            .duration
            .map(|range| self.resolve(|it| it.draw_duration(name, &range)));
        if !self.schedule.random.admit_occurrence(name) {
            self.executor.skip_fault(name, &fault.action);
            return true;
        }
        let mut resolved = self.executor.resolve(fault, purpose, prepared, duration);
        self.note_role(&mut resolved.event);
        let first_target = resolved.targets.first().copied();
        self.executor.start_fault(resolved, self.schedule);
        self.open_followers(at, name, first_target);
        true
    }

    /// Like [`Self::try_start`], but a fault with one random target hits `node` if it can.
    pub fn try_start_on(&mut self, node: usize, fault: &FaultSpec) -> bool {
        let outer = self.schedule.victim.replace(node);
        let has_started = self.try_start(fault);
        self.schedule.victim = outer;
        has_started
    }

    pub(super) fn start_or_skip(&mut self, fault: &FaultSpec) {
        if !self.try_start(fault) {
            self.executor.skip_fault(&fault.name, &fault.action);
        }
    }

    /// Ends the fault with this ID, unless it has ended.
    pub fn end_fault(&mut self, id: u64) {
        self.executor.end_fault(id, self.schedule);
    }
}
