//! The operations of a node's programs on its mounted disks, taken by replay.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::path::Path;

use chaosrun_protocol::store::OUTPUT_PIPE_MODE;
use chaosrun_simulator::internal::ThreadTransition;
use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::{CallKind, TracedCall};
use syscalls::{Errno, Sysno};

use super::guest_calls::{ARGUMENTS, GuestCaller, RAX, RSP, call_number, error_number};
use super::node_files::NodeFileSystem;
use super::strace::written_data;
use super::{DebugError, DebugSession};
use crate::debug::crash::{FileAction, FileOperation};
use crate::plan::Plan;
use crate::plan::workload::IDLE_PROGRAM;

/// The limits on the data that is kept of one write, and of all.
const MAX_WRITE: usize = 8 << 20;
const MAX_DATA: usize = 64 << 20;
const MAX_PRINTED: usize = 80;
/// What a file from `O_TMPFILE` is called.
const UNNAMED: &str = "(unnamed)";

/// An operation with the call that made it.
pub(super) struct FileCall {
    pub operation: FileOperation,
    pub entry: ThreadTransition,
    /// `None` for a write to the standard output.
    pub call: Option<TracedCall>,
    pub returned_ns: Option<u64>,
    process: u64,
    number: Sysno,
    arguments: [u64; 6],
    /// The stack pointer and the address that it returns with.
    caller: (u64, u64),
}

/// Keeps the last `limit` calls.
struct FileCallProbe {
    mounts: Vec<String>,
    calls: VecDeque<FileCall>,
    limit: usize,
    data_bytes: usize,
    /// The site of the only reads that are wanted.
    read_site: Option<u32>,
}

/// The arguments that name the old path of a rename or link.
fn source_of(number: Sysno, arguments: &[u64; 6]) -> (u64, u64) {
    match number {
        Sysno::rename | Sysno::link => (libc::AT_FDCWD as u64, arguments[0]),
        _ => (arguments[0], arguments[1]),
    }
}

/// The handle of the file that a rename or link starts from. A descriptor's path becomes [`UNNAMED`].
fn identify_source(
    caller: &mut GuestCaller<'_>,
    from: &mut String,
    (directory, name): (u64, u64),
) -> io::Result<Vec<u8>> {
    let descriptor = from
        .strip_prefix("/proc/self/fd/")
        .and_then(|it| it.parse().ok());
    let Some(file) = descriptor.or(from.is_empty().then_some(directory)) else {
        return caller.file_handle(directory, Some(name));
    };
    UNNAMED.clone_into(from);
    caller.file_handle(file, None)
}

fn action_of(
    call: &TracedCall,
    number: Sysno,
    arguments: &[u64; 6],
    thread: &ProbedThread<'_>,
) -> Option<FileAction> {
    Some(match call.kind {
        _ if &*call.program == IDLE_PROGRAM => FileAction::Idle,
        CallKind::Write => {
            let data = written_data(thread, MAX_WRITE).unwrap_or_default();
            FileAction::Write {
                offset: None,
                length: data.len() as u64,
                data,
            }
        }
        CallKind::Fsync | CallKind::Fdatasync | CallKind::Sync => FileAction::Sync(number.name()),
        CallKind::Create => FileAction::Create,
        CallKind::Truncate if number == Sysno::fallocate => {
            FileAction::Truncate(arguments[2].saturating_add(arguments[3]))
        }
        CallKind::Truncate => FileAction::Truncate(arguments[1]),
        CallKind::Rename => {
            let start = source_of(number, arguments).1;
            let bytes = (0..libc::PATH_MAX as u64)
                .map_while(|at| thread.read(start.wrapping_add(at), 1)?.pop());
            let from =
                String::from_utf8_lossy(&Vec::from_iter(bytes.take_while(|byte| *byte != 0)))
                    .into_owned();
            FileAction::Rename {
                from,
                is_link: matches!(number, Sysno::link | Sysno::linkat),
            }
        }
        CallKind::Unlink => FileAction::Remove,
        CallKind::Read => FileAction::Read,
        CallKind::Send => FileAction::Tell(None),
        _ => return None,
    })
}

/// The position in a command's output, if that is kept for its check. In the driver's pipe, it is 0.
fn kept_output_position(caller: &mut GuestCaller<'_>, file: u64) -> Option<u64> {
    let status = caller.status(Path::new("/proc/self/fd/1"), true);
    let is_kept = status.is_ok_and(|(mode, _)| mode == libc::S_IFIFO | OUTPUT_PIPE_MODE);
    // Machine model 3 has a disk in place of the pipe.
    let position = caller.call(Sysno::lseek, &[file, 0, libc::SEEK_CUR as u64]);
    position.ok().or(is_kept.then_some(0))
}

impl FileCall {
    fn data_bytes(&self) -> usize {
        match &self.operation.action {
            FileAction::Write { data, .. } => data.len(),
            _ => 0,
        }
    }

    fn finish(&mut self, thread: &ProbedThread<'_>) {
        let result = thread.regs[RAX];
        self.returned_ns = Some(thread.at_ns);
        self.operation.error = error_number(result).and_then(|errno| Errno::new(errno).name());
        if let (FileAction::Write { length, data, .. }, None) =
            (&mut self.operation.action, self.operation.error)
        {
            *length = result;
            data.truncate(result as usize);
        }
    }

    /// Tells a file from `O_TMPFILE` from its directory, whose path opened it.
    fn mark_unnamed(&mut self, caller: &mut GuestCaller<'_>) {
        use Sysno::*;
        let file = match self.number {
            copy_file_range | splice => self.arguments[2],
            write | writev | pwrite64 | pwritev | pwritev2 | sendfile | fsync | fdatasync
            | ftruncate | fallocate => self.arguments[0],
            _ => return,
        };
        let flags = caller.call(fcntl, &[file, libc::F_GETFL as u64]);
        if flags.is_ok_and(|flags| flags as i32 & libc::O_TMPFILE == libc::O_TMPFILE) {
            self.operation.path += &format!("/{UNNAMED}");
        }
    }

    /// Asks the kernel which file and offset the call will use. Returns whether it can change anything.
    fn identify(&mut self, caller: &mut GuestCaller<'_>) -> io::Result<bool> {
        self.mark_unnamed(caller);
        let Self {
            operation,
            number,
            arguments,
            ..
        } = self;
        let (path, file) = (operation.path.clone(), arguments[0]);
        let size_at = |caller: &mut GuestCaller<'_>| {
            caller.status(Path::new(&path), true).map(|status| status.1)
        };
        match &mut operation.action {
            FileAction::Write { offset, .. } => {
                let file = if matches!(number, Sysno::copy_file_range | Sysno::splice) {
                    arguments[2]
                } else {
                    file
                };
                let position = caller.call(Sysno::lseek, &[file, 0, libc::SEEK_CUR as u64])?;
                let size = caller.call(Sysno::lseek, &[file, 0, libc::SEEK_END as u64])?;
                let appends = caller.call(Sysno::fcntl, &[file, libc::F_GETFL as u64])?
                    & libc::O_APPEND as u64
                    != 0;
                let has_offset =
                    matches!(number, Sysno::pwrite64 | Sysno::pwritev | Sysno::pwritev2);
                let given = Some(arguments[3]).filter(|offset| has_offset && *offset != u64::MAX);
                *offset = Some(if appends {
                    size
                } else {
                    given.unwrap_or(position)
                });
                (operation.handle, operation.old_size) =
                    (Some(caller.file_handle(file, None)?), Some(size));
            }
            FileAction::Tell(Some(_)) => operation.old_size = kept_output_position(caller, file),
            FileAction::Sync("fsync" | "fdatasync") => {
                operation.handle = Some(caller.file_handle(file, None)?)
            }
            FileAction::Truncate(length) if *number != Sysno::truncate => {
                let size = caller.call(Sysno::lseek, &[file, 0, libc::SEEK_END as u64])?;
                *length = if *number == Sysno::fallocate {
                    size.max(*length)
                } else {
                    *length
                };
                (operation.handle, operation.old_size) =
                    (Some(caller.file_handle(file, None)?), Some(size));
            }
            FileAction::Rename { from, .. } => {
                operation.handle = Some(identify_source(
                    caller,
                    from,
                    source_of(*number, arguments),
                )?);
            }
            FileAction::Create | FileAction::Truncate(_) | FileAction::Remove => {
                operation.old_size = size_at(caller).ok();
                if operation.action == FileAction::Create {
                    caller.call(*number, arguments)?;
                    match (operation.old_size, size_at(caller)?) {
                        (Some(1..), 0) => operation.action = FileAction::Truncate(0),
                        (Some(_), _) => return Ok(false),
                        (None, _) => {}
                    }
                }
                operation.handle = Some(caller.handle_at(path.as_bytes())?);
            }
            _ => {}
        }
        Ok(true)
    }
}

/// Removes the output that promises nothing, because it only goes down a pipeline or repeats a promise. That
/// of a crash test's command is kept, and that of an adapter comes from a process that uses files.
pub(super) fn remove_chatter(calls: &mut Vec<FileCall>, hit_ns: Option<u64>, plan: &Plan) {
    let is_told = |call: &FileCall| matches!(call.operation.action, FileAction::Tell(_));
    let is_printed = |call: &FileCall| is_told(call) && call.call.is_none();
    let has_disk = plan.guests.contains_key("store-commands")
        || calls
            .iter()
            .any(|call| is_printed(call) && call.operation.old_size.is_some());
    let users = BTreeSet::from_iter(
        calls
            .iter()
            .filter(|call| !is_told(call))
            .map(|call| call.process),
    );
    calls.retain(|call| {
        !is_printed(call)
            || call.operation.old_size.is_some()
            || !has_disk && users.contains(&call.process)
    });
    calls.dedup_by(|next, first| {
        is_told(first) && is_told(next) && Some(next.entry.at_ns) != hit_ns
    });
    // Of an adapter's greeting, which may take several writes, only the first is left by now.
    calls.retain(|call| match &call.operation.action {
        FileAction::Tell(Some(text)) => has_disk || !text.starts_with("supports"),
        _ => true,
    });
}

impl FileCallProbe {
    fn operation(
        &self,
        thread: &ProbedThread<'_>,
        number: Sysno,
        arguments: &[u64; 6],
    ) -> Option<FileOperation> {
        let is_mounted = |file: &str| {
            self.mounts
                .iter()
                .any(|mount| Path::new(file).starts_with(mount))
        };
        match &thread.identity.call {
            Some(call) if call.file.as_deref().is_none_or(is_mounted) => {
                let action = action_of(call, number, arguments, thread)?;
                let is_wanted = action != FileAction::Read || self.read_site == Some(call.site);
                is_wanted
                    .then(|| FileOperation::new(action, call.file.as_deref().unwrap_or_default()))
            }
            None if arguments[0] == 1
                && !["", "chaosrun-guest"].contains(&&*thread.identity.program) =>
            {
                let text =
                    String::from_utf8_lossy(&written_data(thread, MAX_PRINTED)?).into_owned();
                (!text.trim().is_empty())
                    .then(|| FileOperation::new(FileAction::Tell(Some(text)), ""))
            }
            _ => None,
        }
    }
}

impl MachineProbe for FileCallProbe {
    fn describes_calls(&self) -> bool {
        true
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        let caller = (thread.regs[RSP], thread.rip);
        let last = self
            .calls
            .iter_mut()
            .rev()
            .take(64)
            .find(|call| call.entry.thread == thread.identity.thread);
        let pending = last.filter(|call| call.returned_ns.is_none() && call.caller == caller);
        let Some(number) = call_number(thread) else {
            return pending.into_iter().for_each(|call| call.finish(thread));
        };
        let arguments = ARGUMENTS.map(|register| thread.regs[register]);
        // A call that was held is made again.
        if let (None, Some(operation)) = (
            pending.map(drop),
            self.operation(thread, number, &arguments),
        ) {
            let (entry, call) = (ThreadTransition::of(thread), thread.identity.call.clone());
            let call = FileCall {
                operation,
                entry,
                call,
                returned_ns: None,
                process: thread.identity.process,
                number,
                arguments,
                caller,
            };
            self.data_bytes += call.data_bytes();
            self.calls.push_back(call);
        }
        while self.calls.len() > self.limit || self.data_bytes > MAX_DATA {
            self.data_bytes -= self.calls.pop_front().map_or(0, |call| call.data_bytes());
        }
    }
}

impl DebugSession<'_> {
    /// The mount points of a node's disks.
    pub(super) fn mounts(&self, node: usize) -> Vec<String> {
        self.plan.nodes[node]
            .disks
            .iter()
            .filter_map(|disk| disk.mount.clone())
            .collect()
    }

    /// The last `limit` operations in `span`. Reads count only at `read_site`.
    pub(super) fn file_calls(
        &mut self,
        node: usize,
        span: Range<u64>,
        limit: usize,
        read_site: Option<u32>,
    ) -> Result<Vec<FileCall>, DebugError> {
        let probe = FileCallProbe {
            mounts: self.mounts(node),
            calls: VecDeque::new(),
            limit,
            data_bytes: 0,
            read_site,
        };
        let probe = self.timeline.observe(node, span, probe, &mut |_| false)?;
        Ok(std::mem::take(&mut probe.get().calls).into())
    }

    /// Completes a call with what only the kernel knows. Returns `false` if it merely opens a file.
    pub(super) fn identify_call(
        &mut self,
        node: usize,
        call: &mut FileCall,
    ) -> Result<bool, DebugError> {
        if matches!(
            call.operation.action,
            FileAction::Tell(None) | FileAction::Idle | FileAction::Read
        ) {
            return Ok(true);
        }
        self.timeline.go_to(call.entry.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let caller = GuestCaller::attach(world, node, Some(call.entry.thread)).with_buffer();
            Ok(caller
                .and_then(|mut caller| call.identify(&mut caller))
                .unwrap_or(true))
        })?)
    }
}
