//! The fault injector (Jepsen's nemesis): an executor, and the policies or the log that direct it.

use chaosrun_faults::{FaultAction, FaultExecutor, InjectionLog, LogReader, RequestSource};
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_vmm::tape::{StreamState, Tape};
use chaosrun_vmm::world::OperationCommand;

use crate::policy_set::PolicySet;
use crate::released::TimelineSurvey;
use crate::schedule::Schedule;
use crate::trials::TrialPolicy;
use crate::{CallWatch, FaultPolicy, GuestOutput, PolicyEvent};

/// The faults that a run takes from a recording.
#[derive(Debug, Clone, Copy)]
pub struct RecordedFaults<'a> {
    /// The recording's log.
    pub log: &'a InjectionLog,
    /// When today's policies take over if the run goes on, in nanoseconds since power-on.
    pub until_ns: u64,
}

impl RecordedFaults<'_> {
    /// The same, but only up to `time_ns`.
    #[must_use]
    pub fn before(self, time_ns: u64) -> Self {
        Self {
            until_ns: self.until_ns.min(time_ns),
            ..self
        }
    }
}

#[derive(Clone)]
struct Replay<'p> {
    until_ns: u64,
    reader: LogReader<'p>,
    /// It only follows the nodes' roles until it takes over.
    schedule: Box<Schedule<'p>>,
    /// Whether a timer ends a window when the policies take over.
    has_timer: bool,
}

#[derive(Clone)]
enum Chooser<'p> {
    Policies(Box<PolicySet<'p>>),
    Log(Replay<'p>),
}

/// A state machine in virtual time that decides which fault hits which node, and when. The run's controller
/// reports what the guests did, advances it, and carries out the [`FaultAction`]s that it returns.
#[derive(Clone)]
pub struct FaultInjector<'p> {
    plan: &'p Plan,
    /// Any call that can send a command or schedule an event must go through [`Self::input`].
    pub executor: FaultExecutor<'p>,
    chooser: Chooser<'p>,
    /// The end of the last window, in nanoseconds since power-on.
    window_end_ns: u64,
}

fn policies_for(plan: &Plan) -> Vec<Box<dyn FaultPolicy>> {
    match plan.has(ModelRule::OpenPolicies) {
        true => crate::current_policies(),
        false => Vec::new(),
    }
}

impl<'p> FaultInjector<'p> {
    /// Creates the injector of a run whose policies draw from `tape`, unless its faults are `recorded`.
    #[must_use]
    pub fn new(plan: &'p Plan, tape: &Tape, recorded: Option<RecordedFaults<'p>>) -> Self {
        let Some(recorded) = recorded else {
            return Self::with_policies(plan, tape, policies_for(plan));
        };
        let replay = Replay {
            until_ns: recorded.until_ns,
            reader: LogReader::new(recorded.log, recorded.until_ns),
            schedule: Schedule::new(plan, tape).into(),
            has_timer: false,
        };
        Self::start(plan, tape, Chooser::Log(replay))
    }

    /// Like [`Self::new`], with these policies instead of the current ones.
    #[must_use]
    pub fn with_policies(plan: &'p Plan, tape: &Tape, policies: Vec<Box<dyn FaultPolicy>>) -> Self {
        let policies = PolicySet::new(Schedule::new(plan, tape), policies);
        Self::start(plan, tape, Chooser::Policies(policies.into()))
    }

    fn start(plan: &'p Plan, tape: &Tape, chooser: Chooser<'p>) -> Self {
        let mut injector = Self {
            plan,
            executor: FaultExecutor::new(plan, tape),
            chooser,
            window_end_ns: 0,
        };
        injector.input(FaultExecutor::start);
        injector
    }

    fn catch_up(&mut self) {
        if let Chooser::Log(replay) = &mut self.chooser {
            replay.reader.catch_up(&mut self.executor);
        }
    }

    /// Gives the executor a report. The log of a recording counts these, so a new one under a released
    /// machine model needs a rule.
    pub fn input<T>(
        &mut self,
        report: impl FnOnce(&mut FaultExecutor<'p>, &mut dyn RequestSource<'p>) -> T,
    ) -> T {
        self.catch_up();
        self.executor.count_input();
        match &mut self.chooser {
            Chooser::Policies(policies) => report(&mut self.executor, &mut **policies),
            Chooser::Log(replay) => report(&mut self.executor, &mut replay.reader),
        }
    }

    /// Reports that a window has ended at this time since power-on. Its events follow.
    pub fn end_window(&mut self, time_ns: u64) {
        self.catch_up();
        self.window_end_ns = time_ns;
        self.executor.set_log_time(time_ns);
    }

    /// Tells the policies what a node has done. `now` is `None` until all nodes are ready.
    pub fn observe(&mut self, now: Option<u64>, node: usize, output: GuestOutput<'_>) {
        if let GuestOutput::Call(call) = output {
            self.executor.on_observed_call(call);
        }
        let (event, executor) = (PolicyEvent::Guest { node, output }, &mut self.executor);
        match &mut self.chooser {
            Chooser::Policies(policies) => policies.broadcast(now, event, executor),
            Chooser::Log(replay) => replay.schedule.follow_replay(event, executor),
        }
    }

    /// Handles all events that are due at or before `now`, the end of the last window.
    pub fn advance(&mut self, now: u64) -> Vec<FaultAction> {
        if let Chooser::Log(replay) = &self.chooser
            && replay.until_ns <= self.window_end_ns
        {
            self.hand_over(now);
        }
        let actions = self.input(|executor, source| executor.advance(now, source));
        // An earlier timer would change the IDs of the recorded ones.
        if let Chooser::Log(replay) = &mut self.chooser
            && replay.reader.is_at_end()
            && !std::mem::replace(&mut replay.has_timer, true)
        {
            self.executor
                .set_timer(now.saturating_add(replay.until_ns - self.window_end_ns));
        }
        actions
    }

    /// Takes the commands that must be executed before the actions of [`Self::advance`]. Call this before
    /// each window.
    pub fn take_operations(&mut self) -> Vec<OperationCommand> {
        self.catch_up();
        self.executor.take_operations()
    }

    /// Stops following a recording, and lets today's policies choose the faults from `now` on. They know
    /// the roles, and which blocks of the plan have fired, but nothing else of the past.
    pub fn hand_over(&mut self, now: u64) {
        self.catch_up();
        let Chooser::Log(replay) = &self.chooser else {
            return;
        };
        let mut schedule = Schedule::new(self.plan, self.executor.driver.tape());
        schedule.roles = replay.schedule.roles.clone();
        schedule.recall(replay.reader.past());
        let mut policies = PolicySet::new(schedule, policies_for(self.plan));
        self.executor.cancel_requests(now);
        if now < self.executor.quiet_from_ns() {
            policies.broadcast(Some(now), PolicyEvent::Start, &mut self.executor);
            let cx = &mut policies.schedule.context(now, &mut self.executor);
            cx.reopen_followers(replay.reader.past());
        }
        self.chooser = Chooser::Policies(policies.into());
    }

    /// Draws all decisions from `tape` from `now` on, as a search's branch and a scenario's `fork` do.
    pub fn switch_tape(&mut self, now: u64, tape: &Tape) {
        self.input(|executor, _| executor.switch_tape(now, tape));
        if let Chooser::Policies(policies) = &mut self.chooser {
            policies.switch_tape(now, tape, &mut self.executor);
        }
    }

    /// The system calls that the run must report.
    pub fn watches(&self) -> CallWatch {
        match &self.chooser {
            _ if self.executor.watches_calls() => CallWatch::All,
            Chooser::Policies(policies) => policies.watches(&self.executor),
            Chooser::Log(_) => CallWatch::Nothing,
        }
    }

    /// The current trial. A replay has none.
    pub fn trial(&self) -> Option<&TrialPolicy> {
        match &self.chooser {
            Chooser::Policies(policies) => policies.trial(),
            Chooser::Log(_) => None,
        }
    }

    /// The positions of the random streams that have been used.
    pub fn stream_states(&self) -> impl Iterator<Item = &StreamState> {
        let policies = match &self.chooser {
            Chooser::Policies(policies) => Some(policies.schedule.random.states()),
            Chooser::Log(_) => None,
        };
        policies
            .into_iter()
            .flatten()
            .chain(self.executor.driver.stream_states())
    }

    /// What a search can learn from the policies at `now`. A replay has none.
    pub fn survey(&mut self, now: u64) -> Option<TimelineSurvey<'_, 'p>> {
        let Chooser::Policies(policies) = &mut self.chooser else {
            return None;
        };
        Some(
            policies
                .released
                .survey(policies.schedule.context(now, &mut self.executor)),
        )
    }
}
