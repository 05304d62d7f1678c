//! The executor's state, its scheduled events, and the quiet period.

pub(crate) mod accounting;
pub(crate) mod acknowledgements;
pub(crate) mod budget;
pub(crate) mod catch_up;
pub(crate) mod containers;
pub(crate) mod discovery;
pub(crate) mod disk_full;
pub(crate) mod effect;
pub(crate) mod heal;
pub(crate) mod health;
pub(crate) mod init_requests;
pub(crate) mod lifecycle;
pub(crate) mod membership;
pub(crate) mod processes;
pub(crate) mod repair;
pub(crate) mod traps;
pub(crate) mod validate;
pub(crate) mod workloads;
pub(crate) mod write_back;

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_outcome::outcome::event::InjectedFault;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::world::OperationCommand;

use crate::control::NodeControl;
use crate::control::nodes::NodeFaultStates;
use crate::control::queue::ScheduledEvent;
use crate::driver::TestDriver;
use crate::executor::acknowledgements::Acknowledgements;
use crate::executor::budget::BudgetUsage;
use crate::executor::effect::UndoStep;
use crate::executor::health::{FaultImpact, HealthHistory};
use crate::executor::traps::CallTraps;
use crate::executor::workloads::WARM_UP_NS;
use crate::log::LogWriter;
use crate::{
    Cue, FaultAction, FaultPurpose, FaultRequest, InjectionLog, PlanIndex, RequestSource, TimerId,
};

/// A fault that has started and not yet ended.
#[derive(Debug, Clone)]
pub struct ActiveFault {
    /// The name of the fault, or of what has drawn it.
    pub source: String,
    /// How it was logged.
    pub event: InjectedFault,
    pub(crate) purpose: FaultPurpose,
    pub(crate) undo: Vec<UndoStep>,
    /// Whether its start and end call for a burst of load.
    pub(crate) has_burst: bool,
    /// Whether workloads write at full speed while it lasts.
    pub(crate) has_surge: bool,
    pub(crate) impact: FaultImpact,
}

/// Applies, budgets, logs and undoes the faults that a [`RequestSource`] requests.
///
/// It draws nothing for them, so the same requests and reports always give the same commands.
#[derive(Debug, Clone)]
pub struct FaultExecutor<'p> {
    pub(crate) plan: &'p Plan,
    pub(crate) index: PlanIndex<'p>,
    /// The nodes, and the commands that are on their way to them.
    pub control: NodeControl<'p>,
    /// Faults wait for some of its commands, and kill others.
    pub driver: TestDriver<'p>,
    /// The writes that clients have seen succeed.
    pub acknowledgements: Acknowledgements,
    pub(crate) log: LogWriter,
    pub(crate) active: BTreeMap<u64, ActiveFault>,
    /// The IDs of whatever was injected without being a fault.
    pub(crate) non_faults: BTreeSet<u64>,
    pub(crate) budget: BudgetUsage,
    pub(crate) calls: CallTraps,
    pub(crate) health: HealthHistory,
    /// The nodes whose Compose services are not running.
    pub(crate) stopped_services: BTreeSet<usize>,
    /// When the last fault other than an action ended.
    pub(crate) last_disturbance: Option<u64>,
    /// The end of the time without faults that a guest has asked for.
    pub(crate) stopped_until: u64,
    pub(crate) has_bursts: bool,
    polls_writes: bool,
    /// Whether it is handling a scheduled event, and how many cues are in progress.
    pub(crate) is_advancing: bool,
    pub(crate) cue_depth: u32,
}

impl<'p> FaultExecutor<'p> {
    /// Creates the executor of a run. Call [`Self::start`] next.
    #[must_use]
    pub fn new(plan: &'p Plan, tape: &Tape) -> Self {
        let index = PlanIndex::new(plan);
        let mut executor = Self {
            plan,
            control: NodeControl::new(plan, index.clone()),
            driver: TestDriver::new(index.clone(), tape),
            index,
            acknowledgements: Acknowledgements::default(),
            log: LogWriter::new(),
            active: BTreeMap::new(),
            non_faults: BTreeSet::new(),
            budget: BudgetUsage::new(plan.faults.budget.clone()),
            calls: CallTraps::default(),
            health: HealthHistory::default(),
            stopped_services: BTreeSet::new(),
            last_disturbance: None,
            stopped_until: 0,
            has_bursts: false,
            polls_writes: false,
            is_advancing: false,
            cue_depth: 0,
        };
        executor.follow_hints(tape);
        executor
    }

    /// Schedules the tests, the quiet period, and whatever `policy` wants.
    pub fn start(&mut self, policy: &mut dyn RequestSource<'p>) {
        self.driver.schedule(&mut self.control);
        self.control
            .queue
            .add(self.control.quiet_from_ns, ScheduledEvent::Quiet);
        self.cue(Cue::Start, policy);
        self.schedule_burst(WARM_UP_NS);
    }

    /// Continues with another tape from `now` on.
    pub fn switch_tape(&mut self, now: u64, tape: &Tape) {
        let old = self.driver.tape();
        let leaves_boot_seed = old.has_boot_seed()
            && tape.seed_of(StreamTopic::Inputs) != old.seed_of(StreamTopic::Inputs);
        if leaves_boot_seed && tape.model().has(ModelRule::KernelReseeding) {
            (0..self.plan.nodes.len()).for_each(|node| self.control.reseed_kernel(node));
        }
        let had_bursts = self.has_bursts;
        self.driver.switch_tape(tape);
        self.follow_hints(tape);
        if !had_bursts {
            self.schedule_burst(now + WARM_UP_NS);
        }
    }

    fn follow_hints(&mut self, tape: &Tape) {
        self.has_bursts =
            self.index.has_workloads() && (self.plan.faults.dense || tape.hints.bursts);
        self.control.is_short = tape.hints.quiet_after_ns.is_some();
    }

    /// Counts a report from outside as a step of the log.
    pub const fn count_input(&mut self) {
        self.log.step();
    }

    /// Sets the log's time, in nanoseconds since power-on, at the end of a window.
    pub fn set_log_time(&mut self, time_ns: u64) {
        self.log.set_time(time_ns);
    }

    /// The requests so far, or `None` if they are not kept.
    pub const fn kept_log(&mut self) -> &mut Option<InjectionLog> {
        &mut self.log.kept
    }

    pub(crate) fn cue(&mut self, cue: Cue<'_>, policy: &mut dyn RequestSource<'p>) {
        self.log.step();
        self.cue_depth += 1;
        policy.on_cue(cue, self);
        self.cue_depth -= 1;
        self.log.step();
    }

    /// The time of the event that is being handled, or else of the last one.
    pub const fn now(&self) -> u64 {
        self.control.now
    }

    /// The state that faults have put the nodes in.
    pub const fn nodes(&self) -> &NodeFaultStates {
        &self.control.nodes
    }

    /// The time of the next scheduled event.
    pub fn next_deadline(&self) -> Option<u64> {
        self.control.queue.next_deadline()
    }

    /// The start of the quiet period.
    pub const fn quiet_from_ns(&self) -> u64 {
        self.control.quiet_from_ns
    }

    /// The longest duration of the run. A quiet period that has moved keeps its length.
    pub fn duration_ns(&self) -> u64 {
        let quiet_ns = (self.plan.run.duration_ns).saturating_sub(self.plan.faults.quiet_from_ns);
        self.driver.with_time_for_checks(
            self.control.quiet_from_ns.saturating_add(quiet_ns),
            &self.control,
        )
    }

    /// Whether the services may still be backing off from a long outage.
    pub const fn awaits_backoff(&self, now: u64) -> bool {
        now < self.driver.patience.backoff_ns
    }

    /// Whether the run may end as soon as everything is decided.
    pub const fn is_short(&self) -> bool {
        self.control.is_short
    }

    /// Whether workloads send their load in bursts.
    pub const fn has_bursts(&self) -> bool {
        self.has_bursts
    }

    /// Requests a [`Cue::Timer`] at a time that has not passed.
    pub fn set_timer(&mut self, at_ns: u64) -> TimerId {
        self.log.push(|| FaultRequest::SetTimer { at_ns });
        self.control.queue.add_timer(at_ns)
    }

    /// Cancels a timer, unless it has been due.
    pub fn cancel_timer(&mut self, id: TimerId) {
        self.log.push(|| FaultRequest::CancelTimer(id));
        self.control.queue.remove_timer(id);
    }

    /// Cancels all traps, and all timers after `now`, for another source of faults.
    pub fn cancel_requests(&mut self, now: u64) {
        for id in self.control.queue.timers_after(now) {
            self.cancel_timer(id);
        }
        for id in Vec::from_iter(self.calls.armed.keys().copied()) {
            self.disarm_trap(id);
        }
        self.poll_writes(false);
    }

    /// Sets whether the run reports unflushed writes, which shortens its windows.
    pub fn poll_writes(&mut self, is_on: bool) {
        if std::mem::replace(&mut self.polls_writes, is_on) != is_on {
            self.log.push(|| FaultRequest::PollWrites(is_on));
        }
    }

    /// Whether the run must report unflushed writes.
    pub const fn polls_writes(&self) -> bool {
        self.polls_writes
    }

    /// Moves the start of the quiet period, which must not have begun.
    pub fn move_quiet_period(&mut self, start_ns: u64) {
        self.log.push(|| FaultRequest::MoveQuietPeriod { start_ns });
        self.control.move_quiet_period(start_ns);
    }

    /// Counts that a block of the plan has fired.
    pub fn count_firing(&mut self, block: &str) {
        self.log
            .push(|| FaultRequest::CountFiring(block.to_owned()));
        self.control.ledger.count_firing(block);
    }

    /// Counts a fault at a call site.
    pub fn count_site(&mut self, site: u32) {
        self.log.push(|| FaultRequest::CountSite(site));
        self.control.ledger.count_site(site);
    }

    /// Makes the run inconclusive, because it has not tested what it should.
    pub fn report_gap(&mut self, why: String) {
        self.log.push(|| FaultRequest::ReportGap(why.clone()));
        self.control.unhealed.push(why);
    }

    /// Handles all events that are due at or before `now`, and returns the resulting actions.
    pub fn advance(&mut self, now: u64, policy: &mut dyn RequestSource<'p>) -> Vec<FaultAction> {
        self.is_advancing = true;
        while let Some((id, event)) = self.control.queue.pop_due(now) {
            // A fault that started in the past would be logged after its own consequences.
            assert!(
                self.control.now <= id.at_ns(),
                "event scheduled at {} ns, but the executor is already at {} ns",
                id.at_ns(),
                self.control.now
            );
            self.control.now = id.at_ns();
            self.handle(id, event, policy);
            if self.plan.faults.deployment.downtime_ns > 0 {
                let is_out =
                    |node| self.budget.is_impaired(node) || self.control.nodes.is_down(node);
                let is_any_out = (0..self.plan.nodes.len()).any(is_out);
                self.driver.patience.follow_outage(id.at_ns(), is_any_out);
            }
        }
        self.is_advancing = false;
        self.log.step();
        std::mem::take(&mut self.control.actions)
    }

    /// Takes the commands that must be executed before the actions of [`Self::advance`].
    pub fn take_operations(&mut self) -> Vec<OperationCommand> {
        std::mem::take(&mut self.control.operations)
    }

    /// Reports that a node stopped by itself, which makes it ineligible for most faults.
    pub fn on_node_exit(&mut self, node: usize, policy: &mut dyn RequestSource<'p>) {
        self.control.nodes.mark_exited(node);
        self.on_node_down(node, policy);
    }

    /// Reports that a node that stopped by itself is about to reboot at `now`. Returns `false` if a
    /// fault has meanwhile restarted or killed it.
    pub fn on_node_reboot(&mut self, now: u64, node: usize) -> bool {
        let starts = self.control.nodes.mark_rebooted(node);
        if starts {
            // A fault may be waiting for an eligible target.
            self.control.queue.add(now, ScheduledEvent::Retry);
        }
        starts
    }

    fn handle(&mut self, id: TimerId, event: ScheduledEvent, policy: &mut dyn RequestSource<'p>) {
        let at = id.at_ns();
        match event {
            ScheduledEvent::Timer => self.cue(Cue::Timer(id), policy),
            ScheduledEvent::Driver(event) => self.driver.handle(at, event, &mut self.control),
            ScheduledEvent::StartSuite => self.start_suite(policy),
            ScheduledEvent::Quiet => self.begin_quiet_period(at, policy),
            ScheduledEvent::Trapped(node) => self.handle_trap(node, policy),
            ScheduledEvent::RebootTick(node) => self.on_reboot_tick(at, node, policy),
            _ if at >= self.control.quiet_from_ns => {}
            ScheduledEvent::CountWrites { id, total } => self.count_writes(at, id, total, policy),
            ScheduledEvent::Burst => self.signal_burst(),
            ScheduledEvent::EndFault(id) => self.undo_fault(id, policy),
            ScheduledEvent::RestartNode { node, boot } => {
                if self.control.nodes.is_down_since(node, boot) {
                    self.start_node(node, policy);
                    self.cue(Cue::Retry, policy);
                }
            }
            ScheduledEvent::CutPower { node, request } => self.cut_power(at, node, request, policy),
            ScheduledEvent::RestartProcess { id, node } => {
                self.on_process_restarted(at, id, node, policy)
            }
            ScheduledEvent::SpuriousTimer {
                id,
                node,
                period_ns,
            } => self.inject_spurious_timer(at, id, node, period_ns, policy),
            ScheduledEvent::HealAll => self.heal_all(policy),
            ScheduledEvent::Retry => self.cue(Cue::Retry, policy),
        }
    }

    /// Powers on the nodes of the `load` and `check` commands.
    fn start_suite(&mut self, policy: &mut dyn RequestSource<'p>) {
        self.driver.on_suite_start();
        for node in 0..self.plan.nodes.len() {
            match self.plan.nodes[node].runs_suite {
                true => self.start_node(node, policy),
                false => self.driver.watch_ports(node, &mut self.control),
            }
        }
    }

    /// Heals all faults and restarts all killed nodes. No fault starts afterwards.
    fn begin_quiet_period(&mut self, at: u64, policy: &mut dyn RequestSource<'p>) {
        self.cue(Cue::Quiet, policy);
        self.heal_all(policy);
        for node in 0..self.plan.nodes.len() {
            self.health.transitions += u64::from(self.control.nodes.awaits_join(node));
            self.control.join(node);
        }
        self.cue(Cue::Healed, policy);
        let armed = std::mem::take(&mut self.calls.armed).into_keys();
        self.control
            .operations
            .extend(armed.map(|id| OperationCommand::Disarm { id }));
        self.assert_healed();
        self.control.actions.push(FaultAction::Quiet);
        (0..self.plan.nodes.len()).for_each(|node| self.inspect_healed_node(at, node));
        self.driver.on_quiet_period(at, &mut self.control);
    }

    fn heal_all(&mut self, policy: &mut dyn RequestSource<'p>) {
        for id in self.active.keys().copied().collect::<Vec<u64>>() {
            self.undo_fault(id, policy);
        }
        for node in self.control.nodes.down() {
            self.start_node(node, policy);
        }
    }

    /// Panics if any fault is still in effect. Liveness is checked from here on, so a leftover
    /// fault could be blamed on the system under test or excuse its failure.
    fn assert_healed(&self) {
        let active = &self.active;
        assert!(
            active.is_empty(),
            "faults active in the quiet period: {active:?}"
        );
        let disturbed = self.control.nodes.first_unhealed();
        assert!(
            disturbed.is_none(),
            "node not healed in the quiet period: {disturbed:?}"
        );
    }
}
