//! The guest's processes and their file descriptors, reconstructed from their system calls. This needs no
//! knowledge of the kernel's data structures. If the kernel describes those, they identify the files instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chaosrun_model::ModelRule;
use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::kernel::{BindSources, KernelView};
use super::layout::KernelLayout;
use super::process::{FileMapping, OpenFile, TracedProcess};
use super::{RAX, RSP, ThreadIdentity, ThreadView, displaced};
use crate::model::MachineModel;
use crate::validate::{Validity, require, require_counters};

/// The limit on tracked threads. The calls of any others are not traced.
const THREADS_MAX: usize = 4096;
const CLONES_MAX: usize = 256;
const BINDS_MAX: usize = 256;
const CLONE_FILES: u64 = 0x400;

/// AF_INET and AF_INET6.
const IP_FAMILIES: [u64; 2] = [2, 10];
/// F_DUPFD and F_DUPFD_CLOEXEC.
const DUP_COMMANDS: [u32; 2] = [0, 1030];
/// chaosrun's own programs. Init, which has no `execve` after tracing begins, has the empty name.
const UNTRACED_PROGRAMS: [&str; 2] = ["", "chaosrun-guest"];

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
    /// `None` until the first program starts. The inner `None` is for a kernel that does not describe itself.
    layout: Option<Option<Arc<KernelLayout>>>,
    binds: BindSources,
    pub model: MachineModel,
}

impl TaskTable {
    /// The table for the next boot, which has the same kernel.
    pub fn after_power_off(&self) -> Self {
        Self {
            layout: self.layout.clone(),
            ..Self::default()
        }
    }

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
            let entry = thread.0.lstar;
            let code = thread.bytes::<96>(thread.0.lstar)?;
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

    /// The thread's process, unless it is one of chaosrun's own, and what the kernel knows about its files.
    pub fn traced_process<'a>(
        &'a mut self,
        thread: ThreadView<'a>,
    ) -> Option<(&'a TracedProcess, Option<KernelView<'a>>)> {
        self.process(thread)?;
        let id = self.thread_id(thread)?;
        let process = self.processes.get(self.threads.get(&id)?)?;
        (!UNTRACED_PROGRAMS.contains(&&*process.program))
            .then(|| (process, self.kernel(thread, process.root)))
    }

    fn kernel<'a>(&'a self, thread: ThreadView<'a>, root: u64) -> Option<KernelView<'a>> {
        Some(KernelView {
            thread,
            layout: self.layout.as_ref()?.as_deref()?,
            root,
            binds: &self.binds,
        })
    }

    /// The name of the thread's program, if its calls are traced.
    pub fn program<'a>(&'a mut self, thread: ThreadView<'a>) -> Option<&'a str> {
        Some(&self.traced_process(thread)?.0.program)
    }

    /// The addresses at which any process has mapped a file on a disk.
    pub fn mapped_ranges(&self) -> Vec<Range<u64>> {
        let mappings = self
            .processes
            .values()
            .flat_map(|process| &*process.mappings);
        let on_disk = mappings.filter(|(_, mapping)| mapping.kernel_file.is_some());
        on_disk
            .filter_map(|(start, mapping)| {
                Some(*start..mapping.end.checked_next_multiple_of(4096)?)
            })
            .collect()
    }

    /// Notes the root of a process in which chaosrun starts a program.
    fn on_start(&mut self, thread: ThreadView<'_>) -> Option<()> {
        if self.layout.is_none() {
            self.layout = Some(KernelLayout::find(thread, self.stack_variable?).map(Arc::new));
        }
        self.process(thread)?.root = self.kernel(thread, 0)?.current_root()?;
        Some(())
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
                if self.model.has(ModelRule::KernelFiles) && self.program(thread).is_none() {
                    self.on_start(thread)?;
                }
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
        match number {
            Sysno::mmap => return self.on_mapping(result, thread),
            Sysno::mount => return self.on_bind(thread),
            _ => {}
        }
        let process = self.process(thread)?;
        let file = match number {
            Sysno::open => OpenFile::new(process.path(thread, None, 0), thread.argument(1)),
            Sysno::creat => OpenFile::new(process.path(thread, None, 0), 0),
            Sysno::openat => OpenFile::new(process.path(thread, Some(0), 1), thread.argument(2)),
            Sysno::openat2 => OpenFile::new(
                process.path(thread, Some(0), 1),
                thread.word(thread.argument(2)).unwrap_or(0),
            ),
            Sysno::mremap => {
                let mut mapping = process.mapped(thread.argument(0))?.clone();
                process.unmap(thread.argument(0), thread.argument(1));
                mapping.end = result.saturating_add(thread.argument(2));
                mapping.origin = mapping
                    .origin
                    .wrapping_add(result)
                    .wrapping_sub(thread.argument(0));
                process.map(result, mapping);
                return Some(());
            }
            Sysno::socket => {
                (IP_FAMILIES.contains(&(thread.argument(0) & 0xffff))).then_some(OpenFile::Socket {
                    port: 0,
                    is_client: false,
                    peer: None,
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
            // A connection inherits the port of its listener.
            Sysno::accept | Sysno::accept4 => {
                let mut connection = process.get(thread.argument(0)).cloned();
                if let Some(OpenFile::Socket { peer, .. }) = &mut connection {
                    *peer = thread.socket_address();
                }
                connection
            }
            // A duplicate.
            _ => process.get(thread.argument(0)).cloned(),
        };
        process.set(result, file);
        Some(())
    }

    fn on_mapping(&mut self, start: u64, thread: ThreadView<'_>) -> Option<()> {
        let descriptor = thread.argument(4);
        let known = self.traced_process(thread).and_then(|(_, kernel)| {
            let address = kernel?.descriptor(descriptor)?;
            let (path, state) = kernel?.open_file(address)?;
            Some((
                OpenFile::new(Some(path), 0)?,
                state.is_on_disk.then_some(address),
            ))
        });
        let process = self.process(thread)?;
        let (file, kernel_file) =
            known.or_else(|| Some((process.get(descriptor)?.clone(), None)))?;
        let mapping = FileMapping {
            end: start.saturating_add(thread.argument(1)),
            origin: start.wrapping_sub(thread.argument(5)),
            file,
            kernel_file,
        };
        process.map(start, mapping);
        Some(())
    }

    /// Keeps the paths of the files that a program has made visible in a second place.
    fn on_bind(&mut self, thread: ThreadView<'_>) -> Option<()> {
        let (dentry, path) = self
            .traced_process(thread)?
            .1?
            .bind_source(&thread.path(thread.argument(0)))?;
        if self.binds.len() < BINDS_MAX {
            self.binds.insert(dentry, path);
        }
        Some(())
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
