//! The system call tracer, which reads a guest's entry code, per-CPU data, arguments and stacks.

use chaosrun_vmm::trace::CallTrap;

use super::cluster::{self, ClusterStep, guest_steps};
use super::guest::{DATA, GuestAction, STACK};
use crate::FuzzTarget;

/// An input is a script of writes to RAM, system calls with their results, and traps.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "syscall_tracer",
    run: |input| {
        cluster::run(input, |action| {
            matches!(
                action,
                GuestAction::Copy(..)
                    | GuestAction::SwitchAddressSpace
                    | GuestAction::Syscall { .. }
            )
        });
    },
    seeds: || {
        let mut trapped = until_trap();
        trapped.extend([
            ClusterStep::Reload,
            ClusterStep::Release(10, Some(5)),
            ClusterStep::Run(255),
        ]);
        vec![
            super::encode(&guest_steps(program())),
            super::encode(&trapped),
        ]
    },
    max_len: 1024,
    test_runs: 1000,
};

const PATH: u32 = DATA + 0x100;
const CALLER: u32 = DATA + 0x200;

/// Starts a process that uses a file and a socket.
fn program() -> Vec<GuestAction> {
    let call =
        |thread, previous_result, number: i64, [first, second]: [u32; 2]| GuestAction::Syscall {
            thread,
            previous_result,
            number: number as u16,
            arguments: [first.into(), second.into(), 0, 0],
        };
    let frames = (1..5).flat_map(|depth| [STACK + 16 * depth, CALLER + 5]);
    vec![
        GuestAction::Copy(PATH, b"/data/../wal.1\0".to_vec()),
        // A call to an entry of a procedure linkage table.
        GuestAction::Copy(CALLER, vec![0xe8, 0, 0, 0, 0, 0xff, 0x25, 0, 0, 0, 0]),
        GuestAction::Copy(
            STACK,
            frames
                .flat_map(|word| u64::from(word).to_le_bytes())
                .collect(),
        ),
        call(1, 0, libc::SYS_fork, [0, 0]),
        call(2, 0, libc::SYS_execve, [PATH, 0]),
        GuestAction::SwitchAddressSpace,
        call(2, 0, libc::SYS_open, [PATH, 0]),
        call(2, 3, libc::SYS_fsync, [3, 0]),
        call(2, 0, libc::SYS_rename, [PATH, PATH]),
        call(2, 0, libc::SYS_socket, [2, 0]),
        call(2, 4, libc::SYS_connect, [4, PATH]),
        call(2, 0, libc::SYS_write, [4, PATH]),
        call(2, 1, libc::SYS_clone, [0x400, 0]),
        call(3, 0, libc::SYS_close, [3, 0]),
        call(3, 0, libc::SYS_exit, [0, 0]),
    ]
}

/// A script that ends with the machine stopped at a trap.
pub(super) fn until_trap() -> Vec<ClusterStep> {
    let mut trap = CallTrap::default();
    (trap.program, trap.skip) = (Some("wal*".to_owned()), 3);
    [vec![ClusterStep::ArmTrap(trap)], guest_steps(program())].concat()
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::trace::CallKind;

    use super::*;

    #[test]
    fn the_seed_is_traced_and_trapped() {
        let mut world = cluster::after(&until_trap());
        let kinds: Vec<_> = world
            .take_observed_calls()
            .map(|event| event.call.kind)
            .collect();
        assert_eq!(
            kinds,
            [CallKind::Fsync, CallKind::Rename, CallKind::Connect]
        );
        assert_eq!(world.take_trapped_calls()[0].call.kind, CallKind::Send);
    }
}
