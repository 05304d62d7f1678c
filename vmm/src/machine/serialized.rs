//! Machines in files.

use std::io::{self, Read, Write};

use chaosrun_x86::PAGE_SIZE;
use serde::{Deserialize, Serialize};

use super::boot::BootLayout;
use super::boot_snapshot::{BootSnapshot, ReplayedBootState};
use super::config::MachineConfig;
use super::image::ImageId;
use super::io::OutputBuffer;
use super::platform::PlatformState;
use super::sched::SchedState;
use super::snapshot::{PlatformSnapshot, VmSnapshot};
use super::stop::MachineStop;
use crate::disk::{SerializedDisk, VirtualDisk};
use crate::engine::VcpuSnapshot;
use crate::page_store::{self, PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::ram::RamSnapshot;
use crate::tape::StreamState;
use crate::time::VirtTime;

/// What a machine that is unpacked has to fit.
#[derive(Clone, Copy)]
pub struct RestoreConstraints<'a> {
    /// Its RAM, in pages.
    pub pages: usize,
    /// Its vCPUs.
    pub vcpus: usize,
    /// Disks of the same configurations.
    pub disks: &'a [VirtualDisk],
}

/// A [`VmSnapshot`] with the numbers of its pages.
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
    over: Option<MachineStop>,
}

impl RestoreConstraints<'_> {
    /// The most pages that there can be: of its RAM, and of its disks and their caches.
    pub fn max_pages(&self) -> u64 {
        let disks = self.disks.iter().map(|disk| disk.size());
        let disks = disks.map(|size| size.div_ceil(PAGE_SIZE));
        self.pages as u64 + 2 * disks.sum::<u64>()
    }
}

impl VmSnapshot {
    /// Writes the machine. Other builds read it only if its machine model is released.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut writer = PageStoreWriter::default();
        let machine = self.pack(&mut writer);
        page_store::write(out, &machine, &writer)
    }

    /// Reads a machine of this configuration, of which what it boots does not matter any more.
    ///
    /// # Errors
    /// It is of another build or of another machine, or says something impossible.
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
        machine.unpack(constraints, None, &store)
    }

    /// The machine for a file.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> SerializedMachine {
        self.pack_with(self.ram.pack(writer), writer)
    }

    /// The same without the pages that are still those of its [`BootSnapshot`], which are most. None if it has
    /// executed its boot itself.
    pub fn pack_changes(&self, writer: &mut PageStoreWriter) -> Option<SerializedMachine> {
        Some(self.pack_with(self.ram.pack_changes(writer)?, writer))
    }

    fn pack_with(&self, ram: PageList, writer: &mut PageStoreWriter) -> SerializedMachine {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            vcpus,
            // Is packed already.
            ram: _,
            platform,
            scheduler,
            chain,
            booted,
            windows,
            over,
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
            over: over.clone(),
        }
    }
}

impl SerializedMachine {
    /// The machine that was packed: as a whole, or as its changes since a beginning.
    ///
    /// # Errors
    /// It does not fit.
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
        let ram_bytes = constraints.pages as u64 * PAGE_SIZE;
        let lists = [
            self.vcpus.len(),
            self.state.lapics.len(),
            self.state.signals.len(),
        ];
        if lists != [constraints.vcpus; 3] || !self.vcpus.iter().all(|vcpu| vcpu.fits(ram_bytes)) {
            return Err(SnapshotReadError::Other("a node has other processors"));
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
            over: self.over,
        })
    }
}

/// A [`ReplayedBootState`] with the numbers of its disks' pages.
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
    /// The machine for a file.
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
}

impl SerializedReplayedBoot {
    /// The machine that was packed.
    ///
    /// # Errors
    /// It had other disks.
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
