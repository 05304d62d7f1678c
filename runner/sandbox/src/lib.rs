//! Confines the whole process before it executes guest code. docs/SECURITY.md has the threat model.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! [`enter`] restricts files and ports with Landlock, and system calls with seccomp. The [`exporter`] is a
//! process outside the sandbox that writes the few files that the user has named.

pub mod exporter;
mod rules;
mod syscalls;
mod threads;

use std::path::PathBuf;
use std::sync::OnceLock;

/// What a confined process may still do. File descriptors that are already open stay usable.
#[derive(Debug, Clone, Default)]
pub struct SandboxPolicy {
    /// Files and directory trees to read. Those that do not exist are ignored.
    pub readable: Vec<PathBuf>,
    /// Directory trees to read and write. Those that do not exist are ignored.
    pub writable: Vec<PathBuf>,
    /// Whether to allow `/dev/kvm`.
    pub kvm: bool,
    /// The TCP ports to connect to. If there are any, the system's TLS certificates are readable.
    pub connect_ports: Vec<u16>,
    /// Whether to allow looking up host names.
    pub dns: bool,
}

/// The restrictions that this host has enforced.
#[derive(Debug, Default)]
pub struct SandboxStatus {
    /// Those in force, among `privileges`, `files`, `syscalls` and `network`.
    pub enforced: Vec<&'static str>,
    /// The others, each with the reason.
    pub missing: Vec<(&'static str, String)>,
}

static STATUS: OnceLock<SandboxStatus> = OnceLock::new();

/// The result of [`enter`], if it has been called.
#[must_use]
pub fn status() -> Option<&'static SandboxStatus> {
    STATUS.get()
}

/// Confines all threads for good, as far as the kernel can. Only the first call has an effect.
pub fn enter(policy: &SandboxPolicy) -> &'static SandboxStatus {
    STATUS.get_or_init(|| {
        let abi = rules::kernel_abi();
        let files = rules::ruleset(policy, abi).and_then(threads::restrict_all);
        let calls = syscalls::restrict(policy);
        // Both mechanisms set `no_new_privs` on every thread.
        let privileges = files.clone().or(calls.clone());
        // Without a server to reach, seccomp denies all sockets. Otherwise Landlock has to check ports.
        let network = calls
            .clone()
            .and_then(|()| match policy.connect_ports.is_empty() {
                true => Ok(()),
                false => rules::check_port_support(policy, abi).and(files.clone()),
            });
        let mut status = SandboxStatus::default();
        for (name, result) in [
            ("privileges", privileges),
            ("files", files),
            ("syscalls", calls),
            ("network", network),
        ] {
            match result {
                Ok(()) => status.enforced.push(name),
                Err(why) => status.missing.push((name, why)),
            }
        }
        status
    })
}
