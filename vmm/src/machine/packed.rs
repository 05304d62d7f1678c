//! Machines in files.

use std::io::{self, Read, Write};

use chaosrun_x86::PAGE_SIZE;
use serde::{Deserialize, Serialize};

use super::beginning::{Beginning, BegunState};
use super::boot::Booted;
use super::config::MachineConfig;
use super::image::ImageId;
use super::io::Outputs;
use super::platform::PlatformState;
use super::saved::{SavedMachine, SavedPlatform};
use super::sched::SchedState;
use super::stop::Stop;
use crate::disk::{Disk, PackedDisk};
use crate::engine::SavedVcpu;
use crate::ram::Pages;
use crate::shelf::{self, Packing, Places, Shelf, UnpackError};
use crate::tape::StreamState;
use crate::time::VirtTime;

/// What a machine that is unpacked has to fit.
#[derive(Clone, Copy)]
pub struct Fitting<'a> {
    /// Its RAM, in pages.
    pub pages: usize,
    /// Its vCPUs.
    pub vcpus: usize,
    /// Disks of the same configurations.
    pub disks: &'a [Disk],
}

/// A [`SavedMachine`] with the numbers of its pages.
#[derive(Serialize, Deserialize)]
pub struct PackedMachine {
    vcpus: Vec<SavedVcpu>,
    ram: Places,
    state: PlatformState,
    random: StreamState,
    entropy: StreamState,
    tsc_reads: u64,
    outputs: Outputs,
    disks: Vec<PackedDisk>,
    scheduler: SchedState,
    chain: u128,
    booted: Booted,
    windows: u32,
    over: Option<Stop>,
}

impl Fitting<'_> {
    /// The most pages that there can be: of its RAM, and of its disks and their caches.
    pub fn most_pages(&self) -> u64 {
        let disks = self.disks.iter().map(|disk| disk.size());
        let disks = disks.map(|size| size.div_ceil(PAGE_SIZE));
        self.pages as u64 + 2 * disks.sum::<u64>()
    }
}

impl SavedMachine {
    /// Writes the machine. Other builds read it only if its machine model is released.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut packing = Packing::default();
        let machine = self.pack(&mut packing);
        shelf::write(out, &machine, &packing)
    }

    /// Reads a machine of this configuration, of which what it boots does not matter any more.
    ///
    /// # Errors
    /// It is of another build or of another machine, or says something impossible.
    pub fn read(input: &mut dyn Read, config: &MachineConfig<'_>) -> Result<Self, UnpackError> {
        let machine: PackedMachine = shelf::read_head(input, config.tape.model().is_released())?;
        let fitting = Fitting {
            pages: (config.memory / PAGE_SIZE) as usize,
            vcpus: config.vcpus as usize,
            disks: &config.disks,
        };
        let shelf = Shelf::read(input, fitting.most_pages())?;
        machine.unpack(fitting, None, &shelf)
    }

    /// The machine for a file.
    pub fn pack(&self, packing: &mut Packing) -> PackedMachine {
        self.pack_with(self.ram.pack(packing), packing)
    }

    /// The same without the pages that are still those of its [`Beginning`], which are most. None if it has
    /// executed its boot itself.
    pub fn pack_changes(&self, packing: &mut Packing) -> Option<PackedMachine> {
        Some(self.pack_with(self.ram.pack_changes(packing)?, packing))
    }

    fn pack_with(&self, ram: Places, packing: &mut Packing) -> PackedMachine {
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
        let SavedPlatform {
            state,
            random,
            entropy,
            tsc_reads,
            outputs,
            disks,
        } = platform;
        PackedMachine {
            vcpus: vcpus.clone(),
            ram,
            state: state.clone(),
            random: random.clone(),
            entropy: entropy.clone(),
            tsc_reads: *tsc_reads,
            outputs: outputs.clone(),
            disks: disks.iter().map(|disk| disk.pack(packing)).collect(),
            scheduler: scheduler.clone(),
            chain: *chain,
            booted: booted.clone(),
            windows: *windows,
            over: over.clone(),
        }
    }
}

impl PackedMachine {
    /// The machine that was packed: as a whole, or as its changes since a beginning.
    ///
    /// # Errors
    /// It does not fit.
    pub fn unpack(
        self,
        fitting: Fitting<'_>,
        since: Option<&Beginning>,
        shelf: &Shelf,
    ) -> Result<SavedMachine, UnpackError> {
        let before = since.map_or_else(|| Pages::zeros(fitting.pages), |since| since.ram().clone());
        let ram_bytes = fitting.pages as u64 * PAGE_SIZE;
        let lists = [
            self.vcpus.len(),
            self.state.lapics.len(),
            self.state.signals.len(),
        ];
        if lists != [fitting.vcpus; 3] || !self.vcpus.iter().all(|vcpu| vcpu.fits(ram_bytes)) {
            return Err(UnpackError::Other("a node has other processors"));
        }
        Ok(SavedMachine {
            vcpus: self.vcpus,
            ram: before.unpack(&self.ram, shelf)?,
            platform: SavedPlatform {
                state: self.state,
                random: self.random,
                entropy: self.entropy,
                tsc_reads: self.tsc_reads,
                outputs: self.outputs,
                disks: Disk::unpack_all(fitting.disks, self.disks, shelf)?,
            },
            scheduler: self.scheduler,
            chain: self.chain,
            booted: self.booted,
            windows: self.windows,
            over: self.over,
        })
    }
}

/// A [`BegunState`] with the numbers of its disks' pages.
#[derive(Serialize, Deserialize)]
pub struct PackedBegun {
    image: ImageId,
    until: VirtTime,
    given: usize,
    outputs: Outputs,
    devices: PlatformState,
    disks: Vec<PackedDisk>,
    entropy: StreamState,
}

impl BegunState {
    /// The machine for a file.
    pub fn pack(&self, packing: &mut Packing) -> PackedBegun {
        let Self {
            image,
            until,
            given,
            outputs,
            devices,
            disks,
            entropy,
        } = self;
        PackedBegun {
            image: *image,
            until: *until,
            given: *given,
            outputs: outputs.clone(),
            devices: devices.clone(),
            disks: disks.iter().map(|disk| disk.pack(packing)).collect(),
            entropy: entropy.clone(),
        }
    }
}

impl PackedBegun {
    /// The machine that was packed.
    ///
    /// # Errors
    /// It had other disks.
    pub fn unpack(self, fitting: Fitting<'_>, shelf: &Shelf) -> Result<BegunState, UnpackError> {
        Ok(BegunState {
            image: self.image,
            until: self.until,
            given: self.given,
            outputs: self.outputs,
            devices: self.devices,
            disks: Disk::unpack_all(fitting.disks, self.disks, shelf)?,
            entropy: self.entropy,
        })
    }
}
