//! Rewrites the registers of system calls, to hold them, fail them or end them early.

use std::collections::BTreeMap;

use chaosrun_x86::UserContext;
use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::describe::DescribedCall;
use super::tracer::{CallKey, key_of};
use super::transfer::{CutTransfer, FileTransfer, RawCall};
use super::{ARGUMENTS, CallFate, CallKind, RAX, TracedCall};
use crate::time::VirtTime;

/// The length of the SYSCALL instruction.
const SYSCALL_BYTES: u64 = 2;
/// The flags with which `sync_file_range` writes pages and waits for them, without a journal commit.
const WRITE_AND_WAIT: u64 = 7;
const EIO: u16 = 5;
const EFAULT: i64 = 14;
const ENOSPC: u16 = 28;
/// The space that a call without data is taken to need.
const BLOCK_BYTES: u64 = 4096;
/// How long a disk stays full, unless chaosrun starts another program first.
const FULL_DISK_NS: u64 = 1_000_000_000;

/// Calls that run in place of a program's own.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Replacement {
    /// The first is in progress. The program gets the sum of their results, or the first error.
    calls: Vec<RawCall>,
    transferred: u64,
    /// The error that the program gets in any case.
    errno: Option<u16>,
    /// Whether the disk fails its first write meanwhile.
    fails_write: bool,
    pub partial_write: Option<PartialWrite>,
}

/// A write to report once its first half is done.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PartialWrite {
    pub call: TracedCall,
    pub opened_as: Option<String>,
    pub began: VirtTime,
}

impl Replacement {
    pub fn of(calls: Vec<RawCall>) -> Self {
        Self {
            calls,
            ..Self::default()
        }
    }

    fn error(errno: u16) -> Self {
        Self {
            errno: Some(errno),
            ..Self::of(vec![(Sysno::getpid as u64, [0; 6])])
        }
    }
}

/// A call whose registers have been rewritten.
#[derive(Debug, Clone, Serialize, Deserialize)]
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
    /// It waits while `access` pages in one of its paths.
    PagingIn { rip: u64, call: RawCall },
    Replaced {
        rip: u64,
        arguments: [u64; 6],
        by: Replacement,
    },
}

/// What the errors of a trapped call need to know about its file. The trap's fate comes later.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ErrorOptions {
    filesystem: u64,
    inode: Option<u64>,
    is_read: bool,
    needs_space: bool,
    short: Option<CutTransfer>,
    /// The part of a write that fits on a full disk.
    fitting: Option<CutTransfer>,
}

impl ErrorOptions {
    pub fn of(described: &DescribedCall) -> Self {
        let transfer = described.transfer.as_ref();
        let growing = transfer.filter(|it| it.needs_space());
        Self {
            filesystem: described.state.filesystem,
            inode: described.state.inode,
            is_read: described.call.kind == CallKind::Read,
            // A new name nearly always fits into the blocks of its directory.
            needs_space: described.traits.needs_space && described.call.kind != CallKind::Rename,
            short: transfer.and_then(|it| Some(it.cut(it.short_end()?))),
            fitting: growing.and_then(|it| Some(it.cut(it.fitting_end()?))),
        }
    }

    fn on_full_disk(&self) -> Option<Replacement> {
        match &self.fitting {
            Some(cut) => Some(Replacement::of(cut.calls.clone())),
            None => self.needs_space.then(|| Replacement::error(ENOSPC)),
        }
    }
}

/// A fault that also hits later calls.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct LastingError {
    until: VirtTime,
    /// The call that began it.
    first: ErrorOptions,
    /// Unless the disk stays full, only the retry of that short transfer fails.
    stays_full: bool,
    /// The space that programs have freed since then, and not used again.
    free_bytes: u64,
}

/// The thread that a trap has stopped.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct StoppedCaller {
    pub vcpu: u32,
    pub key: CallKey,
    /// The address that the call returns to.
    pub rip: u64,
    /// Whether the kernel has executed the call.
    pub has_returned: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Diversions {
    calls: BTreeMap<CallKey, DivertedCall>,
    lasting: Option<LastingError>,
}

/// What a SYSCALL instruction means for a diverted call.
#[derive(PartialEq, Eq)]
pub(super) enum CallOrigin {
    Program,
    /// The program's call, after a hold.
    Restart,
    Tracer,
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

fn raw_call(regs: &[u64; 16]) -> RawCall {
    (regs[RAX], ARGUMENTS.map(|register| regs[register]))
}

pub(super) fn load_call(regs: &mut [u64; 16], (number, arguments): RawCall) {
    regs[RAX] = number;
    set_arguments(regs, arguments);
}

/// The `short` of model 3, which halves a write: its length, in whole sectors if direct I/O may need that, or
/// its number of buffers.
fn halved_write((number, mut arguments): RawCall) -> RawCall {
    let count = arguments[2];
    arguments[2] = match Sysno::new(number as u32 as usize) {
        Some(Sysno::write | Sysno::pwrite64) if count > 512 && count.is_multiple_of(512) => {
            count / 1024 * 512
        }
        Some(Sysno::write | Sysno::pwrite64 | Sysno::writev | Sysno::pwritev | Sysno::pwritev2) => {
            count.div_ceil(2)
        }
        _ => count,
    };
    (number, arguments)
}

/// What stands for a sync that fails. A real one would commit the journal, and an error there would abort the
/// file system. But no call writes only the pages of a mapping, and a synchronous write must reach the cache.
fn failing_sync(original: RawCall, errno: u16, has_page_errors: bool) -> Replacement {
    let call = match Sysno::new(original.0 as u32 as usize) {
        number if has_page_errors && !matches!(number, Some(Sysno::fsync | Sysno::fdatasync)) => {
            original
        }
        _ => {
            let [file, .., fifth, sixth] = original.1;
            (
                Sysno::sync_file_range as u64,
                [file, 0, 0, WRITE_AND_WAIT, fifth, sixth],
            )
        }
    };
    Replacement {
        fails_write: true,
        errno: Some(errno),
        ..Replacement::of(vec![call])
    }
}

impl Diversions {
    /// Whether a thread is in a sync whose first write must fail.
    pub fn fails_writes(&self) -> bool {
        let fails = |call: &DivertedCall| matches!(call, DivertedCall::Replaced { by, .. } if by.fails_write);
        self.calls.values().any(fails)
    }

    pub fn on_entry(&mut self, user: &UserContext<'_>, number: Sysno) -> CallOrigin {
        let key = key_of(user);
        match self.calls.get(&key) {
            None => return CallOrigin::Program,
            Some(_) if matches!(number, Sysno::poll | Sysno::restart_syscall) => {
                return CallOrigin::Tracer;
            }
            Some(DivertedCall::Replaced { by, .. })
                if by.calls.first() == Some(&raw_call(user.regs)) =>
            {
                return CallOrigin::Tracer;
            }
            Some(_) => {}
        }
        match self.calls.remove(&key) {
            Some(DivertedCall::Restarting) => CallOrigin::Restart,
            _ => CallOrigin::Program,
        }
    }

    /// Continues a diverted call whose sleep has returned. Returns whether there was one.
    pub fn wake(&mut self, user: &mut UserContext<'_>, now: impl Fn() -> VirtTime) -> bool {
        let key = key_of(user);
        let Some(&DivertedCall::Sleeping {
            rip,
            until,
            arguments,
            rax,
            restarts,
        }) = self.calls.get(&key)
        else {
            return false;
        };
        if rip != user.rip {
            return false;
        }
        if now() < until {
            // A signal handler has cut the sleep short.
            prepare_sleep(user.regs, until.0 - now().0);
            user.rip = rip.wrapping_sub(SYSCALL_BYTES);
            return true;
        }
        set_arguments(user.regs, arguments);
        user.regs[RAX] = rax;
        self.calls.remove(&key);
        if restarts {
            user.rip = rip.wrapping_sub(SYSCALL_BYTES);
            self.calls.insert(key, DivertedCall::Restarting);
        }
        true
    }

    /// Postpones the call that a thread is entering, and returns one that makes the kernel read `path`.
    pub fn page_in(&mut self, user: &UserContext<'_>, path: u64) -> RawCall {
        let rip = user.rip;
        let call = raw_call(user.regs);
        self.calls
            .insert(key_of(user), DivertedCall::PagingIn { rip, call });
        (Sysno::access as u64, [path, 0, 0, 0, 0, 0])
    }

    /// Makes the thread repeat a postponed call, and returns whether it has one.
    pub fn finish_paging(&mut self, user: &mut UserContext<'_>) -> bool {
        let key = key_of(user);
        let call = match self.calls.get(&key) {
            Some(&DivertedCall::PagingIn { rip, call }) if rip == user.rip => call,
            _ => return false,
        };
        // An invalid address must not be tried again.
        match user.regs[RAX].cast_signed() == -EFAULT {
            true => self.calls.insert(key, DivertedCall::Restarting),
            false => self.calls.remove(&key),
        };
        load_call(user.regs, call);
        user.rip = user.rip.wrapping_sub(SYSCALL_BYTES);
        true
    }

    /// Starts the next call of a replacement, and returns whether it has one.
    pub fn continue_replacement(&mut self, user: &mut UserContext<'_>) -> bool {
        let Some(DivertedCall::Replaced { rip, by, .. }) = self.calls.get_mut(&key_of(user)) else {
            return false;
        };
        if *rip != user.rip || by.calls.len() < 2 || user.regs[RAX].cast_signed() < 0 {
            return false;
        }
        by.transferred = by.transferred.wrapping_add(user.regs[RAX]);
        by.calls.remove(0);
        load_call(user.regs, by.calls[0]);
        user.rip = rip.wrapping_sub(SYSCALL_BYTES);
        true
    }

    /// Gives the program its registers and its result, if the last call of a replacement returns.
    pub fn finish_replacement(&mut self, user: &mut UserContext<'_>) -> Option<Replacement> {
        let key = key_of(user);
        if !matches!(self.calls.get(&key)?, DivertedCall::Replaced { rip, .. } if *rip == user.rip)
        {
            return None;
        }
        let DivertedCall::Replaced { arguments, by, .. } = self.calls.remove(&key)? else {
            return None;
        };
        let result = match (by.errno, user.regs[RAX]) {
            (Some(errno), _) => u64::from(errno).wrapping_neg(),
            (None, error) if error.cast_signed() < 0 && by.transferred > 0 => by.transferred,
            (None, result) => result.wrapping_add(by.transferred),
        };
        load_call(user.regs, (result, arguments));
        Some(by)
    }

    /// Replaces the call that a thread is entering, and returns the one to load into its registers.
    pub fn replace(
        &mut self,
        key: CallKey,
        rip: u64,
        regs: &[u64; 16],
        by: Replacement,
    ) -> Option<RawCall> {
        let first = *by.calls.first()?;
        let arguments = raw_call(regs).1;
        self.calls
            .insert(key, DivertedCall::Replaced { rip, arguments, by });
        Some(first)
    }

    pub const fn has_lasting_error(&self) -> bool {
        self.lasting.is_some()
    }

    pub fn end_lasting_error(&mut self) {
        self.lasting = None;
    }

    /// What a full disk, or the cause of a short transfer, does to a later call.
    pub fn apply_lasting_error(
        &mut self,
        described: &DescribedCall,
        now: VirtTime,
    ) -> Option<Replacement> {
        self.lasting.take_if(|error| now >= error.until);
        let error = self.lasting.as_mut()?;
        let options = ErrorOptions::of(described);
        if described.call.file.is_none() || options.filesystem != error.first.filesystem {
            return None;
        }
        if error.stays_full {
            error.free_bytes = error.free_bytes.saturating_add(described.freed_bytes);
            let needed = described
                .transfer
                .as_ref()
                .map_or(BLOCK_BYTES, FileTransfer::needed_bytes);
            if options.needs_space && needed <= error.free_bytes {
                error.free_bytes -= needed;
                return None;
            }
            return options.on_full_disk();
        }
        // Without an inode, the offset is unknown too.
        let is_at_end =
            Some(described.transfer.as_ref()?.start) == error.first.short.as_ref().map(|it| it.end);
        let is_retry = (options.inode, options.is_read) == (error.first.inode, error.first.is_read)
            && (is_at_end || options.inode.is_none());
        self.lasting.take_if(|_| is_retry)?;
        Some(Replacement::error(if options.is_read {
            EIO
        } else {
            ENOSPC
        }))
    }

    /// Rewrites the registers of a trapped call to give it its `fate`. Model 3 has no `options`. Returns
    /// whether the call still returns from the kernel as itself.
    pub fn divert(
        &mut self,
        (caller, now): (StoppedCaller, VirtTime),
        fate: CallFate,
        options: Option<ErrorOptions>,
        regs: &mut [u64; 16],
        next_rip: &mut u64,
    ) -> bool {
        let StoppedCaller {
            key,
            rip,
            has_returned,
            ..
        } = caller;
        if !has_returned
            && fate.hold_ns == 0
            && (fate.is_short || fate.drops_pages || fate.fills_disk)
        {
            let replacement = match (fate.errno, options) {
                (Some(errno), options) if fate.drops_pages => {
                    Some(failing_sync(raw_call(regs), errno, options.is_some()))
                }
                (_, None) => Some(Replacement::of(vec![halved_write(raw_call(regs))])),
                (_, Some(options)) => self.begin_lasting_error(options, fate.fills_disk, now),
            };
            if let Some(call) = replacement.and_then(|by| self.replace(key, rip, regs, by)) {
                load_call(regs, call);
            }
            return true;
        }
        let sleeping = DivertedCall::Sleeping {
            rip,
            until: now.after(fate.hold_ns),
            arguments: std::array::from_fn(|index| regs[ARGUMENTS[index]]),
            rax: fate
                .errno
                .map_or(regs[RAX], |errno| u64::from(errno).wrapping_neg()),
            restarts: !has_returned && fate.errno.is_none(),
        };
        self.calls.insert(key, sleeping);
        prepare_sleep(regs, fate.hold_ns);
        if has_returned {
            *next_rip = rip.wrapping_sub(SYSCALL_BYTES);
        }
        false
    }

    fn begin_lasting_error(
        &mut self,
        first: ErrorOptions,
        stays_full: bool,
        now: VirtTime,
    ) -> Option<Replacement> {
        let replacement = match &first.short {
            _ if stays_full => first.on_full_disk(),
            Some(cut) => Some(Replacement::of(cut.calls.clone())),
            // Linux transfers all of a page, or none of it.
            None => return Some(Replacement::error(if first.is_read { EIO } else { ENOSPC })),
        };
        self.lasting = Some(LastingError {
            until: now.after(FULL_DISK_NS),
            first,
            stays_full,
            free_bytes: 0,
        });
        replacement
    }
}
