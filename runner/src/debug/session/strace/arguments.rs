//! Decoding of system call arguments.

use std::net::SocketAddr;

use chaosrun_vmm::machine::ProbedThread;
use syscalls::Sysno;

use crate::debug::session::guest_calls::{ARGUMENTS, RAX, call_number, error_number};

const MAX_PATH: u64 = 512;
const MAX_VECTORS: u64 = 64;

/// One letter per argument. Numbers: `f` descriptor, `i` int, `l` long, `x` hexadecimal, `o` octal. Pointers:
/// `s` path, `a` socket address, `r` data that is read, and `w` data or `v` vectors that are written, whose
/// length is the next argument.
fn signature(number: Sysno) -> &'static str {
    use Sysno::*;
    match number {
        getpid | gettid | getppid | getuid | geteuid | getgid | getegid | sched_yield | sync
        | fork | vfork | pause | rt_sigreturn | restart_syscall | setsid => "",
        close | fsync | fdatasync | syncfs | dup | fchdir => "f",
        exit | exit_group => "i",
        brk | set_tid_address | uname | epoll_create1 | pipe => "x",
        unlink | rmdir | chdir => "s",
        read => "frl",
        pread64 => "frll",
        recvfrom => "frlxxx",
        write => "fwl",
        pwrite64 => "fwll",
        sendto => "fwlxai",
        writev => "fvi",
        pwritev => "fvil",
        readv | getdents64 => "fxl",
        open => "sxo",
        openat => "fsxo",
        creat | mkdir | chmod | access => "so",
        mkdirat | fchmodat | faccessat => "fso",
        stat | lstat | statfs => "sx",
        fstat | fstatfs => "fx",
        newfstatat => "fsxx",
        statx => "fsxxx",
        unlinkat => "fsx",
        readlink => "srl",
        readlinkat => "fsrl",
        rename | link | symlink => "ss",
        renameat => "fsfs",
        renameat2 | linkat => "fsfsx",
        truncate => "sl",
        ftruncate => "fl",
        lseek => "fli",
        fallocate => "fxll",
        sync_file_range | fadvise64 => "fllx",
        flock | listen | shutdown | dup2 => "fi",
        fcntl | dup3 => "fix",
        ioctl | accept | sendmsg | recvmsg | getsockname | getpeername => "fxx",
        accept4 => "fxxx",
        socket => "ixi",
        connect | bind => "fai",
        setsockopt | getsockopt => "fiixx",
        epoll_wait => "fxii",
        epoll_pwait => "fxiixl",
        epoll_ctl => "fiix",
        poll => "xli",
        mmap => "xlxxil",
        munmap | set_robust_list | clone3 => "xl",
        mprotect | madvise | msync | getrandom => "xlx",
        execve => "sxx",
        kill | tkill => "ii",
        tgkill => "iii",
        wait4 | rt_sigaction | rt_sigprocmask | clock_nanosleep | prlimit64 => "ixxx",
        clock_gettime => "ix",
        nanosleep | pipe2 | arch_prctl | sigaltstack => "xx",
        _ => "xxxxxx",
    }
}

/// The first `max` bytes of what argument `index` writes, if its kind is `w` or `v`.
fn outgoing(thread: &ProbedThread<'_>, kind: u8, index: usize, max: usize) -> Option<Vec<u8>> {
    let [address, length] = [index, index + 1].map(|index| thread.regs[ARGUMENTS[index]]);
    if kind == b'w' {
        return thread.read(address, max.min(length as usize));
    }
    let mut data = Vec::new();
    for vector in thread
        .read(address, 16 * length.min(MAX_VECTORS) as usize)?
        .as_chunks()
        .0
    {
        let vector = u128::from_le_bytes(*vector);
        data.extend(thread.read(
            vector as u64,
            (max - data.len()).min((vector >> 64) as usize),
        )?);
    }
    Some(data)
}

/// The first `max` bytes of the data that a thread passes to a call like `write`.
pub(in crate::debug::session) fn written_data(
    thread: &ProbedThread<'_>,
    max: usize,
) -> Option<Vec<u8>> {
    let kind = signature(call_number(thread)?)
        .as_bytes()
        .get(1)
        .copied()
        .filter(|kind| b"wv".contains(kind))?;
    outgoing(thread, kind, 1, max)
}

fn socket_address(thread: &ProbedThread<'_>, address: u64) -> Option<SocketAddr> {
    let head = thread.read(address, 8)?;
    let port = u16::from_be_bytes([head[2], head[3]]);
    match i32::from(head[0]) {
        libc::AF_INET => Some((*head.last_chunk::<4>()?, port).into()),
        libc::AF_INET6 => Some((*thread.read(address, 24)?.last_chunk::<16>()?, port).into()),
        _ => None,
    }
}

/// What argument `index` points to, if it is a pointer to memory that is paged in.
fn pointee(thread: &ProbedThread<'_>, kind: u8, index: usize, width: usize) -> Option<String> {
    let (address, result) = (thread.regs[ARGUMENTS[index]], thread.regs[RAX]);
    let (data, width) = match kind {
        b'a' => return Some(socket_address(thread, address)?.to_string()),
        b'w' | b'v' => (outgoing(thread, kind, index, width + 1)?, width),
        b'r' if !thread.is_call && error_number(result).is_none() => (
            thread.read(address, (width + 1).min(result as usize))?,
            width,
        ),
        b's' => {
            let bytes =
                (0..=MAX_PATH).map(|offset| Some(thread.read(address.wrapping_add(offset), 1)?[0]));
            (
                bytes
                    .take_while(|byte| *byte != Some(0))
                    .collect::<Option<_>>()?,
                MAX_PATH as usize,
            )
        }
        _ => return None,
    };
    let more = if data.len() > width { "..." } else { "" };
    Some(format!(
        "\"{}\"{more}",
        data[..data.len().min(width)].escape_ascii()
    ))
}

/// Formats the arguments of a call that begins. Data is cut to `width` bytes.
pub(super) fn describe(number: Sysno, thread: &ProbedThread<'_>, width: usize) -> Vec<String> {
    let describe = |(index, kind): (usize, u8)| {
        let value = thread.regs[ARGUMENTS[index]];
        match (kind, &thread.identity.file) {
            (b'f', Some(path)) if index == 0 => {
                format!("{}<{}>", value as i32, path.escape_debug())
            }
            (b'f', _) if value as i32 == libc::AT_FDCWD => "AT_FDCWD".to_owned(),
            (b'f' | b'i', _) => (value as i32).to_string(),
            (b'l', _) => value.cast_signed().to_string(),
            _ if value == 0 => "0".to_owned(),
            (b'o', _) => format!("0{:o}", value as u16),
            _ => pointee(thread, kind, index, width).unwrap_or_else(|| format!("{value:#x}")),
        }
    };
    signature(number)
        .bytes()
        .enumerate()
        .map(describe)
        .collect()
}

/// Adds what is only known when the call returns: data that it has read or paged in.
pub(super) fn update(
    arguments: &mut [String],
    number: Sysno,
    thread: &ProbedThread<'_>,
    width: usize,
) {
    for ((index, kind), argument) in signature(number).bytes().enumerate().zip(arguments) {
        if argument.starts_with("0x")
            && let Some(text) = pointee(thread, kind, index, width)
        {
            *argument = text;
        }
    }
}
