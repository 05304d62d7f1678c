//! The faults that the plan itself names: its triggers and `random` blocks. All policies draw, start and end
//! their faults through here, so that the plan's triggers see those too.
//!
//! These rules cover the cases that the plan leaves open:
//! - A one-time fault (`at`, `between`, `after`) that the budget forbids waits, and is retried
//!   whenever another fault ends. An occurrence of `every` or `random` is skipped instead, because
//!   another will follow.
//! - The same applies to all faults until the user's set-up command (named `first_*`) has finished.
//! - `budget gap=` is measured from the start of one fault to the start of the next.
//! - For the budget, a partition impairs the nodes outside its largest side.

mod admission;
mod aiming;
mod calls;
mod forks;
mod generator;
mod roles;
mod triggers;

use chaosrun_faults::{Cue, FaultExecutor, FaultRequest, FaultStreams, PlanIndex, RequestSource};
use chaosrun_language::plan::Plan;
use chaosrun_vmm::tape::Tape;

use crate::released::ScheduleBias;
use crate::{CallWatch, GuestOutput, PolicyContext, PolicyEvent, Timers, Traps};
use aiming::AimState;
use calls::CallWait;
use roles::RoleTable;
use triggers::TriggerStates;

pub use calls::BARE_STOP;
pub(crate) use calls::hold;
pub use chaosrun_faults::is_crash;

/// What a timer of the schedule is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScheduleTimer {
    /// Injects the faults of the trigger with this index.
    Trigger(usize),
    /// The same for a trigger that this node has fired.
    TriggerBy { trigger: usize, node: usize },
    /// One occurrence of a periodic trigger, counted from zero.
    Every { trigger: usize, occurrence: u64 },
    /// The `random` generator with this index draws a fault.
    Generator(usize),
    /// Arms the traps of a system call trigger that has fired this often.
    ArmTrigger { trigger: usize, fired: u64 },
    /// Infers the roles from traffic, and announces their holders.
    RoleTick,
    /// Retries the waiting faults, for example because the budget's gap has ended.
    Retry,
    /// The trigger that waits for a call in an aimed variation fires.
    EndAim,
}

/// The state of the plan's own faults.
#[derive(Debug, Clone)]
pub(crate) struct Schedule<'p> {
    pub plan: &'p Plan,
    pub index: PlanIndex<'p>,
    pub random: FaultStreams,
    pub timers: Timers<ScheduleTimer>,
    traps: Traps<CallWait>,
    pub triggers: TriggerStates,
    aim: AimState,
    /// Since when each generator has waited for its next fault.
    generator_waits: Vec<u64>,
    /// The retries that are scheduled for the end of the budget's current gap.
    gap_retries: u32,
    pub roles: RoleTable,
    /// The node that a fault with one random target must hit.
    pub victim: Option<usize>,
    /// Whether the node of the next fault does not count against the budget.
    pub is_beyond_budget: bool,
    pub bias: ScheduleBias,
}

impl<'p> Schedule<'p> {
    pub fn new(plan: &'p Plan, tape: &Tape) -> Self {
        let index = PlanIndex::for_seed(plan, tape.seed());
        Self {
            plan,
            roles: RoleTable::new(plan, &index),
            index,
            random: FaultStreams::new(tape),
            timers: Timers::default(),
            traps: Traps::default(),
            triggers: TriggerStates::default(),
            aim: AimState::new(plan, tape.seed()),
            generator_waits: vec![0; plan.faults.random.len()],
            gap_retries: 0,
            victim: None,
            is_beyond_budget: false,
            bias: ScheduleBias::default(),
        }
    }

    /// Learns from the requests of a recording which blocks have fired, and which faults have started.
    pub fn recall<'l>(&mut self, past: impl Iterator<Item = &'l FaultRequest>) {
        for request in past {
            match request {
                FaultRequest::CountFiring(block) => {
                    *self.triggers.recalled.entry(block.clone()).or_default() += 1
                }
                FaultRequest::StartFault(fault) => {
                    while !self.random.admit_occurrence(&fault.source) {}
                }
                _ => {}
            }
        }
    }

    /// Tracks the roles during a replay. Like a schedule whose nodes are not ready, it requests nothing.
    pub fn follow_replay(&mut self, event: PolicyEvent<'_>, executor: &mut FaultExecutor<'p>) {
        let cx = &mut self.context(0, executor);
        cx.is_ready = false;
        cx.follow_plan(event);
    }

    pub fn context<'a>(
        &'a mut self,
        now: u64,
        executor: &'a mut FaultExecutor<'p>,
    ) -> PolicyContext<'a, 'p> {
        PolicyContext {
            plan: self.plan,
            now,
            is_ready: true,
            executor,
            schedule: self,
        }
    }

    pub fn watches(&self, executor: &FaultExecutor<'_>) -> CallWatch {
        match self.roles.needs_calls && executor.now() < executor.quiet_from_ns() {
            true => CallWatch::Common,
            false => CallWatch::Nothing,
        }
    }
}

/// The schedule alone takes the cues that can arise within a request.
impl<'p> RequestSource<'p> for Schedule<'p> {
    fn on_cue(&mut self, cue: Cue<'_>, executor: &mut FaultExecutor<'p>) {
        let at = executor.now();
        let cx = &mut self.context(at, executor);
        match cue {
            Cue::Retry => cx.retry_waiting(),
            Cue::UnusedStop(call) => cx.log_bare_stop(call),
            Cue::Began(fault) => {
                cx.maybe_start_storm(at, fault);
                if fault.uses_budget() {
                    cx.schedule.gap_retries = 0;
                }
            }
            Cue::Ended(fault) => cx.fault_ended(fault),
            Cue::SpuriousTimer { source, node } => {
                let vcpus = cx.plan.nodes[node].vcpus;
                let vcpu = cx.stream(source).below(vcpus.into());
                cx.executor.interrupt_vcpu(node, vcpu as u32);
            }
            Cue::ProgramsStopped(node) => cx.schedule.roles.vacate(node),
            // Under a promise, the budget counts a node until it is ready.
            Cue::ProgramBack(at) if cx.schedule.index.has_promises() => cx.retry_at(at),
            // Otherwise the end of an active fault would start a waiting one.
            Cue::Quiet => cx.skip_waiting(),
            Cue::ProgramBack(_)
            | Cue::Start
            | Cue::Timer(_)
            | Cue::Stopped(_)
            | Cue::Trap { .. }
            | Cue::ActionEnded { .. }
            | Cue::Healed => {}
        }
    }
}

impl PolicyContext<'_, '_> {
    /// Handles an event for the plan's own faults.
    pub(crate) fn follow_plan(&mut self, event: PolicyEvent<'_>) {
        let now = self.now;
        match event {
            PolicyEvent::Start => {
                if !self.plan.faults.roles.is_empty() {
                    self.schedule_role_tick(now);
                }
                self.install_triggers(now);
                for (index, generator) in self.plan.faults.random.iter().enumerate() {
                    self.schedule_generator(generator.start_ns.max(now), index);
                }
            }
            PolicyEvent::Fork {
                new_faults: true, ..
            } => self.redraw_timers(now),
            PolicyEvent::Timer(id) => {
                if let Some(timer) = self.schedule.timers.take(id, self.executor)
                    && !self.defer_to_aim(timer)
                {
                    self.handle_timer(now, timer);
                }
            }
            PolicyEvent::Trap { id, trap, call } => self.fire_trap(id, trap, call),
            PolicyEvent::Guest { node, output } => {
                self.follow_roles(node, output);
                if self.is_ready
                    && matches!(output, GuestOutput::Console(_) | GuestOutput::Event(_))
                {
                    self.notify_triggers(now, node, output);
                }
            }
            PolicyEvent::Quiet => self.disarm_traps(|_| true),
            PolicyEvent::Fork { .. }
            | PolicyEvent::Stopped(_)
            | PolicyEvent::ActionEnded { .. } => {}
        }
    }

    fn set_timer(&mut self, at: u64, timer: ScheduleTimer) {
        self.schedule.timers.set(at, timer, self.executor);
    }

    pub(crate) fn handle_timer(&mut self, at: u64, timer: ScheduleTimer) {
        match timer {
            ScheduleTimer::Trigger(trigger) => self.fire_trigger(trigger, None),
            ScheduleTimer::TriggerBy { trigger, node } => self.fire_trigger(trigger, Some(node)),
            ScheduleTimer::Every {
                trigger,
                occurrence,
            } => self.fire_periodic(at, trigger, occurrence),
            ScheduleTimer::Generator(generator) => self.generate(at, generator),
            ScheduleTimer::ArmTrigger { trigger, fired } => self.arm_call_trigger(trigger, fired),
            ScheduleTimer::RoleTick => self.on_role_tick(at),
            ScheduleTimer::Retry => self.retry_waiting(),
            ScheduleTimer::EndAim => self.end_aim(),
        }
    }
}
