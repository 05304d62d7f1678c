//! The guest's processes and their file descriptors, reconstructed from their system calls. This needs no
//! knowledge of the kernel's data structures, which differ between builds.

use std::collections::BTreeMap;
use std::sync::Arc;

use chaosrun_model::ModelRule;
use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::table::{CallObject, kinds, object, syncs_by_flag};
use super::{
    CallKind, RAX, RSP, ThreadIdentity, ThreadView, TracedCall, displaced, file_role, mix,
};
use crate::model::MachineModel;
use crate::validate::{Validity, require, require_counters};

/// The limits on tracked threads, and on descriptor numbers. Calls beyond them are not traced.
const THREADS_MAX: usize = 4096;
const DESCRIPTORS_MAX: u64 = 4096;
const CLONES_MAX: usize = 256;
/// The limit on the shared mappings of a process. An `msync` of any other has no file.
const MAPPINGS_MAX: usize = 4096;
const AT_FDCWD: i32 = -100;
const CLONE_FILES: u64 = 0x400;
const O_DSYNC: u64 = 0x1000;
/// AF_INET and AF_INET6.
const IP_FAMILIES: [u64; 2] = [2, 10];
/// F_DUPFD and F_DUPFD_CLOEXEC.
const DUP_COMMANDS: [u32; 2] = [0, 1030];
/// chaosrun's own programs. Init, which has no `execve` after tracing begins, has the empty name.
const UNTRACED_PROGRAMS: [&str; 2] = ["", "chaosrun-guest"];

/// An open file or IP socket.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum OpenFile {
    File {
        path: Arc<str>,
        template: u64,
        syncs_writes: bool,
    },
    Socket {
        port: u16,
        is_client: bool,
    },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct TracedProcess {
    program: Arc<str>,
    directory: Arc<str>,
    files: Arc<BTreeMap<u32, OpenFile>>,
    /// The shared mappings of files by their start, each with its end.
    mappings: Arc<BTreeMap<u64, (u64, OpenFile)>>,
    /// The number of threads, including those that have not run yet.
    threads: u32,
    /// The program of an `execve` that has not failed so far.
    next_program: Option<Arc<str>>,
}

/// A thread that has been requested, but has not reached user mode.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct PendingClone {
    rip: u64,
    rsp: u64,
    process: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct TaskTable {
    /// The per-CPU offset of the running thread's kernel stack, which identifies the thread.
    stack_variable: Option<u64>,
    /// The process of each thread.
    threads: BTreeMap<u64, u64>,
    processes: BTreeMap<u64, TracedProcess>,
    clones: Vec<PendingClone>,
    /// The last new thread. A page fault makes it return to its first instruction twice.
    newest_thread: u64,
    /// The threads in `execve`, with their old page tables.
    executing: BTreeMap<u64, u64>,
    next_process: u64,
    pub model: MachineModel,
}

impl TaskTable {
    /// The number of threads of all programs but init.
    pub fn thread_count(&self) -> u64 {
        let programs = self
            .processes
            .values()
            .filter(|process| !process.program.is_empty());
        programs.map(|process| u64::from(process.threads)).sum()
    }

    fn thread_id(&mut self, thread: ThreadView<'_>) -> Option<u64> {
        if self.stack_variable.is_none() {
            // Linux's entry code loads RSP from GS, at an absolute or a RIP-relative address.
            let (entry, code) = (thread.0.lstar, thread.bytes::<96>(thread.0.lstar)?);
            self.stack_variable = (0..)
                .zip(code.windows(9))
                .find_map(|(at, bytes)| match *bytes {
                    [0x65, 0x48, 0x8b, 0x24, 0x25, a, b, c, d] => Some(displaced(0, [a, b, c, d])),
                    [0x65, 0x48, 0x8b, 0x25, a, b, c, d, _] => {
                        Some(displaced(entry.wrapping_add(at + 8), [a, b, c, d]))
                    }
                    _ => None,
                });
        }
        thread.word(thread.0.kernel_gs_base.wrapping_add(self.stack_variable?))
    }

    fn process(&mut self, thread: ThreadView<'_>) -> Option<&mut TracedProcess> {
        let id = self.thread_id(thread)?;
        let process = self.processes.get_mut(self.threads.get(&id)?)?;
        if self
            .executing
            .get(&id)
            .is_some_and(|root| *root != thread.0.cr3 >> 12)
        {
            self.executing.remove(&id);
            process.program = process.next_program.take().unwrap_or_default();
            // Close-on-exec flags are not tracked, and programs set them on nearly everything.
            Arc::make_mut(&mut process.files).split_off(&3);
            process.mappings = Arc::default();
        }
        Some(process)
    }

    /// The thread's process, unless it is one of chaosrun's own.
    fn traced_process(&mut self, thread: ThreadView<'_>) -> Option<&TracedProcess> {
        let process = &*self.process(thread)?;
        (!UNTRACED_PROGRAMS.contains(&&*process.program)).then_some(process)
    }

    /// The name of the thread's program, if its calls are traced.
    pub fn program(&mut self, thread: ThreadView<'_>) -> Option<&str> {
        Some(&self.traced_process(thread)?.program)
    }

    pub fn identify(&mut self, view: ThreadView<'_>) -> Option<ThreadIdentity> {
        let thread = self.thread_id(view)?;
        let process = self.threads.get(&thread).copied().unwrap_or(0);
        let (program, file) = self.process(view).map_or_else(Default::default, |it| {
            (
                Arc::clone(&it.program),
                it.get(view.argument(0)).and_then(OpenFile::path).cloned(),
            )
        });
        Some(ThreadIdentity {
            thread,
            process,
            program,
            file,
            ..ThreadIdentity::default()
        })
    }

    pub fn open_files(&mut self, thread: ThreadView<'_>) -> Vec<(u32, Arc<str>)> {
        let files = self.process(thread).into_iter().flat_map(|it| &*it.files);
        files
            .filter_map(|(fd, file)| Some((*fd, Arc::clone(file.path()?))))
            .collect()
    }

    /// Removes one thread from a process, and the process with its last thread.
    fn leave(&mut self, id: u64) {
        if let Some(process) = self.processes.get_mut(&id) {
            process.threads -= 1;
            if process.threads == 0 {
                self.processes.remove(&id);
            }
        }
    }

    fn forget_thread(&mut self, id: u64) {
        self.executing.remove(&id);
        if let Some(process) = self.threads.remove(&id) {
            self.leave(process);
        }
    }

    pub fn on_entry(&mut self, number: Sysno, thread: ThreadView<'_>) -> Option<()> {
        let (first, second) = (thread.argument(0), thread.argument(1));
        match number {
            Sysno::fork | Sysno::vfork => self.on_clone(thread, 0, 0)?,
            Sysno::clone => self.on_clone(thread, first, second)?,
            Sysno::clone3 => {
                let field = |index: u64| thread.word(first.wrapping_add(8 * index));
                self.on_clone(thread, field(0)?, field(5)?.wrapping_add(field(6)?))?;
            }
            Sysno::execveat if !self.model.has(ModelRule::MoreTracedCalls) => {}
            Sysno::execve | Sysno::execveat => {
                let path = thread.string(if number == Sysno::execve {
                    first
                } else {
                    second
                });
                let name = path.rsplit('/').next().filter(|name| !name.is_empty());
                self.process(thread)?.next_program = Some(name.unwrap_or("unknown").into());
                let id = self.thread_id(thread)?;
                self.executing.insert(id, thread.0.cr3 >> 12);
            }
            Sysno::exit | Sysno::exit_group => {
                let id = self.thread_id(thread)?;
                self.forget_thread(id);
            }
            Sysno::munmap if self.model.has(ModelRule::MoreTracedCalls) => {
                self.process(thread)?.unmap(first, second)
            }
            Sysno::close => self.process(thread)?.set(first as u32 as u64, None),
            Sysno::close_range if thread.argument(2) == 0 => {
                let files = Arc::make_mut(&mut self.process(thread)?.files);
                files.retain(|fd, _| !(first as u32..=second as u32).contains(fd));
            }
            Sysno::connect => self.process(thread)?.set_port(thread, true)?,
            _ => {}
        }
        Some(())
    }

    fn on_clone(&mut self, thread: ThreadView<'_>, flags: u64, stack: u64) -> Option<()> {
        let id = self.thread_id(thread)?;
        let process = if flags & CLONE_FILES == 0 {
            let parent = self.process(thread).cloned().unwrap_or_default();
            self.next_process += 1;
            self.processes.insert(
                self.next_process,
                TracedProcess {
                    threads: 1,
                    ..parent
                },
            );
            self.next_process
        } else {
            self.process(thread)?.threads += 1;
            self.threads[&id]
        };
        if self.clones.len() == CLONES_MAX {
            let failed = self.clones.remove(0);
            self.leave(failed.process);
        }
        let rsp = if stack == 0 {
            thread.0.regs[RSP]
        } else {
            stack
        };
        self.clones.push(PendingClone {
            rip: thread.0.rip,
            rsp,
            process,
        });
        self.newest_thread = 0;
        Some(())
    }

    /// Registers the thread if it enters user mode for the first time.
    pub fn adopt(&mut self, thread: ThreadView<'_>) -> Option<()> {
        let start = (thread.0.rip, thread.0.regs[RSP], thread.0.regs[RAX]);
        let index = self
            .clones
            .iter()
            .position(|clone| (clone.rip, clone.rsp, 0) == start)?;
        let id = self
            .thread_id(thread)
            .filter(|id| *id != self.newest_thread)?;
        // A thread that was killed leaves its entry behind until its stack is reused.
        self.forget_thread(id);
        if self.threads.len() == THREADS_MAX {
            self.forget_thread(*self.threads.last_key_value()?.0);
        }
        self.threads.insert(id, self.clones.remove(index).process);
        self.newest_thread = id;
        Some(())
    }

    pub fn on_return(&mut self, number: Sysno, thread: ThreadView<'_>) -> Option<()> {
        if matches!(number, Sysno::execve | Sysno::execveat) {
            let id = self.thread_id(thread)?;
            self.executing.remove(&id);
        }
        let result = Some(thread.0.regs[RAX]).filter(|result| result.cast_signed() >= 0)?;
        let process = self.process(thread)?;
        let file = match number {
            Sysno::open => OpenFile::new(process.path(thread, None, 0), thread.argument(1)),
            Sysno::creat => OpenFile::new(process.path(thread, None, 0), 0),
            Sysno::openat => OpenFile::new(process.path(thread, Some(0), 1), thread.argument(2)),
            Sysno::openat2 => OpenFile::new(
                process.path(thread, Some(0), 1),
                thread.word(thread.argument(2)).unwrap_or(0),
            ),
            Sysno::mmap => {
                let file = process.get(thread.argument(4))?.clone();
                return process.map(result, thread.argument(1), file);
            }
            Sysno::mremap => {
                let file = process.mapped(thread.argument(0))?.clone();
                process.unmap(thread.argument(0), thread.argument(1));
                return process.map(result, thread.argument(2), file);
            }
            Sysno::socket => {
                (IP_FAMILIES.contains(&(thread.argument(0) & 0xffff))).then_some(OpenFile::Socket {
                    port: 0,
                    is_client: false,
                })
            }
            Sysno::bind => return process.set_port(thread, false),
            Sysno::chdir | Sysno::fchdir => {
                process.directory = match number {
                    Sysno::chdir => process.path(thread, None, 0)?.into(),
                    _ => process.get(thread.argument(0))?.path()?.clone(),
                };
                return Some(());
            }
            Sysno::fcntl if !DUP_COMMANDS.contains(&(thread.argument(1) as u32)) => return None,
            // A duplicate, or a connection that inherits the port of its listener.
            _ => process.get(thread.argument(0)).cloned(),
        };
        process.set(result, file);
        Some(())
    }

    /// Whether the call may flush a disk.
    pub fn is_flushing(&mut self, number: Sysno, kind: CallKind, thread: ThreadView<'_>) -> bool {
        let descriptor = match object(number, self.model) {
            CallObject::Descriptor(index) => index,
            _ => 2,
        };
        let syncs_writes = |process: &mut TracedProcess| {
            matches!(
                process.get(thread.argument(descriptor)),
                Some(OpenFile::File {
                    syncs_writes: true,
                    ..
                })
            )
        };
        kind.is_sync()
            || syncs_by_flag(number, thread, self.model)
            || kind == CallKind::Write && self.process(thread).is_some_and(syncs_writes)
    }

    /// Describes a call, unless it is not traced. The kernel preserves the arguments, so this also works
    /// when the call returns.
    pub fn describe(&mut self, number: Sysno, thread: ThreadView<'_>) -> Option<TracedCall> {
        let model = self.model;
        let process = self.traced_process(thread)?;
        let [on_file, mut on_socket] = kinds(number, thread, model);
        let descriptor = |index| process.get(thread.argument(index)).cloned();
        let file = match object(number, model) {
            CallObject::Everything => None,
            CallObject::Mapping => process.mapped(thread.argument(0)).cloned(),
            CallObject::Descriptor(index) => Some(descriptor(index)?),
            CallObject::Path { directory, name } => {
                Some(OpenFile::new(process.path(thread, directory, name), 0)?)
            }
            CallObject::Spliced if descriptor(2).is_some() => descriptor(2),
            CallObject::Spliced => {
                on_socket = Some(CallKind::Receive);
                Some(descriptor(0).filter(|input| input.path().is_none())?)
            }
        };
        let (kind, port, target) = match file {
            None => (on_file?, None, 0),
            Some(OpenFile::File { ref path, .. }) if model.has(ModelRule::FileRoles) => (
                on_file?,
                None,
                file_role(path).bytes().map(u64::from).fold(0, mix),
            ),
            Some(OpenFile::File { template, .. }) => (on_file?, None, template),
            Some(OpenFile::Socket { port, is_client }) => {
                // A socket that has been neither bound nor connected belongs to a client.
                let (port, is_client) = match port == 0 && model.has(ModelRule::DatagramPorts) {
                    true => destination_port(number, thread)
                        .map_or((port, is_client), |port| (port, true)),
                    false => (port, is_client),
                };
                // An event loop sends everything from one place, but the size hints at the message type.
                let has_size = matches!(number, Sysno::write | Sysno::sendto);
                let size = if has_size {
                    (thread.argument(2) | 1).ilog2() / 2
                } else {
                    0
                };
                let target = u64::from(size) << 17 | u64::from(port) << 1 | u64::from(is_client);
                (on_socket?, Some(port).filter(|port| *port != 0), target)
            }
        };
        // Scenarios have one name for both kinds of lock call.
        let named = if kind.is_lock() { CallKind::Lock } else { kind };
        let context = [named as u64, target, thread.stack_hash()];
        let site = process
            .program
            .bytes()
            .map(u64::from)
            .chain(context)
            .fold(0, mix);
        Some(TracedCall {
            kind,
            program: Arc::clone(&process.program),
            file: file.as_ref().and_then(OpenFile::path).cloned(),
            port,
            site: (site >> 32) as u32,
        })
    }

    pub fn validate(&self) -> Validity {
        let is_counted = |process: &TracedProcess| {
            (1..=THREADS_MAX + CLONES_MAX).contains(&(process.threads as usize))
        };
        let bounded = self.threads.len() <= THREADS_MAX && self.clones.len() <= CLONES_MAX;
        require(
            bounded && self.processes.values().all(is_counted),
            "a thread count is out of range",
        )?;
        require_counters(&[self.next_process])
    }
}

impl TracedProcess {
    fn get(&self, fd: u64) -> Option<&OpenFile> {
        self.files.get(&(fd as u32))
    }

    fn set(&mut self, fd: u64, file: Option<OpenFile>) {
        match file {
            Some(file) if fd < DESCRIPTORS_MAX => {
                _ = Arc::make_mut(&mut self.files).insert(fd as u32, file)
            }
            None if self.get(fd).is_some() => {
                _ = Arc::make_mut(&mut self.files).remove(&(fd as u32))
            }
            _ => {}
        }
    }

    fn mapped(&self, address: u64) -> Option<&OpenFile> {
        let (_, (end, file)) = self.mappings.range(..=address).next_back()?;
        (address < *end).then_some(file)
    }

    fn map(&mut self, start: u64, length: u64, file: OpenFile) -> Option<()> {
        self.unmap(start, length);
        let has_room = self.mappings.len() < MAPPINGS_MAX && file.path().is_some();
        has_room.then(|| {
            _ = Arc::make_mut(&mut self.mappings)
                .insert(start, (start.saturating_add(length), file))
        })
    }

    /// Forgets the mappings that start in a range, apart from what extends beyond it.
    fn unmap(&mut self, start: u64, length: u64) {
        let until = start.saturating_add(length);
        while let Some((&first, _)) = self.mappings.range(start..until).next() {
            let mappings = Arc::make_mut(&mut self.mappings);
            let rest = mappings.remove(&first).filter(|(end, _)| *end > until);
            mappings.extend(rest.map(|rest| (until, rest)));
        }
    }

    /// Records the port that is passed to `bind` or `connect`.
    fn set_port(&mut self, thread: ThreadView<'_>, is_client: bool) -> Option<()> {
        let port = u16::from_be_bytes(thread.bytes(thread.argument(1).wrapping_add(2))?);
        let fd = u64::from(thread.argument(0) as u32);
        (self.get(fd)?.path().is_none())
            .then(|| self.set(fd, Some(OpenFile::Socket { port, is_client })))
    }

    /// Resolves the path in argument `name` against the descriptor in argument `directory`. Symbolic links
    /// are not followed.
    fn path(
        &self,
        thread: ThreadView<'_>,
        directory: Option<usize>,
        name: usize,
    ) -> Option<String> {
        let name = thread.string(thread.argument(name));
        let base = match directory.map(|index| thread.argument(index)) {
            _ if name.starts_with('/') => "",
            Some(fd) if fd as i32 != AT_FDCWD => self.get(fd)?.path()?,
            _ => &self.directory,
        };
        let mut parts = Vec::new();
        for part in base.split('/').chain(name.split('/')) {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop(),
                part => parts.push(part),
            }
        }
        Some(format!("/{}", parts.join("/"))).filter(|path| path.len() < super::PATH_MAX)
    }
}

impl OpenFile {
    /// Returns `None` for pseudo-files, and for the files through which programs report to chaosrun.
    fn new(path: Option<String>, flags: u64) -> Option<Self> {
        let path = path?;
        let is_under = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
        if is_under(&["/proc/", "/sys/", "/dev/", "/run/chaosrun/"])
            && !is_under(&["/dev/vd", "/dev/disk/"])
        {
            return None;
        }
        // Words with digits are sequence numbers or temporary names.
        let words = path.split(|letter: char| !letter.is_alphanumeric());
        let stable = words.filter(|word| word.chars().all(char::is_alphabetic));
        Some(Self::File {
            template: stable.flat_map(str::bytes).map(u64::from).fold(0, mix),
            path: path.into(),
            syncs_writes: flags & O_DSYNC != 0,
        })
    }

    fn path(&self) -> Option<&Arc<str>> {
        match self {
            Self::File { path, .. } => Some(path),
            Self::Socket { .. } => None,
        }
    }
}

/// The port in the address that a call sends to, if it has one.
fn destination_port(number: Sysno, thread: ThreadView<'_>) -> Option<u16> {
    let address = match number {
        Sysno::sendto => thread.argument(4),
        // The address is the first field of a message's header.
        Sysno::sendmsg | Sysno::sendmmsg => u64::from_le_bytes(thread.bytes(thread.argument(1))?),
        _ => return None,
    };
    Some(u16::from_be_bytes(thread.bytes(address.wrapping_add(2))?))
}
