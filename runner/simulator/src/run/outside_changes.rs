//! Notices changes at which an exhaustive search cannot inject a fault: asynchronous I/O, and data that a
//! crash test has taken for a program of the host.

mod async_io;
pub mod host_files;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::{CallKind, TracedCall};
use syscalls::Sysno;
use twox_hash::XxHash3_64;

use self::async_io::RingQueues;
use self::host_files::host_files;
use crate::outcome::text::line;
use crate::plan::Plan;
use crate::run::probes::ThreadTransition;

pub(super) const RAX: usize = 0;

fn arguments(thread: &ProbedThread<'_>) -> [u64; 6] {
    [7, 6, 2, 10, 8, 9].map(|index| thread.regs[index])
}

/// What a probe has learned since the node was ready. A branch continues with that of its snapshot.
#[derive(Clone, Default)]
pub(crate) struct OutsideContext {
    rings: RingQueues,
}

/// Collects the outside changes of one node.
#[derive(Default)]
pub struct OutsideChangeProbe {
    /// The mount points of the node's disks.
    pub mounts: Vec<String>,
    /// The paths on the disks that are named like the [`host_files()`], each with the last call that used it.
    pub namesakes: Vec<(PathBuf, Option<ThreadTransition>)>,
    /// The copies of those files, each with whether a call has changed it.
    pub copies: Vec<(PathBuf, bool)>,
    /// The programs that may have used asynchronous I/O for a file, each with its interface.
    pub async_io: BTreeSet<String>,
    /// Hashes of a program and the file or interface that it used. They recur in other timelines.
    pub routes: BTreeSet<u64>,
    pub(crate) context: OutsideContext,
}

impl OutsideChangeProbe {
    /// A probe for the node with this index.
    pub fn new(plan: &Plan, node: usize) -> Self {
        let disks = plan.nodes[node].disks.iter();
        let mut probe = Self {
            mounts: disks.filter_map(|disk| disk.mount.clone()).collect(),
            ..Self::default()
        };
        for (copy, name) in host_files(plan) {
            let namesakes = probe.mounts.iter().map(|it| Path::new(it).join(&name));
            // The directory of the copy may be on a disk too.
            probe
                .namesakes
                .extend(namesakes.filter(|it| *it != copy).map(|it| (it, None)));
            probe.copies.push((copy, false));
        }
        probe
    }

    fn add_route(&mut self, program: &str, target: &str) {
        self.routes.insert(XxHash3_64::oneshot(
            format!("{program} {target}").as_bytes(),
        ));
    }

    fn note(&mut self, thread: &ProbedThread<'_>, call: &TracedCall, file: &str) {
        let path = Path::new(file);
        if let Some((_, last)) = self.namesakes.iter_mut().find(|it| it.0 == path)
            && last.replace(ThreadTransition::of(thread)).is_none()
        {
            self.add_route(&call.program, file);
        }
        if call.kind.is_change()
            && let Some((_, is_changed)) = self.copies.iter_mut().find(|it| it.0 == path)
        {
            *is_changed = true;
            self.add_route(&call.program, file);
        }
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
            "" if number == Sysno::mount => self.context.rings = RingQueues::default(),
            "" | "chaosrun-guest" => {}
            program => {
                if let Some(interface) = self.context.rings.on_call(thread, number) {
                    self.add_route(program, interface);
                    self.async_io
                        .insert(format!("{} ({interface})", line(program, 40)));
                }
                // A program that merely looks for a file has not used it.
                if let Some(call) = thread
                    .identity
                    .call
                    .as_ref()
                    .filter(|it| it.kind != CallKind::Open)
                    && let Some(file) = &call.file
                {
                    self.note(thread, call, file);
                }
            }
        }
    }
}
