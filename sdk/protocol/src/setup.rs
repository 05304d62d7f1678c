//! Node settings beyond [`NodeConfig`]: containers, shared volumes, start order and upgrades.
//!
//! They travel as one of the configuration's files, because that type cannot gain fields.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::node::{Mount, NodeConfig, Workload};

/// The path of the configuration's file that holds a [`NodeSetup`] as JSON. Init does not write it.
pub const SETUP_PATH: &str = "/.chaosrun/setup.json";
/// The guest directory with the files of each guest that the node can be upgraded to.
pub const UPGRADES: &str = "/.chaosrun/upgrades";
/// The boot stage at which a node with upgrades waits for [`BOOT_GUEST`].
pub const CHOOSING_STAGE: &str = "choosing";
/// A built-in `program` of [`Run`](crate::control::Action::Run) whose argument names the guest to boot.
pub const BOOT_GUEST: &str = "chaosrun:boot";
/// A built-in `program` that ends the wait of [`NodeSetup::awaits_start`].
pub const START_PROGRAMS: &str = "chaosrun:start";
/// A built-in `program` that replaces addresses of nodes. Its arguments are pairs of an old and a new one.
pub const MOVE_ADDRESSES: &str = "chaosrun:move-addresses";
/// A built-in `program` that flushes all file systems.
pub const SYNC_DISKS: &str = "chaosrun:sync";
/// A built-in `program` that fails if a disk is not mounted, or no longer accepts writes.
pub const CHECK_DISKS: &str = "chaosrun:check-disks";
/// A built-in `program` that makes init keep running the probes of services that are ready.
pub const WATCH_HEALTH: &str = "chaosrun:watch-health";
/// A built-in `program` that writes some dirty pages to the disks, and commits the journals. Its argument
/// selects the pages, like `keep` of a power loss.
pub const WRITE_BACK: &str = "chaosrun:write-back";
/// A built-in `program` that makes init report the node's TCP listeners whenever they change.
pub const WATCH_PORTS: &str = "chaosrun:watch-ports";
/// The event with which init reports those `ports`.
pub const PORTS_EVENT: &str = "chaosrun.ports";
/// The event with which init reports the end of the `output` of a command that has failed, with its `pid`.
pub const OUTPUT_EVENT: &str = "chaosrun.output";
/// The event with which `chaosrun-guest` reports on a `load` or `check` command.
pub const SUITE_EVENT: &str = "chaosrun.suite";

/// The event in which a client names the `server` that answers its `process` in a `history` from now on.
pub const SERVER_EVENT: &str = "chaosrun.server";
/// The guest directory with the root directory of each sidecar.
pub const SIDECARS: &str = "/.chaosrun/sidecars";
/// The guest directory with the files that init overlays on the image of each sidecar.
pub const SIDECAR_FILES: &str = "/.chaosrun/sidecar-files";
/// The event with which init reports that the service `process` has become `healthy` or not.
pub const HEALTH_EVENT: &str = "chaosrun.health";
/// The event with which init reports the `failure` of a `ready` command, with its output.
pub const PROBE_EVENT: &str = "chaosrun.probe";

/// The event with which a workload reports its progress.
pub const WORKLOAD_EVENT: &str = "chaosrun.workload";

/// The event with which a client says that its `history` is that of compare-and-set registers.
pub const REGISTERS_EVENT: &str = "chaosrun.registers";

/// A built-in `program` whose arguments are the addresses of all services that have stopped.
pub const STOPPED_SERVICES: &str = "chaosrun:stopped-services";
/// A built-in `program` that sends a datagram. Its arguments are the path of a Unix socket, and the text.
pub const SEND_DATAGRAM: &str = "chaosrun:send-datagram";
/// A key in the details of the `SetupComplete` messages that init sends for a readiness probe.
pub const BY_PROBE: &str = "chaosrun_probe";
/// The program that `ANTITHESIS_STOP_FAULTS` names.
pub const STOP_FAULTS: &str = "/.chaosrun/bin/stop-faults";
/// The address of the node that stores shared volumes.
pub const VOLUME_SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 128, 1);
/// The guest directory that has all shared volumes, on their server and on its clients.
pub const VOLUMES: &str = "/.chaosrun/volumes";

/// The additional settings of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeSetup {
    /// The host name, if it is not the node's name.
    pub hostname: Option<String>,
    /// The workload that runs as a container.
    pub container: Option<ContainerSetup>,
    /// A disk for writes to the root file system, which is emptied at each boot.
    pub scratch: Option<Mount>,
    /// The workloads that are ready once they have started.
    pub ready_when_started: Vec<String>,
    /// The workloads that are ready once they have exited with code 0.
    pub ready_when_completed: Vec<String>,
    /// The time limit of each workload's probe command, in nanoseconds.
    pub probe_timeouts: BTreeMap<String, u64>,
    /// Whether the workloads wait for [`START_PROGRAMS`].
    pub awaits_start: bool,
    /// The mount options of each tmpfs, by mount point.
    pub tmpfs: BTreeMap<String, String>,
    /// The mount options of each disk that has any, by name. Released inits never get them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_options: BTreeMap<String, String>,
    /// For each mount point, a path below [`VOLUMES`] and whether it is read-only.
    pub volumes: BTreeMap<String, (String, bool)>,
    /// The addresses to which this node serves [`VOLUMES`].
    pub volume_clients: Vec<Ipv4Addr>,
    /// The configuration that replaces this one for each guest in [`UPGRADES`].
    pub upgrades: BTreeMap<String, NodeConfig>,
    /// The further containers, each with the serial number of the disk with their image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<(String, ContainerSetup)>,
    /// For each mount point, a path of the node and whether it is read-only. A path that is its own mount
    /// point stays visible inside other mounts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub binds: BTreeMap<String, (String, bool)>,
    /// Kernel parameters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Whether the names of other nodes are only in DNS, and not in `/etc/hosts`.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub discovers_services: bool,
}

/// The settings of a workload that gets namespaces and a cgroup of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ContainerSetup {
    /// The workload's name.
    pub process: String,
    /// The supplementary group IDs.
    pub groups: Vec<u32>,
    /// Whether PID 1 is a process that reaps orphans and forwards signals, instead of the program.
    pub init: bool,
    /// The signal for a restart that names none.
    pub stop_signal: Option<i32>,
    /// Commands that run in the container, one after the other, each time it has started.
    pub post_start: Vec<Workload>,
    /// The soft and hard resource limits, by their numbers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<u32, (u64, u64)>,
    /// The root directory of a sidecar.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
}
