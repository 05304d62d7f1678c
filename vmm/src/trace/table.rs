//! What each system call does, and which of its arguments name its file or socket.

use chaosrun_model::ModelRule;
use syscalls::x86_64::Sysno;

use super::{CallKind, ThreadView};
use crate::model::MachineModel;

/// F_SETLK, F_SETLKW and their open file description variants.
const LOCK_COMMANDS: [u32; 4] = [6, 7, 37, 38];
const F_UNLCK: u16 = 2;
const LOCK_UN: u64 = 8;
const MS_SYNC: u64 = 4;
const MAP_SHARED: u64 = 0x01;
const MAP_ANONYMOUS: u64 = 0x20;
/// RWF_DSYNC and RWF_SYNC.
const RWF_SYNCS: u64 = 0x2 | 0x4;
/// O_CREAT and O_TRUNC.
const O_CHANGES: u64 = 0x40 | 0x200;
const O_NOFOLLOW: u64 = 0x2_0000;
const O_EXCL: u64 = 0x80;
const AT_SYMLINK_NOFOLLOW: u64 = 0x100;
const MS_BIND: u64 = 0x1000;
const MADV_REMOVE: u32 = 9;
/// FS_IOC_SETFLAGS and FS_IOC_FSSETXATTR.
const FLAG_REQUESTS: [u32; 2] = [0x4008_6602, 0x401c_5820];
/// FICLONE and FICLONERANGE.
const CLONE_REQUESTS: [u32; 2] = [0x4004_9409, 0x4020_940d];

/// The arguments that name the object of a call, by their indices.
#[derive(Clone, Copy)]
pub(super) enum CallObject {
    /// All file systems.
    Everything,
    Descriptor(usize),
    /// A path, and the descriptor of the directory that it is relative to.
    Path {
        directory: Option<usize>,
        name: usize,
    },
    /// The address of a shared mapping.
    Mapping,
    /// The output of `splice`, or its input if the output is not traced, as a pipe is.
    Spliced,
}

/// The kind of a call if it is made on a file, and if it is made on a socket.
pub(super) fn kinds(
    number: Sysno,
    thread: ThreadView<'_>,
    model: MachineModel,
) -> [Option<CallKind>; 2] {
    use Sysno::*;
    match number {
        msync if model.has(ModelRule::MoreTracedCalls) && thread.argument(2) & MS_SYNC == 0 => {
            [None, None]
        }
        copy_file_range | splice | pwritev2 if model.has(ModelRule::MoreTracedCalls) => {
            [Some(CallKind::Write), Some(CallKind::Send)]
        }
        read | readv | preadv2 if model.has(ModelRule::MoreTracedCalls) => {
            [Some(CallKind::Read), Some(CallKind::Receive)]
        }
        pread64 | preadv if model.has(ModelRule::MoreTracedCalls) => [Some(CallKind::Read), None],
        _ if model.has(ModelRule::MoreTracedCalls) && may_create(number, thread) => {
            [Some(CallKind::Create), None]
        }
        _ if model.has(ModelRule::AllFileChanges)
            && let Some(kind) = rarer_kind(number, thread) =>
        {
            [Some(kind), None]
        }
        link | linkat if model.has(ModelRule::MoreTracedCalls) => [Some(CallKind::Rename), None],
        rmdir if model.has(ModelRule::MoreTracedCalls) => [Some(CallKind::Unlink), None],
        fsync => [Some(CallKind::Fsync), None],
        fdatasync => [Some(CallKind::Fdatasync), None],
        sync | syncfs | msync => [Some(CallKind::Sync), None],
        write | writev | sendfile => [Some(CallKind::Write), Some(CallKind::Send)],
        pwrite64 | pwritev | pwritev2 => [Some(CallKind::Write), None],
        rename | renameat | renameat2 => [Some(CallKind::Rename), None],
        unlink | unlinkat => [Some(CallKind::Unlink), None],
        truncate | ftruncate | fallocate => [Some(CallKind::Truncate), None],
        fcntl if !LOCK_COMMANDS.contains(&(thread.argument(1) as u32)) => [None, None],
        flock | fcntl if model.has(ModelRule::MoreTracedCalls) && unlocks(number, thread) => {
            [Some(CallKind::Unlock), None]
        }
        flock | fcntl => [Some(CallKind::Lock), None],
        sendto | sendmsg | sendmmsg => [None, Some(CallKind::Send)],
        read | readv | recvfrom | recvmsg | recvmmsg => [None, Some(CallKind::Receive)],
        connect => [None, Some(CallKind::Connect)],
        accept | accept4 => [None, Some(CallKind::Accept)],
        _ => [None, None],
    }
}

fn rarer_kind(number: Sysno, thread: ThreadView<'_>) -> Option<CallKind> {
    use Sysno::*;
    Some(match number {
        open | openat | openat2 => CallKind::Open,
        mknod | mknodat => CallKind::Create,
        getdents | getdents64 => CallKind::Read,
        madvise if thread.argument(2) as u32 == MADV_REMOVE => CallKind::Truncate,
        ioctl if FLAG_REQUESTS.contains(&(thread.argument(1) as u32)) => CallKind::Metadata,
        ioctl if CLONE_REQUESTS.contains(&(thread.argument(1) as u32)) => CallKind::Write,
        chmod | fchmod | fchmodat | fchmodat2 | chown | fchown | lchown | fchownat => {
            CallKind::Metadata
        }
        utime | utimes | futimesat | utimensat => CallKind::Metadata,
        setxattr | lsetxattr | fsetxattr | removexattr | lremovexattr | fremovexattr => {
            CallKind::Metadata
        }
        _ => return None,
    })
}

/// The flags of a call that opens a file.
pub(super) fn open_flags(number: Sysno, thread: ThreadView<'_>) -> Option<u64> {
    match number {
        Sysno::creat => Some(O_CHANGES | 1),
        Sysno::open => Some(thread.argument(1)),
        Sysno::openat => Some(thread.argument(2)),
        Sysno::openat2 => thread.word(thread.argument(2)),
        _ => None,
    }
}

/// Whether the call applies to the target of a symbolic link.
pub(super) fn follows_link(number: Sysno, thread: ThreadView<'_>) -> bool {
    use Sysno::*;
    match number {
        truncate | chmod | fchmodat | chown | utime | utimes | futimesat | setxattr
        | removexattr => true,
        fchmodat2 | utimensat => thread.argument(3) & AT_SYMLINK_NOFOLLOW == 0,
        fchownat => thread.argument(4) & AT_SYMLINK_NOFOLLOW == 0,
        _ => open_flags(number, thread).is_some_and(|flags| flags & (O_NOFOLLOW | O_EXCL) == 0),
    }
}

fn unlocks(number: Sysno, thread: ThreadView<'_>) -> bool {
    match number {
        Sysno::flock => thread.argument(1) & LOCK_UN != 0,
        // The type is the first field of `struct flock`.
        _ => thread.bytes(thread.argument(2)) == Some(F_UNLCK.to_le_bytes()),
    }
}

fn may_create(number: Sysno, thread: ThreadView<'_>) -> bool {
    use Sysno::*;
    match number {
        mkdir | mkdirat | symlink | symlinkat => true,
        _ => open_flags(number, thread).is_some_and(|flags| flags & O_CHANGES != 0),
    }
}

/// The object of a call that has a [kind](kinds).
pub(super) fn object(number: Sysno, model: MachineModel) -> CallObject {
    use Sysno::*;
    let path = |directory, name| CallObject::Path { directory, name };
    match number {
        msync if model.has(ModelRule::MoreTracedCalls) => CallObject::Mapping,
        madvise => CallObject::Mapping,
        sync | msync => CallObject::Everything,
        unlink | rmdir | truncate | open | creat | mkdir => path(None, 0),
        mknod | chmod | chown | lchown | utime | utimes => path(None, 0),
        setxattr | lsetxattr | removexattr | lremovexattr => path(None, 0),
        mknodat | fchmodat | fchmodat2 | fchownat | futimesat | utimensat => path(Some(0), 1),
        rename | link | symlink => path(None, 1),
        unlinkat | openat | openat2 | mkdirat => path(Some(0), 1),
        symlinkat => path(Some(1), 2),
        renameat | renameat2 | linkat => path(Some(2), 3),
        copy_file_range => CallObject::Descriptor(2),
        splice => CallObject::Spliced,
        _ => CallObject::Descriptor(0),
    }
}

/// The arguments with the old path of a rename or link: its directory and its name.
pub(super) const fn source(number: Sysno) -> (Option<usize>, usize) {
    match number {
        Sysno::rename | Sysno::link => (None, 0),
        _ => (Some(0), 1),
    }
}

/// Whether the call's own flags make its write durable.
pub(super) fn syncs_by_flag(number: Sysno, thread: ThreadView<'_>, model: MachineModel) -> bool {
    number == Sysno::pwritev2
        && model.has(ModelRule::MoreTracedCalls)
        && thread.argument(5) & RWF_SYNCS != 0
}

/// Whether the table of tasks needs the call's result.
pub(super) fn changes_process(number: Sysno, thread: ThreadView<'_>, model: MachineModel) -> bool {
    use Sysno::*;
    match number {
        open | openat | creat | socket | bind | accept | accept4 => true,
        dup | dup2 | dup3 | fcntl | chdir | fchdir | execve => true,
        _ if !model.has(ModelRule::MoreTracedCalls) => false,
        mmap => thread.argument(3) & (MAP_SHARED | MAP_ANONYMOUS) == MAP_SHARED,
        openat2 | execveat | mremap => true,
        mount => model.has(ModelRule::KernelFiles) && thread.argument(3) & MS_BIND != 0,
        _ => false,
    }
}

/// The name of the interface, if the call submits I/O that the tracer cannot see.
pub(super) fn untraced_interface(number: Sysno) -> Option<&'static str> {
    match number {
        Sysno::io_uring_enter => Some("io_uring"),
        Sysno::io_submit => Some("Linux AIO"),
        _ => None,
    }
}
