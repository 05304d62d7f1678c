//! The configuration of a simulated cluster (a *world*) and its nodes.

use std::sync::Arc;

use chaosrun_x86::{CodeStore, CoverageScope, CpuModel};

use super::boot_cache::BootCache;
use super::code_pool::CodeLease;
pub use super::fabric::{
    Chance, LinkFaultLayer, LinkRule, LinkShape, MacAddress, NetworkConfig, Reachability,
};
use crate::devices::rtc;
use crate::disk::VirtualDisk;
use crate::engine::{EngineKind, EngineOptions};
use crate::machine::{Interleaving, MachineConfig};
use crate::tape::Tape;

/// A node's network interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NicConfig {
    /// The index of the network.
    pub network: usize,
    /// The Ethernet address.
    pub mac: MacAddress,
}

/// The configuration of a node, from which its machine is created at each power-on.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The node's name, which prefixes its tape streams. After a restart, the machine's streams use
    /// `NAME#2`, `NAME#3` and so on, so that the node does not repeat its earlier random choices.
    pub name: String,
    /// The engine that executes the guest.
    pub engine: EngineKind,
    /// The engine's settings.
    pub engine_options: EngineOptions,
    /// An ELF executable or a bzImage.
    pub kernel: Arc<[u8]>,
    /// The initial RAM disk.
    pub initrd: Option<Arc<[u8]>>,
    /// The kernel's command line.
    pub cmdline: String,
    /// RAM in bytes.
    pub memory: u64,
    /// The number of vCPUs, 1 to 8.
    pub vcpus: u32,
    /// The CPU model.
    pub model: CpuModel,
    /// The vCPU scheduling policy.
    pub interleaving: Interleaving,
    /// Instructions per microsecond of the node's time.
    pub rate: u64,
    /// The true date at world time zero, in Unix seconds.
    pub epoch: i64,
    /// How far the node's date is ahead of `epoch`, in nanoseconds. The RTC has whole seconds, so
    /// the kernel sees a fraction only after a guest program reads the date through the SDK port
    /// and sets the clock.
    pub skew_ns: i64,
    /// The clock's drift in parts per billion.
    pub drift_ppb: i64,
    /// The initial disks, in the order /dev/vda, /dev/vdb and so on.
    pub disks: Vec<VirtualDisk>,
    /// The network interfaces, in the order eth0, eth1 and so on.
    pub nics: Vec<NicConfig>,
    /// Whether there is a control console, /dev/hvc0.
    pub control: bool,
    /// Whether there is an entropy device, /dev/hwrng.
    pub entropy: bool,
    /// The identity blob that the guest reads through the SDK port; see
    /// [`MachineConfig::identity`].
    pub identity: Option<Arc<[u8]>>,
    /// The host CPUs to run the node on; empty for any. Does not affect results.
    pub pin: Vec<u32>,
}

impl NodeConfig {
    /// A node with the default machine settings and no virtio devices.
    pub fn new(name: &str, kernel: Arc<[u8]>) -> Self {
        let defaults = MachineConfig::new(&[]);
        Self {
            name: name.to_owned(),
            engine: defaults.engine,
            engine_options: defaults.engine_options,
            kernel,
            initrd: None,
            cmdline: String::new(),
            memory: defaults.memory,
            vcpus: defaults.vcpus,
            model: defaults.model,
            interleaving: defaults.interleaving,
            rate: defaults.rate,
            epoch: rtc::DEFAULT_EPOCH,
            skew_ns: 0,
            drift_ppb: 0,
            disks: Vec::new(),
            nics: Vec::new(),
            control: false,
            entropy: false,
            identity: None,
            pin: Vec::new(),
        }
    }
}

/// The configuration of a world.
pub struct WorldConfig {
    /// Seed and overrides of all decisions.
    pub tape: Tape,
    /// The nodes. Their order breaks ties between simultaneous outputs.
    pub nodes: Vec<NodeConfig>,
    /// The networks.
    pub networks: Vec<NetworkConfig>,
    /// The cache of boot snapshots. Does not affect results.
    pub boots: BootCache,
    /// The number of threads that run nodes. Does not affect results.
    pub jobs: usize,
}

impl WorldConfig {
    /// The widest coverage setting of any node, since all nodes share compiled code.
    fn coverage_scope(&self) -> CoverageScope {
        let each = self.nodes.iter().map(|node| node.engine_options.coverage);
        each.max().unwrap_or_default()
    }

    /// Whether any node's scheduler uses preemption points, in which case the shared code must
    /// support them.
    fn uses_preemption_points(&self) -> bool {
        let mut nodes = self.nodes.iter();
        nodes.any(|node| node.interleaving.uses_preemption_points())
    }

    /// Leases a JIT code store, sharing that of the `parent` world if it is compatible.
    pub(super) fn lease_code(&self, parent: Option<&CodeStore>) -> CodeLease {
        CodeLease::acquire(self.new_code(), parent, self.boots.code_pool())
    }

    /// Creates an empty code store with this world's settings.
    pub(super) fn new_code(&self) -> CodeStore {
        CodeStore::for_programs(
            self.coverage_scope(),
            self.uses_preemption_points(),
            self.boots.programs(),
        )
    }
}
