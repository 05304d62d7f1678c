//! The state machine that follows a node's system calls, fires traps, and holds or fails trapped calls.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use chaosrun_model::ModelRule;
use chaosrun_protocol::store::VOLATILE_DIRECTORIES;
use chaosrun_x86::UserContext;
use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::describe::DescribedCall;
use super::diversion::{
    CallOrigin, Diversions, ErrorOptions, PartialWrite, Replacement, StoppedCaller, load_call,
};
use super::edges::EdgeTracer;
use super::stores::StoreTracer;
use super::table::{changes_process, kinds, untraced_interface};
use super::tasks::TaskTable;
use super::transfer::RawCall;
use super::{
    CallEvent, CallFate, CallKind, CallPhase, CallTrap, RAX, RSP, TRAP_STOP_NS, ThreadIdentity,
    ThreadView, TracedCall,
};
use crate::model::MachineModel;
use crate::time::VirtTime;
use crate::validate::{Validity, require};

/// The limit on calls in progress. Threads that are killed never finish theirs.
const PENDING_MAX: usize = 8192;
/// The limit on programs that are noted for untraced I/O.
const UNTRACED_MAX: usize = 8;
/// Later flushes are not attributed to the last sync, because they probably come from the kernel itself.
const FLUSHES_MAX: u8 = 4;
/// A stop ends by itself after this, for callers such as the debugger that ignore traps.
const STOP_MAX_NS: u64 = 10 * TRAP_STOP_NS;
/// The limit on the directories in which changes are noted.
const CHANGED_DIRECTORIES_MAX: usize = 32;
/// Programs sync a few lock and ID files as they start. More syncs than this in one boot are of data.
const START_UP_SYNCS: u8 = 4;
const EINPROGRESS: i64 = 115;
const O_DIRECT: u64 = 0x4000;

/// The page table and stack pointer of a thread, which are equal when it enters and leaves a call.
pub(super) type CallKey = (u64, u64);

/// A call in progress.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct PendingCall {
    /// The address that it returns to.
    rip: u64,
    number: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct TrapStop {
    until: VirtTime,
    /// A flush has none.
    caller: Option<StoppedCaller>,
    /// Whether the thread is at an edge or a store.
    is_in_user_mode: bool,
    options: Option<ErrorOptions>,
}

/// A call that may flush a disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct FlushingCall {
    call: TracedCall,
    opened_as: Option<Arc<str>>,
    /// The number of flushes since it began.
    flushes: u8,
}

/// The tracer of one node. Times are machine time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SyscallTracer {
    pub traps: BTreeMap<u64, CallTrap>,
    /// Whether calls are reported even if no trap fires.
    pub observes: bool,
    /// Whether that includes the calls that are [optional](CallKind::is_optional).
    #[serde(skip)]
    pub observes_optional: bool,
    pub events: Vec<CallEvent>,
    /// The programs that have submitted I/O which cannot be traced, each with its interface.
    pub untraced_io: BTreeSet<String>,
    /// One file that programs have changed in each directory, apart from the volatile ones and those below.
    pub changed_files: BTreeSet<String>,
    /// Whether programs have synced a file on a disk.
    pub has_synced_disk: bool,
    /// A file in memory that they have synced like data.
    pub synced_in_memory: Option<String>,
    /// The syncs of files in memory during this boot.
    syncs_in_memory: u8,
    pub edges: EdgeTracer,
    pub stores: StoreTracer,
    tasks: TaskTable,
    pending: BTreeMap<CallKey, PendingCall>,
    diversions: Diversions,
    /// The call to load into the vCPU that has just entered the kernel.
    #[serde(skip)]
    replacing_call: Option<RawCall>,
    last_sync: Option<FlushingCall>,
    stop: Option<TrapStop>,
}

pub(super) fn key_of(user: &UserContext<'_>) -> CallKey {
    (user.cr3 >> 12, user.regs[RSP])
}

fn caller(vcpu: u32, user: &UserContext<'_>, has_returned: bool) -> Option<StoppedCaller> {
    Some(StoppedCaller {
        vcpu,
        key: key_of(user),
        rip: user.rip,
        has_returned,
    })
}

impl SyscallTracer {
    pub fn set_model(&mut self, model: MachineModel) {
        self.tasks.model = model;
    }

    pub fn thread_count(&self) -> u64 {
        self.tasks.thread_count()
    }

    /// Forgets everything about the current boot.
    pub fn power_off(&mut self) {
        self.edges.power_off();
        *self = Self {
            edges: std::mem::take(&mut self.edges),
            traps: std::mem::take(&mut self.traps),
            untraced_io: std::mem::take(&mut self.untraced_io),
            changed_files: std::mem::take(&mut self.changed_files),
            has_synced_disk: self.has_synced_disk,
            synced_in_memory: self.synced_in_memory.take(),
            tasks: self.tasks.after_power_off(),
            ..Self::default()
        };
    }

    /// Identifies a thread, and describes the call that it is about to make if `with_call`.
    pub fn identify(&mut self, user: &UserContext<'_>, with_call: bool) -> Option<ThreadIdentity> {
        let thread = ThreadView(user);
        let mut identity = self.tasks.identify(thread)?;
        if with_call
            && let Some(number) = Sysno::new(user.regs[RAX] as u32 as usize)
            && let Some(described) = self.tasks.describe(number, thread)
        {
            identity.details.inode = described.state.inode;
            if described.call.kind == CallKind::Rename {
                identity.details.source = self.tasks.source_path(number, thread);
            }
            if number == Sysno::madvise
                && let Some((_, details)) = self.tasks.describe_store(thread, thread.argument(0))
            {
                identity.details = details;
            }
            identity.call = Some(described.call);
        }
        Some(identity)
    }

    /// Identifies a thread that is about to store to a mapped file, with the store as its call.
    pub fn identify_store(
        &mut self,
        user: &UserContext<'_>,
        address: u64,
    ) -> Option<ThreadIdentity> {
        let (call, details) = self.tasks.describe_store(ThreadView(user), address)?;
        Some(ThreadIdentity {
            call: Some(call),
            details,
            ..self.tasks.identify(ThreadView(user))?
        })
    }

    /// Whether a thread is in a sync whose first write must fail.
    pub fn fails_writes(&self) -> bool {
        self.diversions.fails_writes()
    }

    /// Handles a SYSCALL instruction. Returns whether the machine must stop.
    pub fn on_entry(
        &mut self,
        vcpu: u32,
        user: &UserContext<'_>,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        let thread = ThreadView(user);
        let key = key_of(user);
        let Some(number) = Sysno::new(user.regs[RAX] as u32 as usize) else {
            return false;
        };
        let origin = self.diversions.on_entry(user, number);
        if origin == CallOrigin::Tracer {
            return false;
        }
        self.tasks.on_entry(number, thread);
        // The fault must not reach into the next attempt of a store's driver.
        if number == Sysno::execve && self.tasks.program(thread).is_none() {
            self.diversions.end_lasting_error();
        }
        // The ranges of stores change only while the vCPU is stopped.
        let must_stop = self.stores.on_call();
        if let Some(interface) = untraced_interface(number)
            && self.untraced_io.len() < UNTRACED_MAX
            && let Some(program) = self.tasks.program(thread)
        {
            self.untraced_io.insert(format!("{program} ({interface})"));
        }
        let model = self.tasks.model;
        let kind = kinds(number, thread, model).into_iter().flatten().next();
        if kind.is_none() && !changes_process(number, thread, model) {
            self.pending.remove(&key);
            return must_stop;
        }
        if origin == CallOrigin::Program
            && let Some(path) = kind.and_then(|kind| self.tasks.absent_path(number, kind, thread))
        {
            self.pending.remove(&key);
            self.replacing_call = Some(self.diversions.page_in(user, path));
            return true;
        }
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_first();
        }
        self.pending.insert(
            key,
            PendingCall {
                rip: user.rip,
                number: number as u32,
            },
        );
        let Some(kind) = kind else {
            return must_stop;
        };
        if self.tasks.is_flushing(number, kind, thread) {
            self.last_sync = self.tasks.describe(number, thread).map(|it| FlushingCall {
                call: it.call,
                opened_as: it.opened_as,
                flushes: 0,
            });
        }
        if origin == CallOrigin::Restart {
            return must_stop;
        }
        self.check_call(vcpu, user, number, CallPhase::Before, &now)
            || self.replace_call(user, number, kind, &now)
            || must_stop
    }

    /// Replaces a call that meets a lasting error, or in the middle of which a trap waits. Returns whether it
    /// has done so.
    fn replace_call(
        &mut self,
        user: &UserContext<'_>,
        number: Sysno,
        kind: CallKind,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        let may_split = kind == CallKind::Write
            && self.tasks.model.has(ModelRule::AllFileChanges)
            && self.wants(CallKind::PartialWrite, CallPhase::Before);
        if !may_split && !self.diversions.has_lasting_error() {
            return false;
        }
        let Some(described) = self.tasks.describe(number, ThreadView(user)) else {
            return false;
        };
        let mut replacement = self.diversions.apply_lasting_error(&described, now());
        // A kill does not interrupt direct I/O.
        if replacement.is_none() && may_split && described.state.flags & O_DIRECT == 0 {
            replacement = self.split_write(described, now());
        }
        self.replacing_call = replacement.and_then(|by| {
            self.diversions
                .replace(key_of(user), user.rip, user.regs, by)
        });
        self.replacing_call.is_some()
    }

    /// Returns the first half of a write if a trap is due after that. Otherwise it only reports the chance.
    fn split_write(&mut self, mut write: DescribedCall, now: VirtTime) -> Option<Replacement> {
        let cut = write
            .transfer
            .as_ref()
            .and_then(|it| Some(it.cut(it.middle()?)))?;
        write.call.kind = CallKind::PartialWrite;
        write.call.site = super::partial_write_site(write.call.site);
        let opened_as = write.opened_as.as_deref();
        let is_due = |trap: &CallTrap| {
            trap.skip == 0 && trap.matches(&write.call, opened_as, CallPhase::Before)
        };
        if !self.traps.values().any(is_due) {
            self.report(write, CallPhase::Before, now, self.observes_all(), None);
            return None;
        }
        let mut replacement = Replacement::of(cut.calls);
        replacement.partial_write = Some(PartialWrite {
            call: write.call.clone(),
            opened_as: opened_as.map(str::to_owned),
            began: now,
        });
        Some(replacement)
    }

    /// Whether the vCPU that has just run must get [another call](Self::load_replacement).
    pub const fn has_replacement(&self) -> bool {
        self.replacing_call.is_some()
    }

    pub fn load_replacement(&mut self, regs: &mut [u64; 16]) {
        if let Some(call) = self.replacing_call.take() {
            load_call(regs, call);
        }
    }

    /// Handles a return to user mode, from a call or otherwise. Returns whether the machine must stop.
    pub fn on_return(
        &mut self,
        vcpu: u32,
        user: &mut UserContext<'_>,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        let key = key_of(user);
        if self.edges.on_return(key, user.rip, &now) {
            return true;
        }
        if self.diversions.wake(user, &now)
            || self.diversions.finish_paging(user)
            || self.diversions.continue_replacement(user)
        {
            return false;
        }
        let replacement = self.diversions.finish_replacement(user);
        if let Some(partial) = replacement.and_then(|it| it.partial_write) {
            self.pending.remove(&key);
            let mut write = DescribedCall::from(partial.call);
            write.opened_as = partial.opened_as.map(Arc::from);
            write.traits.elapsed_ns = now().0.saturating_sub(partial.began.0);
            self.report(
                write,
                CallPhase::Before,
                now(),
                false,
                caller(vcpu, user, true),
            );
            return self.stop.is_some();
        }
        let thread = ThreadView(user);
        if self.tasks.adopt(thread).is_some() {
            return false;
        }
        // Another address means that the kernel restarts the call.
        let call = self
            .pending
            .remove(&key)
            .filter(|call| call.rip == user.rip);
        let Some(number) = call.and_then(|call| Sysno::new(call.number as usize)) else {
            return false;
        };
        if changes_process(number, thread, self.tasks.model) {
            self.tasks.on_return(number, thread);
        }
        let result = user.regs[RAX].cast_signed();
        if result >= 0 && self.tasks.model.has(ModelRule::AllFileChanges) {
            self.note_change(number, thread);
            self.note_sync(number, thread);
            if let Sysno::mmap | Sysno::mremap = number {
                // The ranges of stores change only while the vCPU is stopped.
                return true;
            }
        }
        (result >= 0 || result == -EINPROGRESS)
            && self.check_call(vcpu, user, number, CallPhase::After, now)
    }

    fn note_change(&mut self, number: Sysno, thread: ThreadView<'_>) {
        let [Some(kind), None] = kinds(number, thread, self.tasks.model) else {
            return;
        };
        let Some(path) = self.tasks.changed_path(number, kind, thread) else {
            return;
        };
        let is_covered_by = |noted: &String| match Path::new(noted).parent() {
            Some(directory) if directory != Path::new("/") => {
                Path::new(&path).starts_with(directory)
            }
            _ => *noted == path,
        };
        if self.changed_files.len() < CHANGED_DIRECTORIES_MAX
            && !VOLATILE_DIRECTORIES
                .iter()
                .any(|it| Path::new(&path).starts_with(it))
            && !self.changed_files.iter().any(is_covered_by)
        {
            self.changed_files.insert(path);
        }
    }

    fn note_sync(&mut self, number: Sysno, thread: ThreadView<'_>) {
        if let Sysno::fsync | Sysno::fdatasync = number
            && self.synced_in_memory.is_none()
            && let Some((path, file)) = self.tasks.file_of_descriptor(thread)
        {
            self.has_synced_disk |= file.is_on_disk;
            self.syncs_in_memory += u8::from(file.is_in_memory);
            self.synced_in_memory = (self.syncs_in_memory > START_UP_SYNCS).then_some(path);
        }
    }

    const fn observes_all(&self) -> bool {
        self.observes && self.observes_optional
    }

    const fn observes_kind(&self, kind: CallKind) -> bool {
        self.observes && (self.observes_optional || !kind.is_optional())
    }

    /// Whether such a call is observed, or may fire a trap.
    fn wants(&self, kind: CallKind, phase: CallPhase) -> bool {
        self.observes_kind(kind) && kind.observed_phase() == phase
            || self.traps.values().any(|trap| trap.selects(kind, phase))
    }

    fn check_call(
        &mut self,
        vcpu: u32,
        user: &UserContext<'_>,
        number: Sysno,
        phase: CallPhase,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        let thread = ThreadView(user);
        let mut kinds = kinds(number, thread, self.tasks.model)
            .into_iter()
            .flatten();
        // The input of `splice` makes it a receive.
        if !kinds.any(|kind| self.wants(kind, phase)) && number != Sysno::splice {
            return false;
        }
        if let Some(described) = self.tasks.describe(number, thread) {
            let kind = described.call.kind;
            let observed = self.observes_kind(kind) && kind.observed_phase() == phase;
            let caller = caller(vcpu, user, phase == CallPhase::After);
            self.report(described, phase, now(), observed, caller);
        }
        self.stop.is_some()
    }

    /// The addresses of the stores that are observed or trapped. A probe may want `all` of them.
    pub fn guarded_ranges(&self, all: bool) -> Vec<Range<u64>> {
        let is_for_stores = |trap: &CallTrap| trap.selects(CallKind::Store, CallPhase::Before);
        if all || self.traps.values().any(is_for_stores) {
            self.tasks.mapped_ranges()
        } else if self.observes_all() && self.stores.may_observe() {
            self.stores.observed_ranges(self.tasks.mapped_ranges())
        } else {
            Vec::new()
        }
    }

    /// Handles a thread that is about to store to one of those addresses. Returns whether the store will take
    /// place, rather than fault and be repeated.
    pub fn on_store(
        &mut self,
        vcpu: u32,
        user: &UserContext<'_>,
        address: u64,
        now: VirtTime,
    ) -> bool {
        let thread = ThreadView(user);
        let observed = self.observes_all() && self.stores.may_observe();
        self.stores.on_store(vcpu, address);
        let is_writable = thread.space().translate(user.memory, address, true).is_ok();
        if is_writable && let Some((call, _)) = self.tasks.describe_store(thread, address) {
            self.report(
                call.into(),
                CallPhase::Before,
                now,
                observed,
                caller(vcpu, user, false),
            );
        }
        is_writable
    }

    /// The edges that are observed or trapped, in ascending order.
    pub fn watched_edges(&self) -> Vec<u32> {
        let trapped = self.traps.values().filter_map(CallTrap::edge);
        let mut edges = Vec::from_iter(trapped.chain(self.edges.observed.keys().copied()));
        edges.sort_unstable();
        edges
    }

    /// Handles a watched edge that a thread has taken.
    pub fn on_edge(&mut self, vcpu: u32, user: &UserContext<'_>, edge: u32, now: VirtTime) {
        let observed = self.edges.count_hit(edge) && self.observes;
        if let Some(program) = self.tasks.program(ThreadView(user)) {
            let call = TracedCall {
                kind: CallKind::Edge,
                program: program.into(),
                file: None,
                port: None,
                site: edge,
            };
            self.report(
                call.into(),
                CallPhase::After,
                now,
                observed,
                caller(vcpu, user, true),
            );
        }
    }

    /// Holds the [released](Self::release) thread if it is at an edge or a store, and returns whether it is.
    pub fn hold_in_user_mode(&mut self, ns: u64) -> bool {
        let Some(TrapStop {
            until: now,
            caller: Some(caller),
            is_in_user_mode: true,
            ..
        }) = self.stop
        else {
            return false;
        };
        self.edges.hold(caller.key, caller.rip, now, ns);
        true
    }

    /// Handles a disk flush that is about to complete.
    pub fn on_flush(&mut self, now: VirtTime, unflushed_pages: impl FnOnce() -> u64) {
        if let Some(sync) = self
            .last_sync
            .as_mut()
            .filter(|it| it.flushes < FLUSHES_MAX)
        {
            sync.flushes += 1;
            let phase = CallPhase::Flush(sync.flushes);
            let call = DescribedCall {
                opened_as: sync.opened_as.clone(),
                ..sync.call.clone().into()
            };
            if let Some(event) = self.report(call, phase, now, self.observes, None) {
                event.unflushed_pages = unflushed_pages();
            }
        }
    }

    /// Fires the traps that are due, and records an event if there are any or if the call is `observed`.
    fn report(
        &mut self,
        described: DescribedCall,
        phase: CallPhase,
        time: VirtTime,
        observed: bool,
        caller: Option<StoppedCaller>,
    ) -> Option<&mut CallEvent> {
        let fires = |_: &u64, trap: &mut CallTrap| {
            let skip = trap.skip.saturating_sub(1);
            trap.matches(&described.call, described.opened_as.as_deref(), phase)
                && std::mem::replace(&mut trap.skip, skip) == 0
        };
        let traps: Vec<u64> = self.traps.extract_if(.., fires).map(|(id, _)| id).collect();
        if !traps.is_empty() {
            self.stop = Some(TrapStop {
                until: time.after(STOP_MAX_NS),
                caller,
                is_in_user_mode: matches!(described.call.kind, CallKind::Edge | CallKind::Store),
                options: self
                    .tasks
                    .model
                    .has(ModelRule::PageErrors)
                    .then(|| ErrorOptions::of(&described)),
            });
        } else if !observed {
            return None;
        }
        Some(self.events.push_mut(CallEvent {
            node: 0,
            time,
            call: described.call,
            phase,
            unflushed_pages: 0,
            traps,
            traits: described.traits,
            request: described.request,
        }))
    }

    /// When the machine continues, if a trap has stopped it.
    pub fn stopped_until(&self) -> Option<VirtTime> {
        self.stop.as_ref().map(|stop| stop.until)
    }

    /// Ends a stop that has expired. Returns whether it was at a flush, which must not be reported again.
    pub fn end_stop(&mut self) -> bool {
        self.stop.take().is_some_and(|stop| stop.caller.is_none())
    }

    /// Lets a stopped machine continue at `now`. Returns the vCPU that is in the trapped call.
    pub fn release(&mut self, now: VirtTime) -> Option<u32> {
        let stop = self.stop.as_mut()?;
        stop.until = now;
        stop.caller.map(|caller| caller.vcpu)
    }

    /// Rewrites the registers of the [released](Self::release) call to give it its `fate`.
    pub fn divert(&mut self, fate: CallFate, regs: &mut [u64; 16], next_rip: &mut u64) {
        let Some(TrapStop {
            until,
            caller: Some(caller),
            options,
            ..
        }) = self.stop.clone()
        else {
            return;
        };
        if !self
            .diversions
            .divert((caller, until), fate, options, regs, next_rip)
        {
            self.pending.remove(&caller.key);
        }
    }

    pub fn validate(&self, vcpus: u32) -> Validity {
        let caller = self.stop.as_ref().and_then(|stop| stop.caller);
        require(
            caller.is_none_or(|caller| caller.vcpu < vcpus),
            "a trap has stopped an unknown vCPU",
        )?;
        require(
            self.pending.len() <= PENDING_MAX,
            "too many system calls are in progress",
        )?;
        self.tasks.validate()
    }
}
