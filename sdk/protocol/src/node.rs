//! The node configuration that a guest's init reads at boot.
//!
//! Init gets it through the SDK port ([`Op::Node`](crate::port::Op::Node)), so that similar nodes
//! can boot identical images. If the VMM has none, init reads it from a file.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// The guest path of the configuration file, used if the VMM provides no configuration.
pub const PATH: &str = "/.chaosrun/node.json";
/// The guest path of the list of uncompressed kernel modules, one path per line in load order. Init
/// loads them before it reads the node's configuration.
pub const MODULES: &str = "/.chaosrun/modules/order";
/// The guest directory with the files that init overlays on a root file system that is on a disk.
pub const ADDED: &str = "/.chaosrun/added";
/// The guest directory with the executables of crate and binary guests, each named after its guest.
pub const BIN: &str = "/.chaosrun/bin";

/// Everything that init needs to set up one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeConfig {
    /// The host name.
    pub hostname: String,
    /// All nodes and their addresses, for `/etc/hosts`, in order.
    pub hosts: Vec<Host>,
    /// The network interfaces to bring up.
    pub nics: Vec<Nic>,
    /// The serial number of the disk with the root file system, or `None` if the initramfs is the
    /// root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The disks to mount, in order, before programs start.
    pub mounts: Vec<Mount>,
    /// The files to write after mounting the disks. These are the files that differ between nodes
    /// that boot the same image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<File>,
    /// The programs to run.
    pub workloads: Vec<Workload>,
}

/// A line of `/etc/hosts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// The host name.
    pub name: String,
    /// The host's IP address.
    pub address: Ipv4Addr,
}

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nic {
    /// The MAC address that identifies the interface, such as `52:54:00:00:00:01`.
    pub mac: String,
    /// The IP address.
    pub address: Ipv4Addr,
    /// The length of the network prefix, 0 to 32.
    pub prefix_len: u8,
    /// The MTU in bytes, or `None` for the driver's default.
    #[serde(default)]
    pub mtu: Option<u32>,
}

/// A disk to mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    /// The disk's serial number, which identifies it in `/dev/disk/by-id`.
    pub disk: String,
    /// The mount point, which is created if necessary.
    pub path: String,
    /// The file system type, such as `ext4`.
    pub filesystem: String,
    /// Whether to create the file system if the disk is blank.
    #[serde(default)]
    pub make: bool,
    /// Whether to mount the disk read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// A file to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// The path. Parent directories are created if necessary.
    pub path: String,
    /// The permission bits.
    pub mode: u32,
    /// The file's content.
    pub content: String,
}

/// A program that init runs and supervises.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// The name that faults and reports use for the program.
    pub name: String,
    /// The path of the program.
    pub program: String,
    /// The arguments, excluding the program's name.
    #[serde(default)]
    pub args: Vec<String>,
    /// The environment. Init adds `PATH`, `HOME` and `TERM` if they are missing.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The working directory, or `None` for `/`. If it does not exist, it is created and given to
    /// `user`.
    #[serde(default)]
    pub directory: Option<String>,
    /// The user and group IDs to run as, or `None` for root.
    #[serde(default)]
    pub user: Option<(u32, u32)>,
    /// The restart policy.
    #[serde(default)]
    pub restart: Restart,
    /// The readiness probe, or `None` if the program signals readiness through the SDK.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Ready>,
    /// The workloads on this node that must be ready before this one starts. Each of them has a
    /// `ready` probe.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Whether the program gets I/O permission for the coverage port, which is how the emulated CPU
    /// distinguishes it from other programs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub covered: bool,
}

/// A readiness probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ready {
    /// The program is ready when this TCP port has a listener.
    Port(u16),
    /// The program is ready when this command (a program and its arguments) exits with 0.
    Command(Vec<String>),
    /// The program is ready when this TCP port has a listener and this command then exits with 0.
    PortThenCommand(u16, Vec<String>),
    /// The program is ready when it sends `READY=1` to `NOTIFY_SOCKET`, as described in
    /// `sd_notify(3)`.
    Notify,
}

/// The policy for restarting a workload that has exited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// Never restart.
    #[default]
    Never,
    /// Restart after death from a signal or a nonzero exit code.
    OnFailure,
    /// Always restart.
    Always,
}

#[cfg(feature = "std")]
impl NodeConfig {
    /// Serializes the configuration. Equal configurations produce identical text.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// Parses a configuration.
    ///
    /// # Errors
    /// If the text is not JSON or does not match this type.
    pub fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(text)
    }
}

#[cfg(all(test, feature = "std"))]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec;

    #[test]
    fn configuration_survives_json() {
        let config = NodeConfig {
            hostname: "n1".to_string(),
            hosts: vec![Host {
                name: "n2".to_string(),
                address: Ipv4Addr::new(10, 1, 0, 2),
            }],
            nics: vec![Nic {
                mac: "52:54:00:00:00:01".to_string(),
                address: Ipv4Addr::new(10, 1, 0, 1),
                prefix_len: 16,
                mtu: Some(1500),
            }],
            root: Some("tree".to_string()),
            mounts: vec![Mount {
                disk: "data".to_string(),
                path: "/data".to_string(),
                filesystem: "ext4".to_string(),
                make: true,
                read_only: true,
            }],
            files: vec![File {
                path: "/etc/raft".to_string(),
                mode: 0o600,
                content: "n1".to_string(),
            }],
            workloads: vec![Workload {
                name: "raft".to_string(),
                program: "/.chaosrun/bin/raft".to_string(),
                args: vec!["--id".to_string(), "1".to_string()],
                env: BTreeMap::from([("A".to_string(), "b".to_string())]),
                directory: None,
                user: Some((1000, 1000)),
                restart: Restart::OnFailure,
                ready: Some(Ready::Port(7000)),
                needs: vec!["other".to_string()],
                covered: true,
            }],
        };
        let text = config.to_json();
        assert!(text.contains("\"on-failure\""), "{text}");
        assert_eq!(NodeConfig::from_json(text.as_bytes()).unwrap(), config);
    }

    #[test]
    fn everything_but_names_may_be_left_out() {
        let config =
            NodeConfig::from_json(br#"{"workloads":[{"name":"a","program":"/bin/a"}]}"#).unwrap();
        assert_eq!(config.workloads[0].restart, Restart::Never);
        assert!(NodeConfig::from_json(br#"{"hostnam":"n1"}"#).is_err());
    }
}
