//! The Landlock rules for a policy.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::{env, fs};

use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, NetPort, PathBeneath, PathFd, Ruleset, RulesetAttr,
    RulesetCreated, RulesetCreatedAttr, RulesetError, make_bitflags,
};

use crate::SandboxPolicy;

/// The newest interface whose access rights have been reviewed for these rules.
const NEWEST_ABI: ABI = ABI::V10;
const DNS_PORT: u16 = 53;

const READ: BitFlags<AccessFs> = make_bitflags!(AccessFs::{ReadFile | ReadDir});
/// No symbolic links, which could redirect the exporter or whatever uploads the output.
const WRITE: BitFlags<AccessFs> = make_bitflags!(AccessFs::{
    ReadFile | ReadDir | WriteFile | Truncate | MakeReg | MakeDir | RemoveFile | RemoveDir | Refer
});
const DEVICE: BitFlags<AccessFs> = make_bitflags!(AccessFs::{ReadFile | WriteFile | IoctlDev});

/// For memory limits, the number of CPUs and backtraces.
const SYSTEM_FILES: &str =
    "/proc/self /proc/self/exe /proc/meminfo /sys/fs/cgroup /sys/devices/system/cpu /dev/urandom";
/// The resolver's configuration, and the libraries that it loads on demand.
const RESOLVER_FILES: &str = "/etc/hosts /etc/resolv.conf /etc/nsswitch.conf /etc/host.conf /etc/gai.conf \
    /run/systemd/resolve /run/resolvconf /etc/ld.so.cache /lib /lib64 /usr/lib /usr/lib64";
/// Where distributions keep public certificates. Their parent directories also hold private keys.
const CERTIFICATES: &str = "/etc/ssl/certs /etc/ssl/cert.pem /etc/ssl/ca-bundle.pem /etc/pki/tls/certs \
    /etc/pki/tls/cacert.pem /etc/pki/ca-trust /etc/ca-certificates /usr/share/ca-certificates \
    /usr/local/share/ca-certificates /var/lib/ca-certificates";

/// The kernel's Landlock version, or a negative number if Landlock is unavailable.
pub fn kernel_abi() -> i64 {
    const LANDLOCK_CREATE_RULESET_VERSION: usize = 1;
    // SAFETY: with this flag the kernel reads no memory.
    unsafe {
        libc::syscall(
            libc::SYS_landlock_create_ruleset,
            0_usize,
            0_usize,
            LANDLOCK_CREATE_RULESET_VERSION,
        )
    }
}

/// Fails if this Landlock version ignores some of the policy's ports.
pub fn check_port_support(policy: &SandboxPolicy, abi: i64) -> Result<(), String> {
    match abi {
        ..4 => Err("limiting TCP to the server's port needs Landlock in Linux 6.7".to_owned()),
        ..10 if policy.dns => Err(
            "limiting UDP to DNS needs Linux 7.2; give the server's IP address instead".to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Builds the ruleset without enforcing it.
pub fn ruleset(policy: &SandboxPolicy, abi: i64) -> Result<OwnedFd, String> {
    let unavailable = || "it needs Linux 5.19 or later with Landlock enabled".to_owned();
    // Version 1 forbids all renames between directories, with which searches archive their findings.
    if abi < 2 {
        return Err(unavailable());
    }
    let ruleset = build(policy).map_err(|error| format!("Landlock refused the rules: {error}"))?;
    Option::from(ruleset).ok_or_else(unavailable)
}

fn build(policy: &SandboxPolicy) -> Result<RulesetCreated, RulesetError> {
    let mut rules = Ruleset::default()
        .handle_access(AccessFs::from_all(NEWEST_ABI))?
        .handle_access(AccessNet::from_all(NEWEST_ABI))?
        .create()?;
    for path in paths(SYSTEM_FILES) {
        // A rule belongs to an inode, and procfs replaces those that nobody holds open.
        std::mem::forget(allow(&mut rules, &path, READ));
    }
    let mut readable = policy.readable.clone();
    if !policy.connect_ports.is_empty() {
        readable.extend(certificates());
    }
    if policy.dns {
        readable.extend(paths(RESOLVER_FILES));
        rules = rules
            .add_rule(NetPort::new(
                DNS_PORT,
                AccessNet::ConnectTcp | AccessNet::ConnectSendUdp,
            ))?
            .add_rule(NetPort::new(0, AccessNet::BindUdp))?;
    }
    for port in &policy.connect_ports {
        rules = rules.add_rule(NetPort::new(*port, AccessNet::ConnectTcp))?;
    }
    for path in &readable {
        allow(&mut rules, path, READ);
    }
    for path in &policy.writable {
        allow(&mut rules, path, WRITE);
    }
    if policy.kvm {
        allow(&mut rules, Path::new("/dev/kvm"), DEVICE);
    }
    Ok(rules)
}

/// Adds a rule and returns the opened path. After a failure the path stays denied, which its user reports.
fn allow(rules: &mut RulesetCreated, path: &Path, access: BitFlags<AccessFs>) -> Option<PathFd> {
    let opened = PathFd::new(path).ok()?;
    rules.add_rule(PathBeneath::new(&opened, access)).ok()?;
    Some(opened)
}

fn paths(list: &str) -> impl Iterator<Item = PathBuf> {
    list.split_whitespace().map(PathBuf::from)
}

fn certificates() -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = paths(CERTIFICATES).collect();
    all.extend(env::var_os("SSL_CERT_FILE").map(PathBuf::from));
    all.extend(
        env::var_os("SSL_CERT_DIR")
            .iter()
            .flat_map(env::split_paths),
    );
    // These directories are mostly links to files elsewhere.
    let entries = all
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let links: Vec<PathBuf> = entries
        .filter(|path| path.is_symlink() && path.is_file())
        .collect();
    [all, links].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_kernels_are_told_what_they_lack() {
        let by_address = SandboxPolicy {
            connect_ports: vec![4222],
            ..SandboxPolicy::default()
        };
        let by_name = SandboxPolicy {
            dns: true,
            ..by_address.clone()
        };
        assert!(ruleset(&by_address, 1).unwrap_err().contains("5.19"));
        assert!(
            check_port_support(&by_address, 3)
                .unwrap_err()
                .contains("6.7")
        );
        assert_eq!(check_port_support(&by_address, 4), Ok(()));
        assert!(check_port_support(&by_name, 9).unwrap_err().contains("7.2"));
        assert_eq!(check_port_support(&by_name, 10), Ok(()));
    }
}
