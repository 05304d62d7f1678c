//! The earlier calls of a timeline that decide where an outside path or descriptor leads. Timelines that
//! differ in them have different routes, and are examined separately.

use std::collections::BTreeSet;

use chaosrun_vmm::machine::ProbedThread;
use chaosrun_vmm::trace::file_role;
use syscalls::Sysno;
use twox_hash::XxHash3_64;

use super::{arguments, read_name};

/// The offset of `msg_controllen` in a `msghdr`.
const CONTROL_LENGTH: u64 = 40;

#[derive(Clone, Default)]
pub(super) struct AliasHistory {
    /// Hashes of the links, mounts, roots and sent descriptors of this boot.
    aliases: BTreeSet<u64>,
    /// Those of earlier boots, if there were any. Links survive on a root disk.
    older: Option<BTreeSet<u64>>,
    /// The roles of the names that were removed or replaced, without their directories.
    replaced: BTreeSet<String>,
    /// The descriptors that were open on a mounted disk when a program was executed.
    inheritable: BTreeSet<u32>,
}

impl AliasHistory {
    pub fn reboot(&mut self) {
        self.older.get_or_insert_default().append(&mut self.aliases);
    }

    /// Notes a call that is not traced to a disk. `held` lists the descriptors of a disk that it can pass on.
    pub fn on_call(&mut self, thread: &ProbedThread<'_>, number: Sysno, held: &[u32]) {
        use Sysno::*;
        let arguments = arguments(thread);
        let role = |&index: &usize| {
            file_role(&String::from_utf8_lossy(&read_name(
                thread,
                arguments[index],
            )))
        };
        let has_control =
            || thread.read(arguments[1].wrapping_add(CONTROL_LENGTH), 8) != Some(vec![0; 8]);
        let names: &[usize] = match number {
            // The tracer follows the standard streams.
            execve | execveat => return self.inheritable.extend(held.iter().filter(|it| **it > 2)),
            sendmsg | sendmmsg if !held.is_empty() && has_control() => &[],
            setns | pidfd_getfd | move_mount => &[],
            chroot | umount2 | unlink => &[0],
            unlinkat => &[1],
            symlink | mount | pivot_root | rename => &[0, 1],
            symlinkat => &[0, 2],
            renameat | renameat2 => &[1, 3],
            _ => return,
        };
        let roles = Vec::from_iter(names.iter().map(role));
        if let unlink | unlinkat | rename | renameat | renameat2 = number {
            let names = roles
                .iter()
                .filter_map(|role| role.rsplit('/').find(|it| !it.is_empty()));
            self.replaced.extend(names.map(str::to_owned));
        } else {
            let alias = format!("{} {number} {roles:?}", thread.identity.program);
            self.aliases.insert(XxHash3_64::oneshot(alias.as_bytes()));
        }
    }

    /// The route of a program to the role of a path, or to the number of a descriptor.
    pub fn route(&self, program: &str, target: &str) -> u64 {
        let is_uncertain = |name: &&str| {
            self.replaced.contains(*name)
                || name.parse().is_ok_and(|it| self.inheritable.contains(&it))
        };
        let uncertain = Vec::from_iter(target.split('/').filter(is_uncertain));
        let route = (program, target, uncertain, &self.aliases, &self.older);
        XxHash3_64::oneshot(format!("{route:?}").as_bytes())
    }
}
