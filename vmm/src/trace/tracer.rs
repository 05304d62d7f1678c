//! The state machine that follows a node's system calls, fires traps, and holds or fails trapped calls.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_x86::UserContext;
use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::edges::EdgeTracer;
use super::table::{changes_process, kinds, untraced_interface};
use super::tasks::TaskTable;
use super::{
    ARGUMENTS, CallEvent, CallFate, CallKind, CallPhase, CallTrap, RAX, RSP, TRAP_STOP_NS,
    ThreadIdentity, ThreadView, TracedCall,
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
/// The length of the SYSCALL instruction.
const SYSCALL_BYTES: u64 = 2;
const EINPROGRESS: i64 = 115;
/// The flags with which `sync_file_range` writes pages and waits for them, without a journal commit.
const WRITE_AND_WAIT: u64 = 7;

/// The page table and stack pointer of a thread, which are equal when it enters and leaves a call.
pub(super) type CallKey = (u64, u64);

/// A call in progress.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct PendingCall {
    /// The address that it returns to.
    rip: u64,
    number: u32,
}

/// A trapped call whose registers have been rewritten.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum DivertedCall {
    /// It was replaced by `poll(NULL, 0, timeout)`, which sleeps without using memory.
    Sleeping {
        rip: u64,
        until: VirtTime,
        arguments: [u64; 3],
        /// The original call's number if it `restarts`, and otherwise its result.
        rax: u64,
        restarts: bool,
    },
    /// The thread is about to make the original call, which has been observed already.
    Restarting,
    /// It runs with other arguments. With an `errno`, it stands for a sync that fails.
    Altered {
        rip: u64,
        arguments: [u64; 4],
        errno: Option<u16>,
    },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct TrapStop {
    until: VirtTime,
    phase: CallPhase,
    /// The vCPU, key and return address of the call. A flush has none.
    caller: Option<(u32, CallKey, u64)>,
    is_at_edge: bool,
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
    pub edges: EdgeTracer,
    tasks: TaskTable,
    pending: BTreeMap<CallKey, PendingCall>,
    diverted: BTreeMap<CallKey, DivertedCall>,
    /// The last call that may flush a disk, and the number of flushes since.
    last_sync: Option<(TracedCall, u8)>,
    stop: Option<TrapStop>,
}

fn key_of(user: &UserContext<'_>) -> CallKey {
    (user.cr3 >> 12, user.regs[RSP])
}

fn prepare_sleep(regs: &mut [u64; 16], ns: u64) {
    regs[RAX] = Sysno::poll as u64;
    let milliseconds = ns.div_ceil(1_000_000).min(i32::MAX as u64);
    set_arguments(regs, [0, 0, milliseconds]);
}

fn set_arguments<const N: usize>(regs: &mut [u64; 16], arguments: [u64; N]) {
    for (register, value) in ARGUMENTS.into_iter().zip(arguments) {
        regs[register] = value;
    }
}

/// Halves a write: its length, in whole sectors if direct I/O may need that, or its number of buffers.
fn shorten_write(regs: &mut [u64; 16]) {
    let number = Sysno::new(regs[RAX] as u32 as usize);
    let count = &mut regs[ARGUMENTS[2]];
    *count = match number {
        Some(Sysno::write | Sysno::pwrite64) if *count > 512 && count.is_multiple_of(512) => {
            *count / 1024 * 512
        }
        Some(Sysno::write | Sysno::pwrite64 | Sysno::writev | Sysno::pwritev | Sysno::pwritev2) => {
            count.div_ceil(2)
        }
        _ => *count,
    };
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
            ..Self::default()
        };
    }

    /// Identifies a thread, and describes the call that it is about to make if `with_call`.
    pub fn identify(&mut self, user: &UserContext<'_>, with_call: bool) -> Option<ThreadIdentity> {
        let mut identity = self.tasks.identify(ThreadView(user))?;
        if with_call && let Some(number) = Sysno::new(user.regs[RAX] as u32 as usize) {
            identity.call = self.tasks.describe(number, ThreadView(user));
            if let Sysno::execve | Sysno::execveat | Sysno::sendmsg | Sysno::sendmmsg = number {
                identity.passable_files = self.tasks.open_files(ThreadView(user));
            }
        }
        Some(identity)
    }

    /// Whether a thread is in a sync whose first write must fail.
    pub fn fails_writes(&self) -> bool {
        let fails =
            |call: &DivertedCall| matches!(call, DivertedCall::Altered { errno: Some(_), .. });
        self.diverted.values().any(fails)
    }

    /// Handles a SYSCALL instruction. Returns whether the machine must stop.
    pub fn on_entry(
        &mut self,
        vcpu: u32,
        user: &UserContext<'_>,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        let (thread, key) = (ThreadView(user), key_of(user));
        let Some(number) = Sysno::new(user.regs[RAX] as u32 as usize) else {
            return false;
        };
        if matches!(number, Sysno::poll | Sysno::restart_syscall)
            && self.diverted.contains_key(&key)
        {
            return false;
        }
        let is_restart = matches!(self.diverted.remove(&key), Some(DivertedCall::Restarting));
        self.tasks.on_entry(number, thread);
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
            return false;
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
            return false;
        };
        if self.tasks.is_flushing(number, kind, thread) {
            self.last_sync = self.tasks.describe(number, thread).map(|call| (call, 0));
        }
        !is_restart && self.check_call(vcpu, user, number, CallPhase::Before, now)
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
        if self.diverted.contains_key(&key) && self.wake(user, now()) {
            return false;
        }
        if let Some(&DivertedCall::Altered {
            rip,
            arguments,
            errno,
        }) = self.diverted.get(&key)
            && rip == user.rip
        {
            self.diverted.remove(&key);
            set_arguments(user.regs, arguments);
            user.regs[RAX] = errno.map_or(user.regs[RAX], |errno| u64::from(errno).wrapping_neg());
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
        (result >= 0 || result == -EINPROGRESS)
            && self.check_call(vcpu, user, number, CallPhase::After, now)
    }

    /// Continues a diverted call whose sleep has returned. Returns whether there was one.
    fn wake(&mut self, user: &mut UserContext<'_>, now: VirtTime) -> bool {
        let key = key_of(user);
        let Some(&DivertedCall::Sleeping {
            rip,
            until,
            arguments,
            rax,
            restarts,
        }) = self.diverted.get(&key)
        else {
            return false;
        };
        if rip != user.rip {
            return false;
        }
        if now < until {
            // A signal handler has cut the sleep short.
            prepare_sleep(user.regs, until.0 - now.0);
            user.rip = rip.wrapping_sub(SYSCALL_BYTES);
            return true;
        }
        set_arguments(user.regs, arguments);
        user.regs[RAX] = rax;
        self.diverted.remove(&key);
        if restarts {
            user.rip = rip.wrapping_sub(SYSCALL_BYTES);
            self.diverted.insert(key, DivertedCall::Restarting);
        }
        true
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
        let observes = |is_optional: bool| {
            let kinds = kinds(number, thread, self.tasks.model)
                .into_iter()
                .flatten();
            kinds
                .filter(|kind| kind.is_optional() == is_optional)
                .any(|kind| kind.observed_phase() == phase)
        };
        let (usual, optional) = (
            self.observes && observes(false),
            self.observes && self.observes_optional && observes(true),
        );
        if !usual && !optional && self.traps.values().all(|trap| trap.phase != phase) {
            return false;
        }
        if let Some(call) = self.tasks.describe(number, thread) {
            let observed = if call.kind.is_optional() {
                optional
            } else {
                usual
            };
            self.report(
                call,
                phase,
                now(),
                observed,
                Some((vcpu, key_of(user), user.rip)),
            );
        }
        self.stop.is_some()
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
                call,
                CallPhase::After,
                now,
                observed,
                Some((vcpu, key_of(user), user.rip)),
            );
        }
    }

    /// Holds the [released](Self::release) thread if it is at an edge, and returns whether it is.
    pub fn hold_at_edge(&mut self, ns: u64) -> bool {
        let Some(TrapStop {
            until: now,
            caller: Some((_, key, rip)),
            is_at_edge: true,
            ..
        }) = self.stop
        else {
            return false;
        };
        self.edges.hold(key, rip, now, ns);
        true
    }

    /// Handles a disk flush that is about to complete.
    pub fn on_flush(&mut self, now: VirtTime, unflushed_pages: impl FnOnce() -> u64) {
        if let Some((call, flushes @ ..FLUSHES_MAX)) = &mut self.last_sync {
            *flushes += 1;
            let (call, phase) = (call.clone(), CallPhase::Flush(*flushes));
            if let Some(event) = self.report(call, phase, now, self.observes, None) {
                event.unflushed_pages = unflushed_pages();
            }
        }
    }

    /// Fires the traps that are due, and records an event if there are any or if the call is `observed`.
    fn report(
        &mut self,
        call: TracedCall,
        phase: CallPhase,
        time: VirtTime,
        observed: bool,
        caller: Option<(u32, CallKey, u64)>,
    ) -> Option<&mut CallEvent> {
        let fires = |_: &u64, trap: &mut CallTrap| {
            let skip = trap.skip.saturating_sub(1);
            trap.matches(&call, phase) && std::mem::replace(&mut trap.skip, skip) == 0
        };
        let traps: Vec<u64> = self.traps.extract_if(.., fires).map(|(id, _)| id).collect();
        if !traps.is_empty() {
            self.stop = Some(TrapStop {
                until: time.after(STOP_MAX_NS),
                phase,
                caller,
                is_at_edge: call.kind == CallKind::Edge,
            });
        } else if !observed {
            return None;
        }
        Some(self.events.push_mut(CallEvent {
            node: 0,
            time,
            call,
            phase,
            unflushed_pages: 0,
            traps,
        }))
    }

    /// When the machine continues, if a trap has stopped it.
    pub fn stopped_until(&self) -> Option<VirtTime> {
        self.stop.map(|stop| stop.until)
    }

    /// Ends a stop that has expired. Returns whether it was at a flush, which must not be reported again.
    pub fn end_stop(&mut self) -> bool {
        self.stop.take().is_some_and(|stop| stop.caller.is_none())
    }

    /// Lets a stopped machine continue at `now`. Returns the vCPU that is in the trapped call.
    pub fn release(&mut self, now: VirtTime) -> Option<u32> {
        let stop = self.stop.as_mut()?;
        stop.until = now;
        stop.caller.map(|(vcpu, ..)| vcpu)
    }

    /// Rewrites the registers of the [released](Self::release) call to give it its `fate`.
    pub fn divert(&mut self, fate: CallFate, regs: &mut [u64; 16], next_rip: &mut u64) {
        let Some(TrapStop {
            until: now,
            phase,
            caller: Some((_, key, rip)),
            ..
        }) = self.stop
        else {
            return;
        };
        if phase == CallPhase::Before && fate.hold_ns == 0 && (fate.is_short || fate.drops_pages) {
            let arguments = std::array::from_fn(|index| regs[ARGUMENTS[index]]);
            let errno = fate.errno.filter(|_| fate.drops_pages);
            self.diverted.insert(
                key,
                DivertedCall::Altered {
                    rip,
                    arguments,
                    errno,
                },
            );
            if errno.is_none() {
                return shorten_write(regs);
            }
            // A real sync would commit the journal, and an error there would abort the file system.
            regs[RAX] = Sysno::sync_file_range as u64;
            return set_arguments(regs, [arguments[0], 0, 0, WRITE_AND_WAIT]);
        }
        let sleeping = DivertedCall::Sleeping {
            rip,
            until: now.after(fate.hold_ns),
            arguments: std::array::from_fn(|index| regs[ARGUMENTS[index]]),
            rax: fate
                .errno
                .map_or(regs[RAX], |errno| u64::from(errno).wrapping_neg()),
            restarts: phase == CallPhase::Before && fate.errno.is_none(),
        };
        self.pending.remove(&key);
        self.diverted.insert(key, sleeping);
        prepare_sleep(regs, fate.hold_ns);
        if phase == CallPhase::After {
            *next_rip = rip.wrapping_sub(SYSCALL_BYTES);
        }
    }

    pub fn validate(&self, vcpus: u32) -> Validity {
        let caller = self.stop.and_then(|stop| stop.caller);
        require(
            caller.is_none_or(|(vcpu, ..)| vcpu < vcpus),
            "a trap has stopped an unknown vCPU",
        )?;
        require(
            self.pending.len() <= PENDING_MAX,
            "too many system calls are in progress",
        )?;
        self.tasks.validate()
    }
}
