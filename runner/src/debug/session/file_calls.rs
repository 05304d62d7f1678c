//! The operations of a node's programs on its mounted disks, taken by replay.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::workload::IDLE_PROGRAM;
use chaosrun_simulator::run::probes::ThreadTransition;
use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::{CallKind, TracedCall};
use syscalls::{Errno, Sysno};

use super::guest_calls::{ARGUMENTS, RAX, RSP, call_number, error_number};
use super::strace::written_data;
use super::{DebugError, DebugSession};
use crate::debug::crash::{FileAction, FileAttribute, FileOperation, OperationForm, SpaceChange};

/// The limits on the data that is kept of one write, and of all.
const MAX_WRITE: usize = 8 << 20;
const MAX_DATA: usize = 64 << 20;
const MAX_PRINTED: usize = 80;
const SECTOR: u64 = 512;
/// Stores are one operation if they are no further apart.
const STORE_GAP: u64 = 4096;

/// An operation with the call that made it.
pub(super) struct FileCall {
    pub operation: FileOperation,
    pub entry: ThreadTransition,
    /// `None` for a write to the standard output.
    pub call: Option<TracedCall>,
    pub returned_ns: Option<u64>,
    process: u64,
    pub number: Sysno,
    pub arguments: [u64; 6],
    /// The stack pointer and the address that it returns with.
    caller: (u64, u64),
}

/// Keeps the last `limit` calls.
struct FileCallProbe {
    mounts: Vec<String>,
    calls: VecDeque<FileCall>,
    limit: usize,
    data_bytes: usize,
    /// The site of the fault. Reads and plain opens are wanted only there, and a store there stands alone.
    hit_site: Option<u32>,
    /// If the last call is a store whose data has yet to be read, the address of the start of its file.
    open_store: Option<u64>,
}

/// The arguments that name the old path of a rename or link.
pub(super) fn source_of(number: Sysno, arguments: &[u64; 6]) -> (u64, u64) {
    match number {
        Sysno::rename | Sysno::link => (libc::AT_FDCWD as u64, arguments[0]),
        _ => (arguments[0], arguments[1]),
    }
}

fn allocation(&[_, mode, offset, length, ..]: &[u64; 6]) -> FileAction {
    let has = |flag: i32| mode as i32 & flag != 0;
    let change = match mode {
        0 => return FileAction::Truncate(offset.saturating_add(length)),
        _ if has(libc::FALLOC_FL_PUNCH_HOLE) => SpaceChange::Punch,
        _ if has(libc::FALLOC_FL_ZERO_RANGE) => SpaceChange::Zero,
        _ if has(libc::FALLOC_FL_COLLAPSE_RANGE) => SpaceChange::Collapse,
        _ if has(libc::FALLOC_FL_INSERT_RANGE) => SpaceChange::Insert,
        _ => SpaceChange::Reserve,
    };
    FileAction::Space {
        change,
        offset,
        length,
    }
}

const fn attribute_of(number: Sysno) -> FileAttribute {
    use Sysno::*;
    match number {
        chmod | fchmod | fchmodat | fchmodat2 => FileAttribute::Mode,
        chown | fchown | lchown | fchownat => FileAttribute::Owner,
        utime | utimes | futimesat | utimensat => FileAttribute::Times,
        ioctl => FileAttribute::Flags,
        _ => FileAttribute::Extended,
    }
}

fn form_of(kind: CallKind, number: Sysno, arguments: &[u64; 6]) -> OperationForm {
    match number {
        Sysno::ioctl if kind == CallKind::Write => OperationForm::Cloned,
        Sysno::renameat2 if arguments[4] as u32 & libc::RENAME_EXCHANGE != 0 => {
            OperationForm::Exchange
        }
        _ => OperationForm::Plain,
    }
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
        CallKind::Truncate if number == Sysno::fallocate => allocation(arguments),
        CallKind::Truncate if number == Sysno::madvise => FileAction::Space {
            change: SpaceChange::Punch,
            offset: thread.identity.details.offset,
            length: arguments[1],
        },
        CallKind::Metadata => FileAction::Metadata(attribute_of(number), None),
        CallKind::Open => FileAction::Open,
        CallKind::Truncate => FileAction::Truncate(arguments[1]),
        CallKind::Rename => {
            let start = source_of(number, arguments).1;
            let bytes = (0..libc::PATH_MAX as u64)
                .map_while(|at| thread.read(start.wrapping_add(at), 1)?.pop());
            let from =
                String::from_utf8_lossy(&Vec::from_iter(bytes.take_while(|byte| *byte != 0)))
                    .into_owned();
            FileAction::Rename {
                from: thread.identity.details.source.clone().unwrap_or(from),
                is_link: matches!(number, Sysno::link | Sysno::linkat),
            }
        }
        CallKind::Unlink => FileAction::Remove,
        CallKind::Read => FileAction::Read,
        CallKind::Send => FileAction::Tell(None),
        _ => return None,
    })
}

impl FileCall {
    fn new(operation: FileOperation, thread: &ProbedThread<'_>, number: Sysno) -> Self {
        Self {
            operation,
            entry: ThreadTransition::of(thread),
            call: thread.identity.call.clone(),
            returned_ns: None,
            process: thread.identity.process,
            number,
            arguments: ARGUMENTS.map(|register| thread.regs[register]),
            caller: (thread.regs[RSP], thread.rip),
        }
    }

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
    fn is_mounted(&self, file: &str) -> bool {
        self.mounts
            .iter()
            .any(|mount| Path::new(file).starts_with(mount))
    }

    fn push(&mut self, call: FileCall) {
        self.data_bytes += call.data_bytes();
        self.calls.push_back(call);
        while self.calls.len() > self.limit || self.data_bytes > MAX_DATA {
            self.data_bytes -= self.calls.pop_front().map_or(0, |call| call.data_bytes());
        }
    }

    /// Reads what the last stores have left, if they are this process's. Pages between them may be absent.
    fn read_stores(&mut self, thread: &ProbedThread<'_>) {
        if let Some(last) = self
            .calls
            .back_mut()
            .filter(|it| it.process == thread.identity.process)
            && let Some(origin) = self.open_store.take()
            && let FileAction::Write {
                offset: Some(offset),
                length,
                data,
            } = &mut last.operation.action
        {
            self.data_bytes -= data.len();
            *data = thread
                .read(origin.wrapping_add(*offset), *length as usize)
                .unwrap_or_default();
            self.data_bytes += data.len();
        }
    }

    /// Adds a store to the last operation, and returns whether that is a store nearby.
    fn extend_stores(&mut self, call: &TracedCall, sector: u64) -> bool {
        let is_hit = |call: Option<&TracedCall>| call.map(|it| it.site) == self.hit_site;
        let Some(last) = self.calls.back_mut().filter(|it| {
            it.operation.form == OperationForm::Mapped
                && call.file.as_deref() == Some(&it.operation.path)
                && !is_hit(Some(call))
        }) else {
            return false;
        };
        let FileAction::Write {
            offset: Some(offset),
            length,
            ..
        } = &mut last.operation.action
        else {
            return false;
        };
        let (start, end) = (
            sector.min(*offset),
            (sector + SECTOR).max(*offset + *length),
        );
        let is_near = end - start <= (*length + STORE_GAP).min(MAX_WRITE as u64);
        if is_near {
            (*offset, *length) = (start, end - start);
        }
        is_near
    }

    fn operation(
        &self,
        thread: &ProbedThread<'_>,
        number: Sysno,
        arguments: &[u64; 6],
    ) -> Option<FileOperation> {
        match &thread.identity.call {
            Some(call)
                if call
                    .file
                    .as_deref()
                    .is_none_or(|file| self.is_mounted(file)) =>
            {
                let action = action_of(call, number, arguments, thread)?;
                if matches!(action, FileAction::Read | FileAction::Open)
                    && self.hit_site != Some(call.site)
                {
                    return None;
                }
                Some(FileOperation {
                    form: form_of(call.kind, number, arguments),
                    ..FileOperation::new(action, call.file.as_deref().unwrap_or_default())
                })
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

    fn watches_stores(&self) -> bool {
        true
    }

    fn on_store(&mut self, thread: &ProbedThread<'_>) {
        let details = &thread.identity.details;
        let call = thread.identity.call.as_ref();
        let Some((call, file)) = call.and_then(|it| Some((it, it.file.as_deref()?))) else {
            return;
        };
        if !self.is_mounted(file) || details.offset > i64::MAX as u64 {
            return;
        }
        let sector = details.offset / SECTOR * SECTOR;
        if !self.extend_stores(call, sector) {
            self.read_stores(thread);
            let action = FileAction::Write {
                offset: Some(sector),
                length: SECTOR,
                data: Vec::new(),
            };
            let operation = FileOperation {
                form: OperationForm::Mapped,
                ..FileOperation::new(action, file)
            };
            // No return belongs to it.
            self.push(FileCall {
                caller: (0, 0),
                ..FileCall::new(operation, thread, Sysno::mmap)
            });
        }
        self.open_store = Some(details.address.wrapping_sub(details.offset));
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        if thread.is_call {
            self.read_stores(thread);
        }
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
            self.open_store = None;
            self.push(FileCall::new(operation, thread, number));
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

    /// The last `limit` operations in `span`. Reads and plain opens count only at `hit_site`.
    pub(super) fn file_calls(
        &mut self,
        node: usize,
        span: Range<u64>,
        limit: usize,
        hit_site: Option<u32>,
    ) -> Result<Vec<FileCall>, DebugError> {
        let probe = FileCallProbe {
            mounts: self.mounts(node),
            calls: VecDeque::new(),
            limit,
            data_bytes: 0,
            hit_site,
            open_store: None,
        };
        let probe = self.timeline.observe(node, span, probe, &mut |_| false)?;
        Ok(std::mem::take(&mut probe.get().calls).into())
    }
}
