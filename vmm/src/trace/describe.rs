//! Describes a thread's system call or store: its kind, its file or port, and its site.

use std::sync::Arc;

use chaosrun_model::ModelRule;
use syscalls::x86_64::Sysno;

use super::kernel::{KernelFile, KernelView};
use super::process::{AT_FDCWD, OpenFile, TracedProcess};
use super::table::{CallObject, follows_link, kinds, object, open_flags, source, syncs_by_flag};
use super::tasks::TaskTable;
use super::transfer::FileTransfer;
use super::{
    CallKind, CallTraits, FileDetails, RAX, ThreadView, TracedCall, TracedRequest, file_role, mix,
};
use crate::model::MachineModel;

/// O_WRONLY and O_RDWR.
const O_WRITES: u64 = 3;
const O_TRUNC: u64 = 0x200;
/// FALLOC_FL_PUNCH_HOLE and FALLOC_FL_COLLAPSE_RANGE.
const FALLOCATE_FREES: u64 = 0x2 | 0x8;
/// The size class of sends from 256 bytes on.
const LARGE_TEXT: u32 = 4;

/// A call with what the tracer itself needs to know about it.
pub(super) struct DescribedCall {
    pub call: TracedCall,
    /// The path with which the program named or opened the file.
    pub opened_as: Option<Arc<str>>,
    /// The default if the kernel does not describe itself.
    pub state: KernelFile,
    pub transfer: Option<FileTransfer>,
    pub traits: CallTraits,
    pub request: Option<TracedRequest>,
    /// The space that the call gives back to its disk.
    pub freed_bytes: u64,
}

impl From<TracedCall> for DescribedCall {
    fn from(call: TracedCall) -> Self {
        Self {
            call,
            opened_as: None,
            state: KernelFile::default(),
            transfer: None,
            traits: CallTraits::default(),
            request: None,
            freed_bytes: 0,
        }
    }
}

/// The file or socket of a call.
struct CallSubject {
    file: OpenFile,
    opened_as: Option<Arc<str>>,
    state: KernelFile,
}

#[derive(Clone, Copy)]
struct CallDescriber<'a> {
    thread: ThreadView<'a>,
    process: &'a TracedProcess,
    kernel: Option<KernelView<'a>>,
}

impl<'a> CallDescriber<'a> {
    /// Combines what the process's own calls say with what the kernel `knows`.
    fn subject(
        self,
        own: Option<OpenFile>,
        knows: impl FnOnce(KernelView<'a>) -> Option<(String, KernelFile)>,
    ) -> Option<CallSubject> {
        let is_socket = matches!(own, Some(OpenFile::Socket { .. }));
        let kernel = match self.kernel {
            Some(kernel) if !is_socket => kernel,
            _ => {
                return Some(CallSubject {
                    file: own?,
                    opened_as: None,
                    state: KernelFile::default(),
                });
            }
        };
        let (path, state) = knows(kernel)?;
        Some(CallSubject {
            file: OpenFile::new(Some(path), state.flags)?,
            opened_as: own.as_ref().and_then(OpenFile::path).cloned(),
            state,
        })
    }

    fn descriptor(self, index: usize) -> Option<CallSubject> {
        let number = self.thread.argument(index);
        self.subject(self.process.get(number).cloned(), |kernel| {
            kernel.open_file(kernel.descriptor(number)?)
        })
    }

    fn mapping(self, address: u64) -> Option<CallSubject> {
        let mapping = self.process.mapped(address)?;
        let describer = Self {
            kernel: mapping.kernel_file.and(self.kernel),
            ..self
        };
        describer.subject(Some(mapping.file.clone()), |kernel| {
            kernel.open_file(mapping.kernel_file?)
        })
    }

    fn path(self, directory: Option<usize>, name: usize, follows: bool) -> Option<CallSubject> {
        let thread = self.thread;
        self.subject(
            OpenFile::new(self.process.path(thread, directory, name), 0),
            |kernel| {
                let directory = directory.map_or(AT_FDCWD as u64, |index| thread.argument(index));
                if thread.is_path_absent(thread.argument(name)) {
                    return None;
                }
                kernel.resolve(directory, &thread.path(thread.argument(name)), follows)
            },
        )
    }

    /// `context` tells the places in the program apart.
    fn call(
        self,
        kind: CallKind,
        file: Option<&OpenFile>,
        port: Option<u16>,
        context: [u64; 2],
    ) -> TracedCall {
        // Scenarios have one name for both kinds of lock call.
        let named = if kind.is_lock() { CallKind::Lock } else { kind };
        let program = self.process.program.bytes().map(u64::from);
        let site = program.chain([named as u64]).chain(context).fold(0, mix);
        TracedCall {
            kind,
            program: Arc::clone(&self.process.program),
            file: file.and_then(OpenFile::path).cloned(),
            port,
            site: (site >> 32) as u32,
        }
    }

    fn describe(self, number: Sysno, model: MachineModel) -> Option<DescribedCall> {
        let thread = self.thread;
        let [on_file, mut on_socket] = kinds(number, thread, model);
        let subject = match object(number, model) {
            CallObject::Everything => None,
            CallObject::Mapping if number == Sysno::madvise => {
                Some(self.mapping(thread.argument(0))?)
            }
            CallObject::Mapping => self.mapping(thread.argument(0)),
            CallObject::Descriptor(index) => Some(self.descriptor(index)?),
            CallObject::Path { directory, name } => {
                Some(self.path(directory, name, follows_link(number, thread))?)
            }
            CallObject::Spliced if let Some(output) = self.descriptor(2) => Some(output),
            CallObject::Spliced => {
                on_socket = Some(CallKind::Receive);
                Some(
                    self.descriptor(0)
                        .filter(|input| input.file.path().is_none())?,
                )
            }
        };
        let file = subject.as_ref().map(|it| &it.file);
        let is_of_client = matches!(
            file,
            Some(OpenFile::Socket {
                is_client: true,
                ..
            })
        );
        let request = (is_of_client && model.has(ModelRule::MessageSites))
            .then(|| thread.request(number))
            .flatten();
        let (kind, port, target) = match file {
            None => (on_file?, None, 0),
            Some(OpenFile::File { path, .. }) if model.has(ModelRule::FileRoles) => {
                (on_file?, None, role_hash(path))
            }
            Some(OpenFile::File { template, .. }) => (on_file?, None, *template),
            Some(&OpenFile::Socket {
                port, is_client, ..
            }) => {
                let (port, target) =
                    socket_target(number, thread, model, (port, is_client), request.as_ref());
                (on_socket?, port, target)
            }
        };
        // A program with a JIT compiler sends one request from dozens of stacks.
        let stack = request.as_ref().map_or_else(|| thread.stack_hash(), |_| 0);
        let mut described = DescribedCall::from(self.call(kind, file, port, [target, stack]));
        if port.is_some() && model.has(ModelRule::ClientSites) {
            described.call.site = described.call.site & !1 | (target & 1) as u32;
        }
        if let Some(&OpenFile::Socket { peer, .. }) = file {
            described.traits.peer = peer.filter(|_| model.has(ModelRule::MessageSites));
            described.request = request;
        }
        if let Some(CallSubject {
            file: OpenFile::File { syncs_writes, .. },
            opened_as,
            state,
        }) = subject
        {
            described.opened_as = opened_as;
            described.state = state;

            described.transfer = FileTransfer::of(number, thread, self.kernel, state);
            described.traits = traits(number, thread, &described);
            described.traits.syncs_write =
                kind == CallKind::Write && (syncs_writes || syncs_by_flag(number, thread, model));
            described.freed_bytes = freed_bytes(number, thread, &described);
        }
        Some(described)
    }
}

fn role_hash(path: &str) -> u64 {
    file_role(path).bytes().map(u64::from).fold(0, mix)
}

fn traits(number: Sysno, thread: ThreadView<'_>, described: &DescribedCall) -> CallTraits {
    let state = described.state;
    let opens = open_flags(number, thread).is_some();
    let needs_space = match described.call.kind {
        CallKind::Write => described
            .transfer
            .as_ref()
            .is_some_and(FileTransfer::needs_space),
        CallKind::Truncate if number == Sysno::fallocate => {
            thread.argument(1) & FALLOCATE_FREES == 0
                && thread.argument(2).saturating_add(thread.argument(3)) > state.allocated
        }
        // An empty file needs only an inode.
        CallKind::Create => !opens && state.inode.is_none(),
        CallKind::Rename => state.inode.is_none() || state.copies_on_write,
        _ => false,
    };
    CallTraits {
        spans_pages: described
            .transfer
            .as_ref()
            .is_some_and(|it| it.middle().is_some()),
        needs_space,
        opens,
        ..CallTraits::default()
    }
}

fn freed_bytes(number: Sysno, thread: ThreadView<'_>, described: &DescribedCall) -> u64 {
    let allocated = described.state.allocated;
    match described.call.kind {
        CallKind::Unlink | CallKind::Rename => allocated,
        CallKind::Create if open_flags(number, thread).is_some_and(|it| it & O_TRUNC != 0) => {
            allocated
        }
        CallKind::Truncate if number == Sysno::madvise => allocated.min(thread.argument(1)),
        CallKind::Truncate if number != Sysno::fallocate => {
            allocated.saturating_sub(thread.argument(1))
        }
        CallKind::Truncate if thread.argument(1) & FALLOCATE_FREES != 0 => {
            allocated.min(thread.argument(3))
        }
        _ => 0,
    }
}

/// The port of a call on a socket, and what distinguishes its site.
fn socket_target(
    number: Sysno,
    thread: ThreadView<'_>,
    model: MachineModel,
    (port, is_client): (u16, bool),
    request: Option<&TracedRequest>,
) -> (Option<u16>, u64) {
    // A socket that has been neither bound nor connected belongs to a client.
    let (port, is_client) = match port == 0 && model.has(ModelRule::DatagramPorts) {
        true => (thread.destination_port(number)).map_or((port, is_client), |port| (port, true)),
        false => (port, is_client),
    };
    // An event loop sends everything from one place, but the size hints at the message type.
    let size = match number {
        Sysno::write | Sysno::sendto => (thread.argument(2) | 1).ilog2() / 2,
        _ => 0,
    };
    let (words, size) = match request {
        Some(request) => {
            let name = request.name.bytes().map(u64::from).fold(0, mix);
            (Some((name >> 32) as u32), 0)
        }
        None if model.has(ModelRule::MessageSites) => {
            let words = thread.message_class(number);
            // Larger texts of one type differ only in their data.
            (words, words.map_or(size, |_| size.min(LARGE_TEXT)))
        }
        None => (None, size),
    };
    let target = u64::from(words.unwrap_or(0)) << 32
        | u64::from(size) << 17
        | u64::from(port) << 1
        | u64::from(is_client);
    ((port != 0).then_some(port), target)
}

impl TaskTable {
    fn describer<'a>(&'a mut self, thread: ThreadView<'a>) -> Option<CallDescriber<'a>> {
        let (process, kernel) = self.traced_process(thread)?;
        Some(CallDescriber {
            thread,
            process,
            kernel,
        })
    }

    /// Describes a call, unless it is not traced. The kernel preserves the arguments, so this also works
    /// when the call returns.
    pub fn describe(&mut self, number: Sysno, thread: ThreadView<'_>) -> Option<DescribedCall> {
        let model = self.model;
        kinds(number, thread, model).into_iter().flatten().next()?;
        self.describer(thread)?.describe(number, model)
    }

    /// Describes a store, if the address is in the mapping of a file on a disk.
    pub fn describe_store(
        &mut self,
        thread: ThreadView<'_>,
        address: u64,
    ) -> Option<(TracedCall, FileDetails)> {
        let describer = self.describer(thread)?;
        let mapping = describer.process.mapped(address & !0xfff)?;
        mapping.kernel_file?;
        let subject = describer.mapping(address & !0xfff)?;
        let place = mix(thread.stack_hash(), thread.0.rip & 0xfff);
        let context = [role_hash(subject.file.path()?), place];
        let details = FileDetails {
            inode: subject.state.inode,
            source: None,
            address,
            offset: address.wrapping_sub(mapping.origin),
        };
        Some((
            describer.call(CallKind::Store, Some(&subject.file), None, context),
            details,
        ))
    }

    /// The address of a path that a change needs, if it cannot be read before the kernel has paged it in.
    pub fn absent_path(
        &mut self,
        number: Sysno,
        kind: CallKind,
        thread: ThreadView<'_>,
    ) -> Option<u64> {
        let CallObject::Path { name, .. } = object(number, self.model) else {
            return None;
        };
        if !kind.is_change() {
            return None;
        }
        self.describer(thread)?.kernel?;
        let old_name = (kind == CallKind::Rename).then(|| source(number).1);
        let mut addresses = [name]
            .into_iter()
            .chain(old_name)
            .map(|index| thread.argument(index));
        addresses.find(|address| thread.is_path_absent(*address))
    }

    /// The old path of a rename or link.
    pub fn source_path(&mut self, number: Sysno, thread: ThreadView<'_>) -> Option<String> {
        let describer = self.describer(thread)?;
        let (directory, name) = source(number);
        describer.kernel?;
        Some(
            describer
                .path(directory, name, false)?
                .file
                .path()?
                .to_string(),
        )
    }

    /// Whether the call may flush a disk.
    pub fn is_flushing(&mut self, number: Sysno, kind: CallKind, thread: ThreadView<'_>) -> bool {
        let index = match object(number, self.model) {
            CallObject::Descriptor(index) => index,
            _ => 2,
        };
        let syncs_writes =
            |describer: CallDescriber<'_>| match describer.process.get(thread.argument(index)) {
                Some(OpenFile::File { syncs_writes, .. }) => *syncs_writes,
                Some(OpenFile::Socket { .. }) => false,
                None => matches!(
                    describer.descriptor(index),
                    Some(CallSubject {
                        file: OpenFile::File {
                            syncs_writes: true,
                            ..
                        },
                        ..
                    })
                ),
            };
        kind.is_sync()
            || syncs_by_flag(number, thread, self.model)
            || kind == CallKind::Write && self.describer(thread).is_some_and(syncs_writes)
    }

    /// The path that a call has changed or opened for writing, once it has succeeded.
    pub fn changed_path(
        &mut self,
        number: Sysno,
        kind: CallKind,
        thread: ThreadView<'_>,
    ) -> Option<String> {
        let model = self.model;
        let describer = self.describer(thread)?;
        if let Some(flags) = open_flags(number, thread) {
            if kind != CallKind::Create && flags & O_WRITES == 0 {
                return None;
            }
            let kernel = describer.kernel?;
            return Some(kernel.open_file(kernel.descriptor(thread.0.regs[RAX])?)?.0);
        }
        let CallObject::Path { directory, name } = object(number, model) else {
            return None;
        };
        let subject = describer.path(directory, name, follows_link(number, thread))?;
        Some(subject.file.path()?.to_string())
    }

    /// The file whose descriptor is a call's first argument.
    pub fn file_of_descriptor(&mut self, thread: ThreadView<'_>) -> Option<(String, KernelFile)> {
        let kernel = self.describer(thread)?.kernel?;
        kernel.open_file(kernel.descriptor(thread.argument(0))?)
    }
}
