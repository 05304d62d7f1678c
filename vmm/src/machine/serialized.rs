//! The serialized forms of a VM snapshot, and of the stand-in that plays back a cached boot.

use std::io::{self, Read, Write};

use chaosrun_model::ModelRule;
use chaosrun_x86::PAGE_SIZE;
use serde::{Deserialize, Serialize};

use super::boot::BootLayout;
use super::boot_snapshot::{BootSnapshot, ReplayedBootState};
use super::config::MachineConfig;
use super::image::ImageId;
use super::io::OutputBuffer;
use super::platform::PlatformState;
use super::sched::{Interleaving, SchedState};
use super::snapshot::{PlatformSnapshot, VmSnapshot};
use super::stop::MachineStop;
use crate::disk::{SerializedDisk, VirtualDisk};
use crate::engine::VcpuSnapshot;
use crate::page_store::{self, PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::ram::RamSnapshot;
use crate::tape::StreamState;
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};

/// The machine configuration that deserialized state is validated against.
#[derive(Clone, Copy)]
pub struct RestoreConstraints<'a> {
    /// The size of RAM in pages.
    pub pages: usize,
    /// The number of vCPUs.
    pub vcpus: usize,
    /// Disks with the expected configurations.
    pub disks: &'a [VirtualDisk],
}

/// A [`VmSnapshot`] with its pages replaced by references into a page store.
#[derive(Serialize, Deserialize)]
pub struct SerializedMachine {
    vcpus: Vec<VcpuSnapshot>,
    ram: PageList,
    state: PlatformState,
    random: StreamState,
    entropy: StreamState,
    tsc_reads: u64,
    outputs: OutputBuffer,
    disks: Vec<SerializedDisk>,
    scheduler: SchedState,
    chain: u128,
    booted: BootLayout,
    windows: u32,
    stopped: Option<MachineStop>,
}

impl RestoreConstraints<'_> {
    /// An upper bound on the pages in a valid snapshot: RAM, plus each disk and its cache.
    pub fn max_pages(&self) -> u64 {
        let disks = self.disks.iter().map(|disk| disk.size());
        let disks = disks.map(|size| size.div_ceil(PAGE_SIZE));
        self.pages as u64 + 2 * disks.sum::<u64>()
    }
}

impl VmSnapshot {
    /// Writes the snapshot. Other builds can read it only if its machine model is released.
    ///
    /// # Errors
    /// If writing fails.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut writer = PageStoreWriter::default();
        let machine = self.pack(&mut writer);
        page_store::write(out, &machine, &writer)
    }

    /// Reads the snapshot of a machine with this configuration. The kernel and initrd in `config`
    /// are not used.
    ///
    /// # Errors
    /// If the snapshot is damaged, or belongs to another configuration or an incompatible build.
    pub fn read(
        input: &mut dyn Read,
        config: &MachineConfig<'_>,
    ) -> Result<Self, SnapshotReadError> {
        let machine: SerializedMachine =
            page_store::read_header(input, config.tape.model().is_released())?;
        let constraints = RestoreConstraints {
            pages: (config.memory / PAGE_SIZE) as usize,
            vcpus: config.vcpus as usize,
            disks: &config.disks,
        };
        let store = PageStore::read(input, constraints.max_pages())?;
        let snapshot = machine.unpack(constraints, None, &store)?;
        snapshot
            .validate(config)
            .map_err(SnapshotReadError::Other)?;
        Ok(snapshot)
    }

    /// Serializes the snapshot, adding its pages to the page store.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> SerializedMachine {
        self.pack_with(self.ram.pack(writer), writer)
    }

    /// Like [`Self::pack`], but omits the RAM pages that are unchanged since the [`BootSnapshot`],
    /// which are most. `None` if the machine executed its own boot.
    pub fn pack_changes(&self, writer: &mut PageStoreWriter) -> Option<SerializedMachine> {
        Some(self.pack_with(self.ram.pack_changes(writer)?, writer))
    }

    fn pack_with(&self, ram: PageList, writer: &mut PageStoreWriter) -> SerializedMachine {
        // Exhaustive destructuring: a new field fails to compile until it is handled.
        let Self {
            vcpus,
            // Serialized by the caller.
            ram: _,
            platform,
            scheduler,
            chain,
            booted,
            windows,
            stopped,
        } = self;
        let PlatformSnapshot {
            state,
            random,
            entropy,
            tsc_reads,
            outputs,
            disks,
        } = platform;
        SerializedMachine {
            vcpus: vcpus.clone(),
            ram,
            state: state.clone(),
            random: random.clone(),
            entropy: entropy.clone(),
            tsc_reads: *tsc_reads,
            outputs: outputs.clone(),
            disks: disks.iter().map(|disk| disk.pack(writer)).collect(),
            scheduler: scheduler.clone(),
            chain: *chain,
            booted: booted.clone(),
            windows: *windows,
            stopped: stopped.clone(),
        }
    }

    /// Checks a snapshot from a file. Memory safety depends on this, because the CPU trusts its TLB.
    pub(crate) fn validate(&self, config: &MachineConfig<'_>) -> Validity {
        let PlatformSnapshot {
            state,
            outputs,
            tsc_reads,
            ..
        } = &self.platform;
        require(
            self.vcpus.len() == config.vcpus as usize,
            "a node has different vCPUs",
        )?;
        for vcpu in &self.vcpus {
            require(
                vcpu.fits(config.memory),
                "a TLB entry is malformed or outside RAM",
            )?;
            require_counters(&[vcpu.state().retired])?;
        }
        state.validate(config)?;
        outputs.validate(state.clock.now())?;
        let may_stall = matches!(config.interleaving, Interleaving::Races { .. })
            && config.tape.model().has(ModelRule::LoneVcpuStalls)
            && config.vcpus > 1
            && state.introduced;
        self.scheduler.validate(config.vcpus, may_stall)?;
        require(
            self.stopped != Some(MachineStop::Reached),
            "a machine has stopped without a reason",
        )?;
        require_counters(&[*tsc_reads])
    }

    /// Whether any frames are among the untaken outputs.
    pub(crate) fn has_frames(&self) -> bool {
        self.platform.outputs.has_frames()
    }
}

impl SerializedMachine {
    /// Deserializes the snapshot. Pass the boot snapshot as `since` if it was written by
    /// [`VmSnapshot::pack_changes`]. The result must be validated before it is restored.
    ///
    /// # Errors
    /// If its pages or disks violate the constraints.
    pub fn unpack(
        self,
        constraints: RestoreConstraints<'_>,
        since: Option<&BootSnapshot>,
        store: &PageStore,
    ) -> Result<VmSnapshot, SnapshotReadError> {
        let before = since.map_or_else(
            || RamSnapshot::zeros(constraints.pages),
            |since| since.ram().clone(),
        );
        // Before the pages, so that a smaller machine is reported as a different one.
        let ram_bytes = constraints.pages as u64 * PAGE_SIZE;
        if !self.vcpus.iter().all(|vcpu| vcpu.fits(ram_bytes)) {
            return Err(SnapshotReadError::Other(
                "a TLB entry is malformed or outside RAM",
            ));
        }
        Ok(VmSnapshot {
            vcpus: self.vcpus,
            ram: before.unpack(&self.ram, store)?,
            platform: PlatformSnapshot {
                state: self.state,
                random: self.random,
                entropy: self.entropy,
                tsc_reads: self.tsc_reads,
                outputs: self.outputs,
                disks: VirtualDisk::unpack_all(constraints.disks, self.disks, store)?,
            },
            scheduler: self.scheduler,
            chain: self.chain,
            booted: self.booted,
            windows: self.windows,
            stopped: self.stopped,
        })
    }
}

/// A [`ReplayedBootState`] with its disk pages replaced by references into a page store.
#[derive(Serialize, Deserialize)]
pub struct SerializedReplayedBoot {
    image: ImageId,
    until: VirtTime,
    given: usize,
    outputs: OutputBuffer,
    devices: PlatformState,
    disks: Vec<SerializedDisk>,
    entropy: StreamState,
}

impl ReplayedBootState {
    /// Serializes the state, adding its disk pages to the page store.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> SerializedReplayedBoot {
        let Self {
            image,
            until,
            emitted: given,
            outputs,
            devices,
            disks,
            entropy,
        } = self;
        SerializedReplayedBoot {
            image: *image,
            until: *until,
            given: *given,
            outputs: outputs.clone(),
            devices: devices.clone(),
            disks: disks.iter().map(|disk| disk.pack(writer)).collect(),
            entropy: entropy.clone(),
        }
    }

    pub(crate) fn validate(&self, config: &MachineConfig<'_>) -> Validity {
        self.devices.validate(config)?;
        require(
            !self.outputs.has_frames(),
            "a booting node has sent a frame",
        )?;
        // A world takes the outputs whenever the replay advances.
        self.outputs.validate(VirtTime(0))
    }
}

impl SerializedReplayedBoot {
    /// Deserializes the state.
    ///
    /// # Errors
    /// If the disks do not match.
    pub fn unpack(
        self,
        constraints: RestoreConstraints<'_>,
        store: &PageStore,
    ) -> Result<ReplayedBootState, SnapshotReadError> {
        Ok(ReplayedBootState {
            image: self.image,
            until: self.until,
            emitted: self.given,
            outputs: self.outputs,
            devices: self.devices,
            disks: VirtualDisk::unpack_all(constraints.disks, self.disks, store)?,
            entropy: self.entropy,
        })
    }
}
