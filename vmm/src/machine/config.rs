//! The configuration of a machine, and the power-on state of its devices.

use std::sync::Arc;

use chaosrun_x86::{CodeStore, CpuModel};

use super::acpi::{AcpiError, IOAPIC_ID, VirtioSlot};
use super::boot::BootError;
use super::clock::MachineClock;
use super::image::ImageId;
use super::lockup::LockupWatchdog;
use super::platform::{PlatformState, VcpuSignals};
use super::sched::{Interleaving, VCPUS_MAX};
use crate::devices::ioapic::IoapicState;
use crate::devices::lapic::LapicState;
use crate::devices::pic::PicState;
use crate::devices::pit::PitState;
use crate::devices::reset::ResetState;
use crate::devices::rtc::{self, RtcState};
use crate::devices::sdk::{RealtimeClock, SdkState};
use crate::devices::serial::SerialState;
use crate::devices::virtio::{VirtioDeviceSet, VirtioState};
use crate::disk::VirtualDisk;
use crate::engine::{EngineError, EngineKind, EngineOptions};
use crate::ram::GuestRamError;
use crate::tape::Tape;
use crate::time::{TscClock, VirtTime};

/// The RTC's power-on date until the guest requests its identity.
pub(super) const IMAGE_DATE_NS: i64 = rtc::DEFAULT_EPOCH * 1_000_000_000;

/// The configuration of a machine.
#[derive(Debug, Clone)]
pub struct MachineConfig<'a> {
    /// The machine's name, which prefixes the names of its tape streams.
    pub name: String,
    /// The engine that executes the guest.
    pub engine: EngineKind,
    /// The engine's settings.
    pub engine_options: EngineOptions,
    /// The JIT's code store. Machines with clones of one store share compiled code, which affects
    /// speed only.
    pub code: CodeStore,
    /// RAM in bytes.
    pub memory: u64,
    /// The number of vCPUs, 1 to 8.
    pub vcpus: u32,
    /// The CPU model. Its `cpus` field is overridden by `vcpus`.
    pub model: CpuModel,
    /// Instructions per microsecond of virtual time.
    pub rate: u64,
    /// The date at power-on without clock faults, in nanoseconds since 1970, UTC. The RTC shows its
    /// whole seconds.
    pub date_ns: i64,
    /// The offset from clock faults at power-on, in nanoseconds.
    pub moved_ns: i64,
    /// An ELF executable or a bzImage.
    pub kernel: &'a [u8],
    /// The initial RAM disk.
    pub initrd: Option<&'a [u8]>,
    /// The kernel's command line.
    pub cmdline: String,
    /// Seed and overrides of all decisions.
    pub tape: Tape,
    /// The vCPU scheduling policy.
    pub interleaving: Interleaving,
    /// The disks, in the order /dev/vda, /dev/vdb and so on. The machine uses copy-on-write clones.
    pub disks: Vec<VirtualDisk>,
    /// The Ethernet addresses of the network interfaces, in the order of eth0, eth1 and so on.
    pub nics: Vec<[u8; 6]>,
    /// Whether there is a control console, /dev/hvc0.
    pub control: bool,
    /// Whether there is an entropy device, /dev/hwrng.
    pub entropy: bool,
    /// The node's identity: a blob that the guest reads through the SDK port.
    ///
    /// If it is set, everything node-specific stays hidden until the guest's first node-specific
    /// SDK call, so that all nodes with one image boot identically. Until then, random numbers and
    /// vCPU scheduling come from a tape derived from the image, the RTC shows the default date, and
    /// the virtio slots read as empty. If it is `None`, nothing is hidden.
    pub identity: Option<Arc<[u8]>>,
    /// The image's id, if already computed; saves hashing the kernel and initrd again.
    pub image: Option<ImageId>,
    /// Whether input may still arrive. If so, a guest that halts without a timer is idle rather
    /// than halted forever.
    pub external_input: bool,
}

impl<'a> MachineConfig<'a> {
    /// A machine with one vCPU and 256 MiB of RAM that boots `kernel`.
    pub fn new(kernel: &'a [u8]) -> Self {
        Self {
            name: "node".to_owned(),
            engine: EngineKind::default(),
            engine_options: EngineOptions::default(),
            code: CodeStore::default(),
            memory: 256 << 20,
            vcpus: 1,
            model: CpuModel::default(),
            rate: 1000,
            date_ns: IMAGE_DATE_NS,
            moved_ns: 0,
            kernel,
            initrd: None,
            cmdline: String::new(),
            tape: Tape::default(),
            interleaving: Interleaving::default(),
            disks: Vec::new(),
            nics: Vec::new(),
            control: false,
            entropy: false,
            identity: None,
            image: None,
            external_input: false,
        }
    }
}

impl MachineConfig<'_> {
    /// Validates the number of vCPUs.
    pub(super) fn check_vcpus(&self) -> Result<(), MachineError> {
        let vcpus = self.vcpus;
        match (1..=VCPUS_MAX).contains(&vcpus) {
            true => Ok(()),
            false => Err(MachineError::Vcpus { vcpus }),
        }
    }

    /// Clones the disks and attaches them to the machine's tape.
    pub(super) fn attached_disks(&self) -> Vec<VirtualDisk> {
        let mut disks = self.disks.clone();
        for (index, disk) in disks.iter_mut().enumerate() {
            disk.attach(&self.tape, &format!("{}/disk{index}/faults", self.name));
        }
        disks
    }

    /// The image id if the machine boots with a hidden identity, otherwise `None`.
    pub(super) fn boot_image(&self) -> Option<ImageId> {
        self.identity.as_ref()?;
        Some(self.image.unwrap_or_else(|| ImageId::of(self)))
    }

    /// The virtio devices: control console, entropy device, disks and network interfaces.
    fn virtio_devices(&self) -> VirtioDeviceSet<'_> {
        VirtioDeviceSet {
            console: self.control,
            entropy: self.entropy,
            disks: &self.disks,
            nics: &self.nics,
        }
    }

    /// The CPU model with the vCPU count filled in.
    pub(super) fn cpu_model(&self) -> CpuModel {
        CpuModel {
            cpus: self.vcpus,
            ..self.model.clone()
        }
    }

    /// The virtio slots to declare in the DSDT.
    pub(super) fn virtio(&self) -> Vec<VirtioSlot> {
        let count = self.virtio_devices().count();
        (0..)
            .take(count)
            .map(|index| VirtioSlot { index })
            .collect()
    }
}

/// A failure to create a machine.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// The number of vCPUs is out of range.
    #[error("a machine has 1 to {VCPUS_MAX} vCPUs, not {vcpus}")]
    Vcpus {
        /// The requested number.
        vcpus: u32,
    },
    /// Guest RAM could not be allocated.
    #[error(transparent)]
    Memory(#[from] GuestRamError),
    /// Kernel, initrd or command line can't be booted.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The ACPI tables don't fit.
    #[error(transparent)]
    Acpi(#[from] AcpiError),
    /// This host can't run the engine.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The platform state after power-on.
pub(super) fn power_on(config: &MachineConfig<'_>) -> PlatformState {
    let tsc = TscClock::new(config.model.tsc_khz);
    let lapic = |index| LapicState::new(index, config.model.crystal_hz, tsc);
    let mut lapics: Vec<LapicState> = (0..config.vcpus).map(lapic).collect();
    lapics[0].enable_virtual_wire();
    let wall = RealtimeClock::new(config.date_ns, config.moved_ns);
    let introduced = config.identity.is_none();
    let shown = if introduced {
        wall.at(VirtTime(0))
    } else {
        IMAGE_DATE_NS
    };
    let mut virtio = VirtioState::new(&config.virtio_devices(), config.tape.model());
    virtio.set_hidden(!introduced);
    PlatformState {
        clock: MachineClock::new(config.rate),
        tsc,
        lapics,
        ioapic: IoapicState::new(IOAPIC_ID),
        pic: PicState::new(),
        pit: PitState::new(),
        rtc: RtcState::at(shown),
        wall,
        serial: SerialState::new(),
        virtio,
        sdk: SdkState::new(&config.name),
        reset: ResetState::new(),
        signals: vec![VcpuSignals::default(); config.vcpus as usize],
        shutdown: None,
        unclaimed: 0,
        timer_delay: 0,
        watchdog: LockupWatchdog::default(),
        tsc_read: None,
        introduced,
        introduced_at: 0,
    }
}
