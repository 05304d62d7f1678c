//! Safe wrappers for the system calls that the standard library lacks.

use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::mem;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::ptr;

use rustix::fs::{MemfdFlags, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};
use rustix::mm::{self, MapFlags, ProtFlags};
use rustix::mount::MountFlags;
use rustix::process::{self, Pid, WaitId, WaitIdOptions, WaitOptions, WaitStatus};
use rustix::termios::{self, OptionalActions};
use rustix::time::{ClockId, clock_gettime};
use socket2::{Domain, Socket, Type};

/// Converts a negative return value to the error in `errno`.
pub fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

/// The PID of this process.
pub fn pid() -> libc::pid_t {
    process::getpid().as_raw_pid()
}

/// Creates an anonymous file in memory.
pub fn memory_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("output", MemfdFlags::CLOEXEC)?.into())
}

/// Calls mount(2).
pub fn mount_with(
    source: &str,
    at: &str,
    kind: &str,
    flags: MountFlags,
    data: &str,
) -> io::Result<()> {
    let data = CString::new(data)?;
    Ok(rustix::mount::mount(source, at, kind, flags, &*data)?)
}

/// Mounts a file system that has no device.
pub fn mount(kind: &str, at: &str, data: &str) -> io::Result<()> {
    mount_with(kind, at, kind, MountFlags::empty(), data)
}

/// Mounts the file system of a disk.
pub fn mount_disk(
    device: &str,
    at: &str,
    kind: &str,
    read_only: bool,
    options: &str,
) -> io::Result<()> {
    mount_with(
        device,
        at,
        kind,
        if read_only {
            MountFlags::RDONLY
        } else {
            MountFlags::empty()
        },
        options,
    )
}

/// Moves a mount and the mounts below it.
pub fn move_mount(from: &str, to: &str) -> io::Result<()> {
    Ok(rustix::mount::mount_move(from, to)?)
}

/// Makes a mount the root of this process and its future children, as `switch_root` does. The
/// initramfs cannot be unmounted, so the new root is mounted over it.
pub fn change_root(path: &str) -> io::Result<()> {
    std::env::set_current_dir(path)?;
    move_mount(".", "/")?;
    std::os::unix::fs::chroot(".")?;
    std::env::set_current_dir("/")
}

/// Creates an `O_TMPFILE` file in the directory `path`.
pub fn unnamed_file(path: &str) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .custom_flags(libc::O_TMPFILE)
        .mode(0o600)
        .open(path)
}

/// Kills a child and reaps it.
pub fn kill_and_wait(pid: libc::pid_t) -> io::Result<()> {
    signal(pid, libc::SIGKILL)?;
    match retry_on_intr(|| process::waitpid(Pid::from_raw(pid), WaitOptions::empty())) {
        // Without such a child, it has already been reaped.
        Ok(_) | Err(Errno::CHILD) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Makes /dev/console the standard input, output and error.
pub fn take_console() -> io::Result<()> {
    let console = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/console")?;
    // Programs of any user open it again as `/dev/stdout`.
    console.set_permissions(fs::Permissions::from_mode(0o666))?;
    rustix::stdio::dup2_stdin(&console)?;
    rustix::stdio::dup2_stdout(&console)?;
    Ok(rustix::stdio::dup2_stderr(&console)?)
}

/// Calls setrlimit(2).
pub fn set_limit(resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: the limit outlives the call.
    check(unsafe { libc::setrlimit(resource as _, &raw const limit) })?;
    Ok(())
}

/// Lets this process and its descendants use a range of I/O ports.
pub fn open_ports(from: libc::c_ulong, count: libc::c_ulong) -> io::Result<()> {
    // SAFETY: the ports belong to chaosrun's SDK device, which cannot corrupt this process.
    check(unsafe { libc::ioperm(from, count, 1) })?;
    Ok(())
}

/// Sets the host name.
pub fn set_hostname(name: &str) -> io::Result<()> {
    Ok(rustix::system::sethostname(name.as_bytes())?)
}

/// Adds entropy to the kernel's pool, and reseeds its generator immediately.
pub fn seed_random(seed: &[u64; 8]) -> io::Result<()> {
    /// `struct rand_pool_info` of `linux/random.h`: the entropy to credit in bits, and the buffer's
    /// size.
    #[repr(C)]
    struct RandPoolInfo {
        bits: libc::c_int,
        bytes: libc::c_int,
        seed: [u64; 8],
    }
    /// `_IOW('R', 0x03, int [2])` and `_IO('R', 0x07)`.
    const ADD_ENTROPY: libc::c_ulong = 0x4008_5203;
    const RESEED: libc::c_ulong = 0x5207;
    let bytes = mem::size_of_val(seed) as libc::c_int;
    let info = RandPoolInfo {
        bits: 8 * bytes,
        bytes,
        seed: *seed,
    };
    let device = OpenOptions::new().write(true).open("/dev/urandom")?;
    // SAFETY: the device is open, the first request reads a `rand_pool_info`, and the second has no
    // argument.
    unsafe {
        check(libc::ioctl(
            device.as_raw_fd(),
            ADD_ENTROPY as _,
            &raw const info,
        ))?;
        check(libc::ioctl(device.as_raw_fd(), RESEED as _))?;
    }
    Ok(())
}

/// Loads a kernel module with space-separated `name=value` parameters.
pub fn load_module(file: &File, parameters: &str) -> io::Result<()> {
    Ok(rustix::system::finit_module(
        file,
        &CString::new(parameters)?,
        0,
    )?)
}

/// Sets an interface's address, netmask and MTU, and brings it up.
pub fn configure_interface(
    name: &str,
    address: Ipv4Addr,
    mask: Ipv4Addr,
    mtu: Option<u32>,
) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    let control = |request: libc::c_ulong, fill: &mut dyn FnMut(&mut libc::ifreq)| {
        let mut interface = interface_request(name)?;
        fill(&mut interface);
        // SAFETY: all requests below take an `ifreq`.
        check(unsafe { libc::ioctl(socket.as_raw_fd(), request as _, &raw mut interface) })?;
        Ok::<_, io::Error>(interface)
    };
    if let Some(mtu) = mtu {
        control(libc::SIOCSIFMTU, &mut |i| {
            i.ifr_ifru.ifru_mtu = mtu as libc::c_int
        })?;
    }
    control(libc::SIOCSIFADDR, &mut |i| {
        i.ifr_ifru.ifru_addr = socket_address(address)
    })?;
    control(libc::SIOCSIFNETMASK, &mut |i| {
        i.ifr_ifru.ifru_netmask = socket_address(mask)
    })?;
    let before = control(libc::SIOCGIFFLAGS, &mut |_| ())?;
    // SAFETY: the request has filled in this member of the union.
    let flags = unsafe { before.ifr_ifru.ifru_flags };
    let up = (libc::IFF_UP | libc::IFF_RUNNING) as libc::c_short;
    control(libc::SIOCSIFFLAGS, &mut |i| {
        i.ifr_ifru.ifru_flags = flags | up
    })?;
    Ok(())
}

/// An `ifreq` for the interface with this name.
fn interface_request(name: &str) -> io::Result<libc::ifreq> {
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    Ok(request)
}

/// An IPv4 address as a generic `sockaddr`, whose data is a zero port followed by the address.
pub fn socket_address(address: Ipv4Addr) -> libc::sockaddr {
    let mut data = [0; 14];
    for (to, from) in data[2..6].iter_mut().zip(address.octets()) {
        *to = from as libc::c_char;
    }
    libc::sockaddr {
        sa_family: libc::AF_INET as libc::sa_family_t,
        sa_data: data,
    }
}

/// CLOCK_MONOTONIC in nanoseconds.
pub fn now_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// CLOCK_REALTIME in nanoseconds since 1970.
pub fn date_ns() -> i64 {
    let time = clock_gettime(ClockId::Realtime);
    time.tv_sec
        .saturating_mul(1_000_000_000)
        .saturating_add(time.tv_nsec)
}

/// Steps CLOCK_REALTIME by an exact offset, independent of how long the call takes.
pub fn step_clock(by_ns: i64) -> io::Result<()> {
    if by_ns == 0 {
        return Ok(());
    }
    let before = adjust_clock(0, 0)?;
    let stepped = adjust_clock(libc::ADJ_SETOFFSET | libc::ADJ_NANO, by_ns);
    // `ADJ_NANO` persists, so restore microseconds for programs that adjust the clock later.
    if before & libc::STA_NANO == 0 {
        adjust_clock(libc::ADJ_MICRO, 0)?;
    }
    stepped.map(drop)
}

/// Calls `adjtimex`, and returns the clock's status bits.
fn adjust_clock(modes: libc::c_uint, by_ns: i64) -> io::Result<libc::c_int> {
    // SAFETY: all zeros are a valid `timex`, which changes nothing.
    let mut request: libc::timex = unsafe { mem::zeroed() };
    request.modes = modes;
    request.time.tv_sec = by_ns.div_euclid(1_000_000_000);
    // With ADJ_NANO these are nanoseconds.
    request.time.tv_usec = by_ns.rem_euclid(1_000_000_000);
    // SAFETY: the request outlives the call.
    check(unsafe { libc::adjtimex(&raw mut request) })?;
    Ok(request.status)
}

/// Calls `poll` every 10 ms until it returns a value or the timeout expires.
pub fn wait_for<T>(timeout_ms: u64, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    for _ in 0..timeout_ms / 10 {
        if let Some(answer) = poll() {
            return Some(answer);
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    poll()
}

/// Sends a signal to a process.
pub fn signal(pid: libc::pid_t, signal: libc::c_int) -> io::Result<()> {
    // SAFETY: kill takes only integers.
    check(unsafe { libc::kill(pid, signal) })?;
    Ok(())
}

/// Attaches to another process's thread with ptrace and interrupts it. It stays stopped until this
/// process exits.
pub fn interrupt_thread(thread: libc::pid_t) -> io::Result<()> {
    let nothing = ptr::null_mut::<libc::c_void>();
    for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
        // SAFETY: neither request reads or writes memory of this process.
        if unsafe { libc::ptrace(request, thread, nothing, nothing) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Whether an interrupted thread has stopped. Returns true only once.
pub fn has_stopped(thread: libc::pid_t) -> bool {
    // SAFETY: waitpid takes integers and accepts a null status pointer.
    let found = unsafe { libc::waitpid(thread, ptr::null_mut(), libc::__WALL | libc::WNOHANG) };
    found == thread
}

/// The registers of a stopped thread, in the order of `user_regs_struct`.
pub fn registers(thread: libc::pid_t) -> io::Result<[u64; 27]> {
    let mut registers = [0_u64; 27];
    // SAFETY: the kernel writes a `user_regs_struct`, which is exactly 27 words.
    let read = unsafe {
        let nothing = ptr::null_mut::<libc::c_void>();
        libc::ptrace(
            libc::PTRACE_GETREGS,
            thread,
            nothing,
            registers.as_mut_ptr(),
        )
    };
    match read {
        0 => Ok(registers),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Writes a word to the memory of a stopped thread.
pub fn write_word(thread: libc::pid_t, address: u64, word: u64) -> io::Result<()> {
    // SAFETY: the address is in the other process, and the word is passed by value.
    match unsafe { libc::ptrace(libc::PTRACE_POKEDATA, thread, address, word) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sleeps for this many microseconds.
pub fn sleep_us(microseconds: u64) {
    std::thread::sleep(std::time::Duration::from_micros(microseconds));
}

/// How a process terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal.
    Signal(i32),
}

impl ExitReason {
    fn of((pid, status): (Pid, WaitStatus)) -> (libc::pid_t, Self) {
        let code = Self::Code(status.exit_status().unwrap_or_default());
        (
            pid.as_raw_pid(),
            status.terminating_signal().map_or(code, Self::Signal),
        )
    }
}

/// Reaps one exited child without blocking.
pub fn reap() -> Option<(libc::pid_t, ExitReason)> {
    process::wait(WaitOptions::NOHANG).ok()?.map(ExitReason::of)
}

/// Creates a named pipe that every user can write to.
pub fn make_pipe(path: &Path) -> io::Result<()> {
    rustix::fs::mkfifoat(rustix::fs::CWD, path, Mode::from_raw_mode(0o666))?;
    // The umask has applied, so set the mode again.
    fs::set_permissions(path, fs::Permissions::from_mode(0o666))
}

/// Blocks until a child exits, and reaps it. Returns `None` if there are no children.
pub fn wait_for_child() -> Option<(libc::pid_t, ExitReason)> {
    retry_on_intr(|| process::wait(WaitOptions::empty()))
        .ok()?
        .map(ExitReason::of)
}

/// Makes this process the reaper of its orphaned descendants, and names it `keeper`.
pub fn become_subreaper() -> io::Result<()> {
    process::set_child_subreaper(Some(process::getpid()))?;
    Ok(rustix::thread::set_name(c"keeper")?)
}

/// Exempts this process from the OOM killer. Children that it starts later inherit the exemption.
pub fn disable_oom_kill() -> io::Result<()> {
    std::fs::write("/proc/self/oom_score_adj", "-1000")
}

/// Whether this process has children. For init, that means whether any other user process exists.
pub fn has_children() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(process::waitid(WaitId::All, options), Err(Errno::CHILD))
}

/// Blocks until the console has transmitted all pending output.
pub fn drain_console() {
    let _ = termios::tcdrain(rustix::stdio::stdout());
}

/// Blocks SIGCHLD and returns a signalfd for it.
pub fn watch_children() -> io::Result<File> {
    // SAFETY: the set is initialized before use and outlives the calls, and the new descriptor has
    // no other owner.
    unsafe {
        let mut set: libc::sigset_t = mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        check(libc::sigprocmask(
            libc::SIG_BLOCK,
            &raw const set,
            ptr::null_mut(),
        ))?;
        let fd = check(libc::signalfd(
            -1,
            &raw const set,
            libc::SFD_NONBLOCK | libc::SFD_CLOEXEC,
        ))?;
        Ok(File::from_raw_fd(fd))
    }
}

/// Makes the calling process the leader of a session, with no signals blocked. Called between fork and
/// exec.
pub fn become_session_leader() -> io::Result<()> {
    process::setsid()?;
    // SAFETY: these calls are async-signal-safe, and the set outlives them.
    unsafe {
        let mut none: libc::sigset_t = mem::zeroed();
        libc::sigemptyset(&raw mut none);
        check(libc::sigprocmask(
            libc::SIG_SETMASK,
            &raw const none,
            ptr::null_mut(),
        ))?;
    }
    Ok(())
}

/// Blocks until a descriptor is readable or hung up, or the timeout expires. Returns which
/// descriptors are ready.
pub fn wait_readable(files: &[RawFd], timeout_ns: Option<u64>) -> Vec<bool> {
    let mut polled: Vec<libc::pollfd> = files
        .iter()
        .map(|&fd| libc::pollfd {
            fd,
            events: libc::POLLIN,
            revents: 0,
        })
        .collect();
    let timeout = timeout_ns.map(|ns| libc::timespec {
        tv_sec: (ns / 1_000_000_000) as libc::time_t,
        tv_nsec: (ns % 1_000_000_000) as libc::c_long,
    });
    let timeout = timeout.as_ref().map_or(ptr::null(), ptr::from_ref);
    // SAFETY: the array and the timeout outlive the call.
    let ready = unsafe {
        libc::ppoll(
            polled.as_mut_ptr(),
            polled.len() as libc::nfds_t,
            timeout,
            ptr::null(),
        )
    };
    polled
        .iter()
        .map(|file| ready > 0 && file.revents != 0)
        .collect()
}

/// Puts a terminal into raw mode.
pub fn make_raw(terminal: &File) -> io::Result<()> {
    let mut settings = termios::tcgetattr(terminal)?;
    settings.make_raw();
    Ok(termios::tcsetattr(
        terminal,
        OptionalActions::Now,
        &settings,
    )?)
}

/// Sets `O_NONBLOCK` on a file.
pub fn make_nonblocking(file: &File) -> io::Result<()> {
    let flags = rustix::fs::fcntl_getfl(file)?;
    Ok(rustix::fs::fcntl_setfl(file, flags | OFlags::NONBLOCK)?)
}

/// Forks a process that runs `child` and exits with its result. The caller must be single-threaded,
/// so that the child is not limited to async-signal-safe calls.
pub fn fork(child: impl FnOnce() -> i32) -> io::Result<libc::pid_t> {
    // SAFETY: the process is single-threaded, so no other thread can hold a lock.
    let pid = check(unsafe { libc::fork() })?;
    if pid == 0 {
        let code = child();
        // SAFETY: _exit takes an integer and does not return.
        unsafe { libc::_exit(code) };
    }
    Ok(pid)
}

/// The total usable RAM, in bytes.
pub fn total_memory() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

/// Allocates memory and locks all of its pages until the process exits.
pub fn hold_memory(bytes: usize) -> io::Result<()> {
    // SAFETY: the kernel chooses the address, so no mapping is replaced, and the memory is never
    // accessed.
    unsafe {
        let (access, flags) = (
            ProtFlags::READ | ProtFlags::WRITE,
            MapFlags::PRIVATE | MapFlags::NORESERVE,
        );
        let at = mm::mmap_anonymous(ptr::null_mut(), bytes, access, flags)?;
        Ok(mm::mlock(at, bytes)?)
    }
}
