//! The seccomp filter: a list of allowed system calls.
//!
//! All others fail with `ENOSYS`, on which C libraries fall back from newer calls to the listed ones. In
//! particular they replace `clone3`, whose flags a filter cannot read, with `clone`.

use std::collections::BTreeMap;

use libc::*;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule, TargetArch,
};

use crate::SandboxPolicy;

#[rustfmt::skip]
const UNCONDITIONAL: &[c_long] = &[
    // Memory.
    SYS_brk, SYS_mmap, SYS_mprotect, SYS_mremap, SYS_munmap, SYS_memfd_create, SYS_membarrier,
    // Threads and signals.
    SYS_futex, SYS_sched_yield, SYS_sched_getaffinity, SYS_set_robust_list, SYS_rseq, SYS_exit,
    SYS_exit_group, SYS_wait4, SYS_rt_sigaction, SYS_rt_sigprocmask, SYS_rt_sigreturn, SYS_sigaltstack,
    SYS_restart_syscall,
    // Clocks, and facts about this process.
    SYS_clock_gettime, SYS_clock_getres, SYS_gettimeofday, SYS_time, SYS_clock_nanosleep, SYS_nanosleep,
    SYS_getpid, SYS_gettid, SYS_getuid, SYS_geteuid, SYS_getgid, SYS_getegid, SYS_getcpu, SYS_getcwd,
    SYS_getrusage, SYS_getrandom, SYS_uname, SYS_sysinfo,
    // Open descriptors.
    SYS_read, SYS_readv, SYS_pread64, SYS_write, SYS_writev, SYS_pwrite64, SYS_lseek, SYS_close, SYS_dup,
    SYS_fstat, SYS_fsync, SYS_fdatasync, SYS_ftruncate, SYS_flock, SYS_getdents64, SYS_pipe, SYS_pipe2,
    SYS_poll, SYS_ppoll, SYS_select, SYS_pselect6, SYS_eventfd2, SYS_epoll_create1, SYS_epoll_ctl,
    SYS_epoll_wait, SYS_epoll_pwait,
    // Open sockets, such as the dashboard's.
    SYS_accept4, SYS_recvfrom, SYS_recvmsg, SYS_shutdown, SYS_getsockname, SYS_getpeername, SYS_getsockopt,
    // Paths. Landlock checks these changes, but would not check `chmod`, `chown`, `utime` or `setxattr`.
    SYS_stat, SYS_lstat, SYS_newfstatat, SYS_statx, SYS_access, SYS_faccessat, SYS_readlink, SYS_readlinkat,
    SYS_mkdir, SYS_mkdirat, SYS_rmdir, SYS_unlink, SYS_unlinkat, SYS_rename, SYS_renameat, SYS_renameat2,
];

/// The `type` byte of KVM's ioctl numbers, in place.
const KVM_IOCTLS: c_int = 0xae00;
const SOCKET_TYPE_MASK: c_int = 0xf;

/// An argument's index, a mask, and the value that the masked argument must have.
type ArgumentTest = (u8, u64, u64);

/// Tests some bits of an `int` argument. The kernel ignores the upper half of its register.
fn masked(index: u8, mask: c_int, value: c_int) -> ArgumentTest {
    (
        index,
        mask.cast_unsigned().into(),
        value.cast_unsigned().into(),
    )
}

fn is(index: u8, value: c_int) -> ArgumentTest {
    masked(index, -1, value)
}

/// A call is allowed if it passes all tests of one of its entries.
#[derive(Default)]
struct AllowedCalls(Vec<(c_long, Vec<ArgumentTest>)>);

impl AllowedCalls {
    fn add(&mut self, call: c_long, tests: &[ArgumentTest]) {
        self.0.push((call, tests.to_vec()));
    }

    fn add_values(&mut self, call: c_long, index: u8, values: &[c_int]) {
        values
            .iter()
            .for_each(|value| self.add(call, &[is(index, *value)]));
    }

    fn add_own_process(&mut self) {
        let pid = std::process::id().cast_signed();
        let namespaces = CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWNET;
        self.add(
            SYS_clone,
            &[masked(0, CLONE_THREAD | namespaces, CLONE_THREAD)],
        );
        self.add(SYS_tgkill, &[is(0, pid)]);
        self.add(SYS_kill, &[is(0, pid)]);
        // Ctrl-Z at the debugger's prompt.
        self.add(SYS_kill, &[is(0, 0), is(1, SIGTSTP)]);
        self.add(SYS_sched_setaffinity, &[is(0, 0)]);
        self.add(SYS_prlimit64, &[is(0, 0), (2, u64::MAX, 0)]);
        self.add_values(SYS_prctl, 0, &[PR_SET_NAME, PR_GET_NAME, PR_SET_VMA]);
        // Higher values let root take physical memory offline.
        self.add(SYS_madvise, &[masked(2, !31, 0)]);
    }

    fn add_files(&mut self) {
        for (call, flags) in [(SYS_open, 1), (SYS_openat, 2)] {
            // Landlock does not check access mode 3, nor before Linux 6.2 a read-only open that truncates.
            self.add(call, &[masked(flags, 3 | O_TRUNC, O_RDONLY)]);
            self.add(call, &[masked(flags, 3, O_WRONLY)]);
            self.add(call, &[masked(flags, 3, O_RDWR)]);
        }
        // Without a path, this is `futimens`.
        self.add(SYS_utimensat, &[(1, u64::MAX, 0)]);
        // Not `F_SETOWN`, which signals other processes, or `TIOCSTI`, which types into the user's shell.
        self.add_values(
            SYS_fcntl,
            1,
            &[
                F_GETFD,
                F_SETFD,
                F_GETFL,
                F_SETFL,
                F_DUPFD_CLOEXEC,
                F_ADD_SEALS,
            ],
        );
        let terminal = [
            TCGETS, TCSETS, TCSETSW, TCSETSF, TCGETS2, TCSETS2, TCSETSW2, TCSETSF2, TIOCGWINSZ,
        ];
        for request in terminal.into_iter().chain([FIONBIO, FIONREAD, FIOCLEX]) {
            self.add(SYS_ioctl, &[is(1, request as c_int)]);
        }
    }

    fn add_sockets(&mut self, policy: &SandboxPolicy) {
        // A pair of datagram sockets could send to any local address.
        self.add(
            SYS_socketpair,
            &[is(0, AF_UNIX), masked(1, SOCKET_TYPE_MASK, SOCK_STREAM)],
        );
        // TCP Fast Open connects without `connect`.
        for (call, flags) in [(SYS_sendto, 3), (SYS_sendmsg, 2), (SYS_sendmmsg, 3)] {
            self.add(call, &[masked(flags, MSG_FASTOPEN, 0)]);
        }
        // Other options let root rewrite the firewall.
        let mut options = vec![
            (IPPROTO_TCP, TCP_NODELAY),
            (SOL_SOCKET, SO_RCVTIMEO),
            (SOL_SOCKET, SO_SNDTIMEO),
        ];
        // Landlock ignores other protocols, such as SCTP and Multipath TCP.
        let mut kinds = Vec::new();
        if !policy.connect_ports.is_empty() {
            kinds.extend([(SOCK_STREAM, 0), (SOCK_STREAM, IPPROTO_TCP)]);
            options.push((SOL_SOCKET, SO_KEEPALIVE));
            self.add(SYS_connect, &[]);
        }
        if policy.dns {
            kinds.extend([(SOCK_DGRAM, 0), (SOCK_DGRAM, IPPROTO_UDP)]);
            options.extend([
                (IPPROTO_IP, IP_RECVERR),
                (IPPROTO_IPV6, IPV6_RECVERR),
                (IPPROTO_IPV6, IPV6_V6ONLY),
            ]);
            // musl's resolver binds its socket.
            self.add(SYS_bind, &[]);
        }
        for (kind, protocol) in kinds {
            for family in [AF_INET, AF_INET6] {
                self.add(
                    SYS_socket,
                    &[
                        is(0, family),
                        masked(1, SOCKET_TYPE_MASK, kind),
                        is(2, protocol),
                    ],
                );
            }
        }
        for (level, name) in options {
            self.add(SYS_setsockopt, &[is(1, level), is(2, name)]);
        }
    }

    fn compile(self) -> Result<BpfProgram, BackendError> {
        let condition = |(index, mask, value)| {
            SeccompCondition::new(
                index,
                SeccompCmpArgLen::Qword,
                SeccompCmpOp::MaskedEq(mask),
                value,
            )
        };
        let mut rules: BTreeMap<c_long, Vec<SeccompRule>> = BTreeMap::new();
        for (call, tests) in self.0 {
            let alternatives = rules.entry(call).or_default();
            if !tests.is_empty() {
                alternatives.push(SeccompRule::new(
                    tests.into_iter().map(condition).collect::<Result<_, _>>()?,
                )?);
            }
        }
        let denied = SeccompAction::Errno(ENOSYS.cast_unsigned());
        SeccompFilter::new(rules, denied, SeccompAction::Allow, TargetArch::x86_64)?.try_into()
    }
}

/// Installs the filter on all threads.
pub fn restrict(policy: &SandboxPolicy) -> Result<(), String> {
    let mut allowed = AllowedCalls::default();
    UNCONDITIONAL
        .iter()
        .for_each(|call| allowed.add(*call, &[]));
    allowed.add_own_process();
    allowed.add_files();
    allowed.add_sockets(policy);
    if policy.kvm {
        allowed.add(SYS_ioctl, &[masked(1, 0xff00, KVM_IOCTLS)]);
        // The watchdog.
        for call in [SYS_timer_create, SYS_timer_settime, SYS_timer_delete] {
            allowed.add(call, &[]);
        }
    }
    let program = allowed.compile().expect("the filter is valid");
    seccompiler::apply_filter_all_threads(&program)
        .map_err(|error| format!("seccomp is unavailable: {error}"))
}
