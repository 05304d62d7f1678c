//! The phases of a workload: set-up, load until writes have resumed in the quiet period, final reads, a
//! write at each server that shared them, and the servers' checks.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use chaosrun_sdk::random::ChaosRng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::actions::ActionRunner;
use crate::availability::{AvailabilityWatch, OUTAGE_START};
use crate::bursts::{BurstCause, BurstPacer};
use crate::client::{ClientError, ClientResult, ConnectPurpose, ConnectTarget, DatabaseClient};
use crate::config::{GeneratorKind, WorkloadConfig};
use crate::final_reads;
use crate::generator::{OpGenerator, WorkerMemory};
use crate::mix::OperationMix;
use crate::operation::{Call, WorkloadOp};
use crate::recoveries::RecoveryCount;
use crate::server_check::{self, ServerCheck};
use crate::session::{ClientSession, STARTUP_ALLOWANCE};
use crate::shared_writes::{self, SharedWrites};
use crate::signals::{HostSignal, SignalSocket};
use crate::witness;

const RETRY_DELAY: Duration = Duration::from_millis(200);
const LONGEST_RETRY_DELAY: Duration = Duration::from_secs(2);
/// If no write has succeeded this long into the quiet period, the load slows down.
const SLOW_RECOVERY: Duration = Duration::from_secs(10);
const SETUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for the last writes to become visible before the final reads.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const MAX_LOGGED_ERRORS: usize = 100;
/// A connection that is not tied to a server moves on after this many refusals without a successful write.
const MAX_REFUSALS: u32 = 4;
/// It also moves after this many operations if some server has never answered.
const MAX_VISIT: u32 = 16;
/// The numbers of operations with which wide data can start, and the most time that they may take.
const AGES: [u64; 3] = [16, 16, 400];
const AGING_TIME: Duration = Duration::from_secs(10);

/// The progress of the workload, which the host's checkers follow.
pub struct WorkloadProgress {
    pub config: &'static WorkloadConfig,
    quiet_since: Cell<Option<Instant>>,
    writes_resumed: Cell<bool>,
    keys_read: Cell<Option<u64>>,
    check: RefCell<Option<ServerCheck>>,
    /// How often a final read found servers that disagreed.
    disagreements: Cell<u64>,
    /// The answers to final reads that missed an acknowledged write, and were allowed to.
    stale_reads: Cell<u64>,
    /// Whether the final reads may fail because the scenario describes them wrongly.
    is_doubtful: Cell<bool>,
    /// The servers at which nothing has succeeded.
    unreached: RefCell<BTreeSet<&'static str>>,
    shared_writes: RefCell<SharedWrites>,
    /// The servers that have yet to take their last write, each with its latest error.
    awaited: RefCell<BTreeMap<usize, Option<String>>>,
    /// What currently blocks each worker.
    problems: RefCell<BTreeMap<usize, String>>,
    reported: RefCell<Value>,
    logged: RefCell<BTreeSet<String>>,
    availability: Option<AvailabilityWatch>,
    recoveries: RefCell<RecoveryCount>,
}

impl WorkloadProgress {
    fn new(config: &'static WorkloadConfig) -> Self {
        Self {
            config,
            quiet_since: Cell::new(None),
            writes_resumed: Cell::new(false),
            keys_read: Cell::new(None),
            check: RefCell::default(),
            disagreements: Cell::new(0),
            stale_reads: Cell::new(0),
            is_doubtful: Cell::new(false),
            unreached: RefCell::new(config.servers.iter().map(|server| &*server.node).collect()),
            shared_writes: RefCell::default(),
            awaited: RefCell::default(),
            problems: RefCell::default(),
            reported: RefCell::default(),
            logged: RefCell::default(),
            recoveries: RefCell::default(),
            availability: config.checks_availability.then(AvailabilityWatch::new),
        }
    }

    fn resume_writes(&self) {
        self.writes_resumed.set(true);
        self.problems.take();
        self.report();
    }

    fn is_load_over(&self) -> bool {
        self.writes_resumed.get()
            && self
                .availability
                .as_ref()
                .is_none_or(AvailabilityWatch::is_fast_again)
    }

    /// Returns whether the next attempt at a server probes an outage, and if so reports it to the host.
    fn begin_probe(&self, target: &ConnectTarget) -> bool {
        let is_due = self
            .availability
            .as_ref()
            .is_some_and(AvailabilityWatch::is_in_outage);
        if is_due {
            let server = &target.server().node;
            send_event(
                "chaosrun.attempt",
                &json!({ "workload": self.config.name, "server": server }),
            );
        }
        is_due
    }

    fn on_write(&self, server: usize, latency: Duration, is_quiet: bool) {
        if self
            .availability
            .as_ref()
            .is_some_and(|watch| watch.on_write(server, latency, is_quiet))
        {
            self.report();
        }
    }

    /// Describes an error, and prints it unless one that differs only in numbers came before.
    pub fn log(&self, target: &ConnectTarget, error: &ClientError) -> String {
        let (node, message) = (target.answering_node(), error.message());
        let (line, mut logged) = (format!("{node}: {message}"), self.logged.borrow_mut());
        if logged.len() < MAX_LOGGED_ERRORS
            && logged.insert(message.replace(char::is_numeric, "") + node)
        {
            eprintln!("{line}");
        }
        line
    }

    pub fn set_check(&self, check: Option<ServerCheck>) {
        self.check.replace(check);
        self.report();
    }

    pub fn count_disagreement(&self) {
        self.disagreements.set(self.disagreements.get() + 1);
    }

    pub fn count_stale_read(&self) {
        self.stale_reads.set(self.stale_reads.get() + 1);
    }

    pub fn set_doubtful(&self, is_doubtful: bool) {
        self.is_doubtful.set(is_doubtful);
    }

    pub fn quiet_since(&self) -> Instant {
        self.quiet_since.get().unwrap_or_else(Instant::now)
    }

    /// Waits before another attempt in the quiet period. The delay grows, so that a long wait costs little.
    pub async fn await_retry(&self) {
        let delay = self.quiet_since().elapsed() / 16;
        sleep(delay.clamp(RETRY_DELAY, LONGEST_RETRY_DELAY)).await;
    }

    /// Records that something has succeeded at a server, or that it is a replica.
    pub fn mark_reached(&self, target: &ConnectTarget) {
        let is_new = self.unreached.borrow_mut().remove(&*target.server().node);
        if is_new {
            self.report();
        }
    }

    /// Records the error with which a server has refused its last write, or that it has taken it.
    pub fn set_refusal(&self, server: usize, error: Option<String>) {
        match error {
            Some(_) => self.awaited.borrow_mut().insert(server, error),
            None => self.awaited.borrow_mut().remove(&server),
        };
        self.report();
    }

    /// Learns from an operation of the load. Its result says whether it was a write, or is `None` if it
    /// shows nothing about the server.
    fn observe(&self, target: &ConnectTarget, result: &ClientResult<Option<bool>>) {
        let server = target.server_index % self.config.servers.len();
        match result {
            Ok(Some(is_write)) => self.on_success(server, *is_write),
            Ok(None) => {}
            Err(_) => {
                self.shared_writes.borrow_mut().on_error(server);
                self.availability
                    .iter()
                    .for_each(|watch| watch.on_error(server));
            }
        }
        if result
            .as_ref()
            .map_or_else(ClientError::is_from_replica, Option::is_some)
        {
            self.mark_reached(target);
        }
    }

    pub fn on_success(&self, server: usize, is_write: bool) {
        if is_write {
            self.shared_writes.borrow_mut().on_write(server);
        }
        if self.recoveries.borrow_mut().on_success(server, is_write) {
            self.report();
        }
    }

    fn on_burst(&self, cause: BurstCause) {
        let mut recoveries = self.recoveries.borrow_mut();
        match cause {
            BurstCause::Healed => {
                let sharing = self.shared_writes.borrow().servers();
                recoveries.on_healed(self.config.servers.len(), &sharing);
            }
            BurstCause::Fault | BurstCause::Failover => recoveries.stop_waiting(),
        }
    }

    /// Whether a recovery waits for a write or for a read at the server with which a worker stays.
    fn awaited_operation(&self, worker: usize) -> Option<bool> {
        let recoveries = self.recoveries.borrow();
        let mut kinds = [false, true].into_iter();
        kinds.find(|it| stays_with_server(self.config, worker) && recoveries.awaits(worker, *it))
    }

    pub fn set_problem(&self, worker: usize, problem: Option<String>) {
        match problem {
            Some(problem) => self.problems.borrow_mut().insert(worker, problem),
            None => self.problems.borrow_mut().remove(&worker),
        };
        self.report();
    }

    fn report(&self) {
        let mut status = json!({
            "workload": self.config.name,
            "writes_resumed": self.writes_resumed.get(),
            "keys_read": self.keys_read.get(),
            "check": *self.check.borrow(),
            "disagreements": self.disagreements.get(),
            "stale_reads": self.stale_reads.get(),
            "is_doubtful": self.is_doubtful.get(),
            "recoveries": self.recoveries.borrow().count,
            "unreached": *self.unreached.borrow(),
            "awaits_writes": !self.awaited.borrow().is_empty(),
            "refusal": self.awaited.borrow().values().flatten().next(),
            "problem": self.problems.borrow().values().next(),
        });
        if let Some(watch) = &self.availability {
            status["throughput"] = watch.status();
        }
        if self.reported.replace(status.clone()) != status {
            send_event("chaosrun.workload", &status);
        }
    }
}

pub async fn run<C: DatabaseClient>(
    config: &'static WorkloadConfig,
    signals: &SignalSocket,
) -> io::Result<()> {
    let progress = WorkloadProgress::new(config);
    let (target, set_up_time) = set_up::<C>(&progress).await;
    if C::STARTS_PROCESS {
        // All connections may start their processes at once, on one CPU.
        let processes = config.concurrency * config.servers.len();
        _ = STARTUP_ALLOWANCE.set((set_up_time * processes as u32).min(2 * SETUP_TIMEOUT));
    }
    let aged = age::<C>(target).await;
    setup_complete(&());
    // The mix is drawn after the start, so that seeds which share a boot seed still differ.
    while let HostSignal::Action(_) | HostSignal::Burst(_) | HostSignal::Surge(_) =
        signals.receive().await?
    {}
    let mix = OperationMix::draw(config, aged.as_ref().map_or(0, |aged| aged.last_value));
    println!("mix of {}: {}", config.name, mix.describe());
    let generator = RefCell::new(OpGenerator::new(
        config,
        mix,
        C::deletes(config.generator),
        aged.as_ref(),
    ));
    let pacer = BurstPacer::new(config);
    let workers =
        (0..config.concurrency).map(|worker| work::<C>(worker, &generator, &progress, &pacer));
    let witnesses = (0..config.servers.len())
        .map(|server| witness::run::<C>(server, &generator, &progress, &pacer));
    let (actions, served) = (ActionRunner::<C>::new(config), tokio::sync::Notify::new());
    let maintain = async {
        let on_burst = |cause| {
            generator.borrow_mut().retire_last_key();
            progress.on_burst(cause);
            pacer.begin(cause);
        };
        let on_quiet = || {
            progress.quiet_since.set(Some(Instant::now()));
            progress
                .availability
                .iter()
                .for_each(AvailabilityWatch::begin_quiet_period);
            pacer.end();
        };
        actions
            .serve(signals, on_burst, |is_on| pacer.set_surge(is_on), on_quiet)
            .await?;
        served.notify_one();
        actions.keep_restoring().await;
        Ok(())
    };
    let load_and_check = async {
        tokio::join!(join_all(workers), join_all(witnesses), served.notified());
        sleep(SETTLE_TIME).await;
        let reads = generator.borrow_mut().final_reads();
        final_reads::run::<C>(config, &reads, &progress).await;
        let sharing = progress.shared_writes.borrow().servers();
        progress
            .awaited
            .replace(sharing.iter().map(|server| (*server, None)).collect());
        progress.keys_read.set(Some(generator.borrow().keys));
        progress.report();
        shared_writes::require::<C>(config, &sharing, &generator, &progress).await;
        if config.checks_servers {
            server_check::run::<C>(config, &progress).await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        result = maintain => result,
        result = load_and_check => result,
    }
}

/// Writes data that the load never changes again. Returns its generator.
async fn age<C: DatabaseClient>(target: ConnectTarget) -> Option<OpGenerator> {
    use GeneratorKind::{Bank, Lock, Queue, UniqueIds};
    let config = target.config;
    if !config.wide_data || [Bank, Lock, Queue, UniqueIds].contains(&config.generator) {
        return None;
    }
    let count =
        AGES[ChaosRng::named(&format!("age/{}", config.name)).below(AGES.len() as u64) as usize];
    let mut generator = OpGenerator::new(
        config,
        OperationMix::for_aging(config),
        C::deletes(config.generator),
        None,
    );
    let mut session = ClientSession::<C>::new(ConnectTarget {
        purpose: ConnectPurpose::Load,
        ..target
    });
    let (mut memory, started) = (WorkerMemory::default(), Instant::now());
    session.connect().await.ok()?;
    for _ in (0..count).take_while(|_| started.elapsed() < AGING_TIME) {
        let op = generator.next(&mut memory, false);
        if session.perform(&op).await.is_err() && !session.is_connected() {
            break;
        }
    }
    Some(generator)
}

/// Tries the servers in turn until one has created the workload's tables. Returns it, and how long it took.
async fn set_up<C: DatabaseClient>(progress: &WorkloadProgress) -> (ConnectTarget, Duration) {
    let mut attempt = 0;
    loop {
        let target = ConnectTarget::new(progress.config, 0, attempt, ConnectPurpose::Setup);
        let started = Instant::now();
        let result = timeout(SETUP_TIMEOUT, async {
            C::connect(target).await?.set_up().await
        })
        .await;
        match result.unwrap_or_else(|_| Err(ClientError::unknown("the set-up timed out"))) {
            Ok(()) => return (target, started.elapsed()),
            Err(error) => _ = progress.log(&target, &error),
        }
        attempt += 1;
        sleep(RETRY_DELAY).await;
    }
}

/// One worker stays with each server, to see it when it is stale, restarted or promoted. The others move on
/// after an error, to keep up the load.
const fn stays_with_server(config: &WorkloadConfig, worker: usize) -> bool {
    worker < config.servers.len() && config.servers.len() <= config.concurrency
}

/// What a worker's next operation is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OpPurpose {
    /// A write that probes an outage.
    Probe,
    Surge,
    /// A write that a burst or a recovery waits for.
    Write,
    /// The same for a read.
    Read,
    /// An operation between two bursts.
    Rest,
    Mix,
}

impl OpPurpose {
    fn next(worker: usize, progress: &WorkloadProgress, pacer: &BurstPacer) -> Self {
        let owed = pacer.take_operation(worker);
        match owed.or(progress.awaited_operation(worker)) {
            _ if progress.quiet_since.get().is_some() => Self::Write,
            Some(false) => Self::Read,
            Some(true) => Self::Write,
            None if pacer.awaits_write(worker) => Self::Write,
            None if pacer.is_resting() => Self::Rest,
            None => Self::Mix,
        }
    }
}

/// Chooses a worker's next operation. A new connection starts with a read of the worker's last write.
fn next_op(
    generator: &mut OpGenerator,
    memory: &mut WorkerMemory,
    is_new: bool,
    server: usize,
    purpose: OpPurpose,
) -> WorkloadOp {
    match purpose {
        OpPurpose::Probe => return generator.next(memory, true),
        OpPurpose::Surge => return generator.next_in_surge(memory),
        OpPurpose::Read if let Some(read) = generator.read_after_fault(server, memory) => {
            return read;
        }
        _ => {}
    }
    // A server that fails all reads, or those of missing keys, must still be offered writes.
    let read_back = generator
        .read_back(memory)
        .filter(|_| is_new && !std::mem::take(&mut memory.skips_read_back));
    memory.skips_read_back = read_back.is_some();
    read_back.unwrap_or_else(|| match purpose {
        OpPurpose::Rest => generator.next_at_rest(server, memory),
        _ => generator.next(memory, purpose == OpPurpose::Write),
    })
}

/// A worker that `stays` with a server must notice an outage in time, if it has to probe those.
const fn longest_rest(config: &WorkloadConfig, stays: bool) -> Duration {
    match stays && config.checks_availability {
        true => OUTAGE_START,
        false => Duration::MAX,
    }
}

/// Connects if necessary, and performs one operation. Returns whether it was a write, or `None` if it shows
/// nothing about the server.
async fn attempt<C: DatabaseClient>(
    session: &mut ClientSession<C>,
    memory: &mut WorkerMemory,
    choose: impl FnOnce(&mut WorkerMemory, bool) -> WorkloadOp,
    on_write: impl FnOnce(&WorkloadOp),
) -> ClientResult<Option<bool>> {
    let is_new = session.connect().await?;
    let op = choose(memory, is_new);
    let result = session.perform(&op).await?;
    memory.skips_read_back = false;
    memory.on_success(&op, &result);
    if op.proves_write(&result) {
        on_write(&op);
    }
    // A server that is no queue at all may also say that it has nothing.
    let is_empty = matches!(op.call, Call::Dequeue) && result.is_null();
    Ok((!is_empty).then(|| op.proves_write(&result)))
}

async fn work<C: DatabaseClient>(
    worker: usize,
    generator: &RefCell<OpGenerator>,
    progress: &WorkloadProgress,
    pacer: &BurstPacer,
) {
    let config = progress.config;
    let target = ConnectTarget::new(config, worker, worker, ConnectPurpose::Load);
    let mut session = ClientSession::<C>::new(target);
    let stays = stays_with_server(config, worker);
    let (mut memory, mut refusals, mut visit) = (WorkerMemory::default(), 0, 0);
    while !progress.is_load_over() {
        let (is_quiet, started) = (progress.quiet_since.get().is_some(), Instant::now());
        let longest_rest = longest_rest(config, stays);
        let longest = if is_quiet { RETRY_DELAY } else { longest_rest };
        let purpose = match OpPurpose::next(worker, progress, pacer) {
            _ if stays && progress.begin_probe(&session.target) => OpPurpose::Probe,
            _ if pacer.surges(worker) && generator.borrow().may_surge() => OpPurpose::Surge,
            purpose => purpose,
        };
        let pause = sleep(generator.borrow_mut().pause().min(longest));
        let server = session.target.server_index % config.servers.len();
        let choose = |memory: &mut WorkerMemory, is_new| {
            next_op(&mut generator.borrow_mut(), memory, is_new, server, purpose)
        };
        let on_write = |op: &WorkloadOp| {
            generator.borrow_mut().on_acknowledged(op);
            pacer.on_write(started);
            progress.on_write(server, started.elapsed(), is_quiet);
        };
        let result = attempt(&mut session, &mut memory, choose, on_write).await;
        progress.observe(&session.target, &result);
        let has_succeeded = result.is_ok();
        match result.map(|is_write| is_write == Some(true)) {
            Ok(true) if is_quiet => progress.resume_writes(),
            Ok(true) => refusals = 0,
            Ok(false) => {}
            Err(error) => {
                let problem = progress.log(&session.target, &error);
                if is_quiet && !progress.writes_resumed.get() {
                    progress.set_problem(worker, Some(problem));
                    if progress.quiet_since().elapsed() > SLOW_RECOVERY {
                        progress.await_retry().await;
                    }
                }
                refusals += 1;
                if !session.is_connected() {
                    session.target.server_index += usize::from(!stays);
                    (refusals, visit) = (0, 0);
                    sleep(RETRY_DELAY / if stays { 1 } else { 2 }).await;
                }
            }
        }
        visit += 1;
        let has_unvisited =
            config.servers.len() > config.concurrency && !progress.unreached.borrow().is_empty();
        let should_move = refusals >= MAX_REFUSALS || visit >= MAX_VISIT && has_unvisited;
        if should_move && !stays && config.servers.len() > 1 && !memory.holds_lock() {
            session.move_on();
            (refusals, visit) = (0, 0);
        }
        if purpose == OpPurpose::Surge && has_succeeded {
            continue;
        }
        if pacer.is_active() && !pacer.surges(worker) {
            let mut rest = generator.borrow_mut().rest(config.concurrency);
            let awaited = progress.awaited_operation(worker);
            rest.resting = rest
                .resting
                .min(awaited.map_or(longest_rest, |_| RETRY_DELAY));
            pacer.rest(worker, started, rest).await;
        } else {
            pause.await;
        }
    }
}
