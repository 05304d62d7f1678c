//! The calls that change something which the tracer does not attribute to a mounted disk. Most go to pipes
//! and temporary files. But the tracer knows a file only by the path that opened it, so some reach a disk
//! through a symbolic link, a bind mount, `chroot`, a passed descriptor or asynchronous I/O.

mod aliases;
mod async_io;
pub(crate) mod host_files;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::file_role;
use syscalls::Sysno;

use self::aliases::AliasHistory;
use self::async_io::RingQueues;
use self::host_files::host_files;
use crate::internal::ThreadTransition;
use crate::outcome::text::line;
use crate::plan::Plan;

pub(super) const RAX: usize = 0;

fn arguments(thread: &ProbedThread<'_>) -> [u64; 6] {
    [7, 6, 2, 10, 8, 9].map(|index| thread.regs[index])
}

fn read_name(thread: &ProbedThread<'_>, address: u64) -> Vec<u8> {
    let byte = |offset: u64| Some(thread.read(address.wrapping_add(offset), 1)?[0]);
    (0..libc::PATH_MAX as u64)
        .map_while(|offset| byte(offset).filter(|it| *it != 0))
        .collect()
}

/// What a probe has learned since the node was ready. A branch continues with that of its snapshot.
#[derive(Clone, Default)]
pub(crate) struct OutsideContext {
    aliases: AliasHistory,
    rings: RingQueues,
}

/// What a call changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum ChangedObject {
    Descriptor(u64),
    Path {
        /// The descriptor that a relative name starts at.
        directory: u64,
        name: Vec<u8>,
        follows_link: bool,
    },
}

/// The first change of a process to one object.
#[doc(hidden)]
pub struct OutsideChange {
    pub entry: ThreadTransition,
    pub object: ChangedObject,
    /// The path that opened a descriptor, if it is known.
    pub file: Option<String>,
    pub description: String,
}

/// Collects the outside changes of one node.
#[derive(Default)]
#[doc(hidden)]
pub struct OutsideChangeProbe {
    pub mounts: Vec<String>,
    /// A call by a thread that sees the disks at their mount points.
    pub inside_call: Option<ThreadTransition>,
    pub changes: Vec<OutsideChange>,
    /// The paths on the disks that are named like the [`host_files()`], each with the last call that used it.
    pub namesakes: Vec<(PathBuf, Option<ThreadTransition>)>,
    /// The programs that may have used asynchronous I/O for a file, each with its interface.
    pub async_io: BTreeSet<String>,
    /// Hashes of a program, the role of a file or the number of a descriptor, and the calls that decide
    /// where that leads. Unlike the changes, they recur in other timelines.
    pub routes: BTreeSet<u64>,
    pub(crate) context: OutsideContext,
    /// The changed objects by process and page table, while their names and numbers keep their meaning.
    known: BTreeMap<(u64, u64), BTreeSet<ChangedObject>>,
}

fn changed_object(thread: &ProbedThread<'_>, number: Sysno) -> Option<ChangedObject> {
    use Sysno::*;
    let [first, second, third, fourth, ..] = arguments(thread);
    let here = libc::AT_FDCWD as u64;
    let changes = |flags: u64| flags as i32 & (libc::O_CREAT | libc::O_TRUNC) != 0;
    let (directory, address) = match number {
        write | writev | pwrite64 | pwritev | pwritev2 | sendfile | fsync | fdatasync
        | ftruncate | fallocate => return Some(ChangedObject::Descriptor(first)),
        copy_file_range | splice => return Some(ChangedObject::Descriptor(third)),
        open if changes(second) => (here, first),
        openat if changes(third) => (first, second),
        openat2 if thread.identity.call.is_some() => (first, second),
        creat | truncate | mkdir | rmdir | unlink => (here, first),
        rename | link | symlink => (here, second),
        mkdirat | unlinkat => (first, second),
        symlinkat => (second, third),
        renameat | renameat2 | linkat => (third, fourth),
        _ => return None,
    };
    Some(ChangedObject::Path {
        directory,
        name: Some(read_name(thread, address))
            .filter(|name| !name.is_empty() && name != b"/dev/null")?,
        follows_link: matches!(number, open | openat | openat2 | creat | truncate),
    })
}

impl OutsideChangeProbe {
    #[doc(hidden)]
    pub fn new(plan: &Plan, node: usize) -> Self {
        let disks = plan.nodes[node].disks.iter();
        let mounts = Vec::from_iter(disks.filter_map(|disk| disk.mount.clone()));
        let mut namesakes = Vec::new();
        for (_, name) in host_files(plan) {
            namesakes.extend(mounts.iter().map(|it| (Path::new(it).join(&name), None)));
        }
        Self {
            mounts,
            namesakes,
            ..Self::default()
        }
    }

    fn add_route(&mut self, program: &str, target: &str) {
        self.routes
            .insert(self.context.aliases.route(program, target));
    }

    fn is_mounted(&self, file: &str) -> bool {
        self.mounts.iter().any(|it| Path::new(file).starts_with(it))
    }

    fn note(&mut self, thread: &ProbedThread<'_>, number: Sysno) -> Option<()> {
        use Sysno::*;
        let ([first, second, ..], identity) = (arguments(thread), &thread.identity);
        let (program, process) = (&*identity.program, (identity.process, thread.cr3));
        match number {
            // A shell writes to any descriptor through a copy with the number 1.
            dup2 | dup3 if identity.file.is_none() => {
                self.add_route(program, &format!("&/{first}"))
            }
            chdir | fchdir | chroot | close_range | exit_group => _ = self.known.remove(&process),
            symlink | symlinkat | mount | umount2 | setns | pivot_root => self.known.clear(),
            _ => {}
        }
        if let close | dup2 | dup3 = number {
            let closed = ChangedObject::Descriptor(if number == close { first } else { second });
            self.known.get_mut(&process)?.remove(&closed);
        }
        let file = match &identity.call {
            Some(call) => Some(call.file.as_deref()?),
            None => None,
        };
        if let Some(file) = file.filter(|file| self.is_mounted(file)) {
            let mut namesakes = self.namesakes.iter_mut();
            if let Some((_, last)) = namesakes.find(|(path, _)| path == Path::new(file))
                && last.replace(ThreadTransition::of(thread)).is_none()
            {
                self.add_route(program, file);
            }
            self.inside_call
                .get_or_insert_with(|| ThreadTransition::of(thread));
            return None;
        }
        let held = identity
            .passable_files
            .iter()
            .filter(|(_, file)| self.is_mounted(file));
        let held = Vec::from_iter(held.map(|(descriptor, _)| *descriptor));
        self.context.aliases.on_call(thread, number, &held);
        if let rename | renameat | renameat2 = number {
            self.known.clear();
        }
        let object = changed_object(thread, number)?;
        self.known
            .entry(process)
            .or_default()
            .insert(object.clone())
            .then_some(())?;
        let named = |file: &str| (file_role(file), format!("`{}`", line(file, 120)));
        let (target, name) = match (file, &object) {
            (Some(file), _) => named(file),
            (_, ChangedObject::Path { name, .. }) => named(&String::from_utf8_lossy(name)),
            (_, ChangedObject::Descriptor(number)) => {
                (number.to_string(), "a passed descriptor".to_owned())
            }
        };
        self.add_route(program, &target);
        self.changes.push(OutsideChange {
            entry: ThreadTransition::of(thread),
            object,
            file: file.map(str::to_owned),
            description: format!("{} changes through {name}", line(program, 40)),
        });
        Some(())
    }
}

impl MachineProbe for OutsideChangeProbe {
    fn describes_calls(&self) -> bool {
        true
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        if !thread.is_call {
            return self.context.rings.on_return(thread);
        }
        let Some(number) = Sysno::new(thread.regs[RAX] as u32 as usize) else {
            return;
        };
        match &*thread.identity.program {
            // Init mounts the disks at every boot.
            "" if number == Sysno::mount => {
                self.context.aliases.reboot();
                self.context.rings = RingQueues::default();
                self.known.clear();
            }
            "" | "chaosrun-guest" => {}
            program => {
                if let Some(interface) = self.context.rings.on_call(thread, number) {
                    self.add_route(program, interface);
                    self.async_io
                        .insert(format!("{} ({interface})", line(program, 40)));
                }
                if !self.mounts.is_empty() {
                    self.note(thread, number);
                }
            }
        }
    }
}
