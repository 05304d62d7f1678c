//! The environment that Docker gives a container: PID, mount and cgroup namespaces, and groups.
//!
//! The node's first container shares the root file system with init, and all share its network.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use chaosrun_protocol::node::Workload;
use chaosrun_protocol::setup::{ContainerSetup, NodeSetup};

use crate::sys::{self, ExitReason, check};
use crate::{mounts, report, sidecars};

pub const CGROUPS: &str = "/sys/fs/cgroup";
const CGROUP: &str = "/sys/fs/cgroup/container";
const OWN_PIDS: &str = "/proc/self/ns/pid";

/// How a process relates to the node's container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerRole {
    /// It creates the namespaces.
    EntryPoint,
    /// It joins those of this entry point, as with `docker exec`. Without one, it runs outside.
    Exec(Option<libc::pid_t>),
}

/// The container of a service, or of the one that lists its test commands.
pub fn of_service<'a>(setup: &'a NodeSetup, name: &str) -> Option<&'a ContainerSetup> {
    let all = || {
        setup
            .container
            .iter()
            .chain(setup.sidecars.iter().map(|(_, sidecar)| sidecar))
    };
    let named = |name: &str| all().find(|container| container.process == name);
    named(name).or_else(|| named(name.strip_suffix("-tests")?))
}

/// Whether a path of [`NodeSetup::binds`] is the root of a container. Init must still write there, so only
/// the container's own mount namespace makes it read-only.
pub fn is_root(setup: &NodeSetup, path: &str) -> bool {
    path.strip_suffix('/')
        .is_some_and(|it| it.is_empty() || sidecars::roots(setup).any(|root| root == it))
}

/// Whether a container can write only to its mounts.
pub fn is_read_only(setup: &NodeSetup, container: &ContainerSetup) -> bool {
    let root = container.root.as_deref().unwrap_or_default();
    setup.binds.contains_key(&format!("{root}/"))
}

/// Applies the settings that Docker has for every container. Kernels without cgroups run without.
pub fn prepare_node(hostname: &str) {
    let parameters = [
        ("net.ipv4.ip_unprivileged_port_start", "0"),
        ("net.ipv4.ping_group_range", "0 2147483647"),
        // A container cannot set it. This is the value of current distributions.
        ("vm.max_map_count", "1048576"),
    ];
    set_parameters(
        &parameters
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
    );
    // It may be a dangling link.
    let _ = fs::remove_file("/etc/hostname");
    report::attempt(
        "write /etc/hostname",
        fs::write("/etc/hostname", format!("{hostname}\n")),
    );
    // Without this option of Linux 6.0, each move to a cgroup waits for an RCU grace period.
    let mount = |options| sys::mount("cgroup2", CGROUPS, options);
    if mount("favordynmods").or_else(|_| mount("")).is_ok() {
        report::attempt("create the container's cgroup", create_cgroup());
    }
}

/// Sets kernel parameters, which have the names of sysctl(8).
pub fn set_parameters(parameters: &BTreeMap<String, String>) {
    for (name, value) in parameters {
        let written = fs::write(format!("/proc/sys/{}", name.replace('.', "/")), value);
        report::attempt(format_args!("set {name}"), written);
    }
}

fn create_cgroup() -> io::Result<()> {
    fs::create_dir(CGROUP)?;
    for controller in ["+cpuset", "+cpu", "+pids", "+memory"] {
        let is_enabled = fs::write(format!("{CGROUPS}/cgroup.subtree_control"), controller).is_ok();
        if is_enabled && controller == "+memory" {
            fs::write(
                format!("{CGROUP}/memory.max"),
                sys::total_memory().to_string(),
            )?;
        }
    }
    Ok(())
}

/// Whether the container of this entry point is gone or going, which kills everything in it.
pub fn has_stopped(entry_point: libc::pid_t) -> bool {
    fs::read_link(format!("/proc/{entry_point}/ns/mnt")).is_err()
}

/// Starts `command` in the container, with the user and working directory of `workload`.
pub fn spawn(
    command: &mut Command,
    workload: &Workload,
    setup: &ContainerSetup,
    role: ContainerRole,
    is_read_only: bool,
) -> io::Result<libc::pid_t> {
    let role = match role {
        _ if !Path::new(OWN_PIDS).exists() => ContainerRole::Exec(None),
        ContainerRole::Exec(pid) => ContainerRole::Exec(pid.filter(|pid| !has_stopped(*pid))),
        ContainerRole::EntryPoint => role,
    };
    let directory = CString::new(workload.directory.as_deref().unwrap_or("/"))?;
    let ((user, group), groups) = (workload.user.unwrap_or_default(), setup.groups.clone());
    let has_reaper = setup.init && role == ContainerRole::EntryPoint;
    let (root, mut limits) = (setup.root.clone(), setup.limits.clone());
    // The kernel's default depends on the node's memory, whereas Docker sets no limit.
    limits
        .entry(libc::RLIMIT_NPROC as _)
        .or_insert((libc::RLIM_INFINITY, libc::RLIM_INFINITY));
    let in_child = move || {
        enter(role, root.as_deref())?;
        if is_read_only && role == ContainerRole::EntryPoint {
            mounts::protect("/")?;
        }
        limits
            .iter()
            .try_for_each(|(resource, (soft, hard))| sys::set_limit(*resource, *soft, *hard))?;
        // SAFETY: the directory and the groups outlive the calls, and the rest are integers.
        unsafe {
            check(libc::chdir(directory.as_ptr()))?;
            check(libc::setgroups(groups.len(), groups.as_ptr()))?;
            check(libc::setgid(group))?;
            check(libc::setuid(user))?;
        }
        if has_reaper { fork_reaper() } else { Ok(()) }
    };
    // SAFETY: init is single-threaded, so its children may allocate.
    unsafe { command.pre_exec(in_child) };
    // A PID namespace applies only to the children of the process that selects it.
    match role {
        ContainerRole::EntryPoint => unshare(libc::CLONE_NEWPID)?,
        ContainerRole::Exec(Some(pid)) => join(&format!("/proc/{pid}/ns/pid"))?,
        ContainerRole::Exec(None) => {}
    }
    let child = command.spawn();
    if role != ContainerRole::Exec(None) {
        join(OWN_PIDS)?;
    }
    Ok(child?.id() as libc::pid_t)
}

/// Moves the calling process into the container's cgroup and remaining namespaces, and below `root`.
fn enter(role: ContainerRole, root: Option<&str>) -> io::Result<()> {
    let change_root = || root.map_or(Ok(()), std::os::unix::fs::chroot);
    // This also fails once the container has created cgroups of its own.
    let has_cgroup = fs::write(format!("{CGROUP}/cgroup.procs"), "0").is_ok();
    match role {
        ContainerRole::EntryPoint => {
            unshare(libc::CLONE_NEWNS)?;
            change_root()?;
            sys::mount("proc", "/proc", "")?;
            if has_cgroup {
                unshare(libc::CLONE_NEWCGROUP)?;
                // A sidecar's `/sys` was bound before the node mounted its cgroups.
                if root.is_none() {
                    // SAFETY: the path is a static NUL-terminated string.
                    check(unsafe { libc::umount2(c"/sys/fs/cgroup".as_ptr(), libc::MNT_DETACH) })?;
                }
                sys::mount("cgroup2", CGROUPS, "")?;
            }
        }
        ContainerRole::Exec(Some(pid)) => {
            if has_cgroup {
                join(&format!("/proc/{pid}/ns/cgroup"))?;
            }
            join(&format!("/proc/{pid}/ns/mnt"))?;
            change_root()?;
        }
        ContainerRole::Exec(None) => change_root()?,
    }
    Ok(())
}

fn unshare(flags: libc::c_int) -> io::Result<()> {
    // SAFETY: unshare takes only an integer.
    check(unsafe { libc::unshare(flags) }).map(drop)
}

fn join(namespace: &str) -> io::Result<()> {
    let file = File::open(namespace)?;
    // SAFETY: the descriptor is open.
    check(unsafe { libc::setns(file.as_raw_fd(), 0) }).map(drop)
}

/// Returns in a child. The caller stays behind as PID 1, forwards signals to that child and reaps
/// orphans, like `docker run --init`.
fn fork_reaper() -> io::Result<()> {
    // SAFETY: the process is single-threaded, and the sets outlive the calls. The parent never
    // returns, so nothing uses the descriptors that it closes.
    unsafe {
        let (mut all, mut before) = (std::mem::zeroed(), std::mem::zeroed());
        libc::sigfillset(&raw mut all);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
        let program = check(libc::fork())?;
        if program == 0 {
            libc::sigprocmask(libc::SIG_SETMASK, &raw const before, std::ptr::null_mut());
            return Ok(());
        }
        // `Command::spawn` waits until one of these is closed.
        if libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) != 0 {
            (3..1024).for_each(|fd| _ = libc::close(fd));
        }
        loop {
            let signal = libc::sigwaitinfo(&raw const all, std::ptr::null_mut());
            if signal > 0 && signal != libc::SIGCHLD {
                libc::kill(program, signal);
            }
            while let Some((pid, reason)) = sys::reap() {
                match reason {
                    _ if pid != program => {}
                    ExitReason::Code(code) => libc::_exit(code),
                    ExitReason::Signal(signal) => libc::_exit(128 + signal),
                }
            }
        }
    }
}
