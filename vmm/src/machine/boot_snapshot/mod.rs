//! The beginning of a life, which is executed once.
//!
//! What a machine does from power-on until its guest asks who it is follows from its image alone (see
//! [`MachineConfig::identity`]). So that is recorded once, and each machine with this image begins where the
//! record ends. Until then, a [`ReplayedBoot`] stands for it, which gives out what the machine would have given out,
//! at its moments, and takes what does not reach the guest yet.

mod file;
mod replay;

pub use file::BootSnapshotError;
pub use replay::{ReplayedBoot, ReplayedBootState};

use super::clock::MachineClock;
use super::config::{MachineConfig, MachineError};
use super::image::ImageId;
use super::io::MachineOutput;
use super::run_loop::Machine;
use super::snapshot::VmSnapshot;
use super::stop::MachineStop;
use serde::{Deserialize, Serialize};

use crate::disk::{DiskBase, DiskConfig, LATENCY, VirtualDisk};
use crate::engine::EngineKind;
use crate::ram::RamSnapshot;
use crate::tape::Tape;
use crate::time::VirtTime;

/// How much of a boot is recorded at most, in instructions and in nanoseconds of virtual time. Guests that
/// have not asked by then do not have to be fast.
const INSTRUCTIONS_MAX: u64 = 6_000_000_000;
const TIME_MAX: VirtTime = VirtTime(120_000_000_000);
/// How far a record runs before outputs are taken, so that none is lost.
const STEP_NS: u64 = 10_000_000;

/// What all machines with an image do until their guests ask who they are.
pub struct BootSnapshot {
    /// When the guest asks.
    end: VirtTime,
    /// The machine at that moment, in front of the answer.
    machine: VmSnapshot,
    /// What it gives out until then, the console byte by byte.
    outputs: Vec<MachineOutput>,
    /// The times in which all vCPUs idled, in order; first one of no length at power-on.
    jumps: Vec<IdleJump>,
}

/// Time passed over because all vCPUs idled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdleJump {
    /// When it began.
    pub from: VirtTime,
    /// The deadline of a device that is to end it. The jump itself may have gone less far.
    pub deadline: VirtTime,
    /// The clock behind it.
    pub clock: MachineClock,
}

/// Where a machine is in its beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BootProgress {
    /// The moment that it has reached, which may lie within an instruction behind the one asked for.
    now: VirtTime,
    /// Instructions retired.
    retired: u64,
    /// If all vCPUs idle, until when.
    idle_until: Option<VirtTime>,
}

impl BootSnapshot {
    /// Executes the beginning of machines of this configuration, of which only the image matters. `None` if
    /// their guest does not ask who it is, if it takes too long for that, or if the engine is not exact.
    ///
    /// # Errors
    /// If the configuration is not possible, or the engine failed.
    pub fn record(config: &MachineConfig<'_>) -> Result<Option<Self>, MachineError> {
        if config.identity.is_none() || config.engine != EngineKind::Exact {
            return Ok(None);
        }
        let mut anonymous = anonymous_config(config);
        // Most of what a boot compiles is never executed again.
        anonymous.code = chaosrun_x86::CodeStore::new(
            chaosrun_x86::CoverageScope::Nothing,
            config.code.has_pauses(),
        );
        let mut machine = Machine::new(&anonymous)?;
        machine.stop_at_identity_request = true;
        machine.platform.outputs.disable_coalescing();
        machine.idle_jumps = Some(vec![IdleJump {
            from: VirtTime(0),
            deadline: VirtTime(0),
            clock: machine.platform.state.clock.clone(),
        }]);
        let mut outputs = Vec::new();
        loop {
            let stop = machine.run_until(machine.now().after(STEP_NS))?;
            outputs.append(&mut machine.take_outputs());
            let too_long = machine.now() > TIME_MAX || machine.retired() > INSTRUCTIONS_MAX;
            if machine.identity_requested()? {
                break;
            }
            if stop != MachineStop::Reached || too_long {
                return Ok(None);
            }
        }
        let end = machine.now();
        let jumps = machine.idle_jumps.take().unwrap_or_default();
        let mut machine = machine.save()?;
        machine.ram.share();
        Ok(Some(Self {
            end,
            machine,
            outputs,
            jumps,
        }))
    }

    /// What RAM holds at its end.
    pub(super) fn ram(&self) -> &RamSnapshot {
        &self.machine.ram
    }

    /// Where a machine is when it has run until `moment`, which lies before the end.
    fn progress_at(&self, time: VirtTime) -> BootProgress {
        let next = self.jumps.partition_point(|jump| jump.from <= time);
        // The first is there at power-on.
        let jump = &self.jumps[next.saturating_sub(1)];
        if time < jump.deadline.max(jump.from.after(1)) && next > 1 {
            return BootProgress {
                now: time,
                retired: jump.clock.retired(),
                idle_until: Some(jump.deadline),
            };
        }
        let run = jump.clock.instructions_until(time);
        let retired = jump.clock.retired().saturating_add(run);
        BootProgress {
            now: jump.clock.at(retired).max(time),
            retired,
            idle_until: None,
        }
    }
}

/// The machine that is nobody in particular.
fn anonymous_config<'a>(config: &MachineConfig<'a>) -> MachineConfig<'a> {
    let blank = || {
        VirtualDisk::new(DiskConfig {
            serial: String::new(),
            size: 512,
            base: DiskBase::Blank,
            read_only: true,
            writeback: false,
            latency: LATENCY,
        })
        .expect("a disk of one sector is possible")
    };
    let plain = MachineConfig::new(config.kernel);
    MachineConfig {
        name: String::new(),
        date_ns: 0,
        moved_ns: 0,
        tape: Tape::default().with_model(config.tape.model()),
        disks: config.disks.iter().map(|_| blank()).collect(),
        nics: config.nics.iter().map(|_| [0; 6]).collect(),
        identity: Some([].into()),
        image: config.image.or_else(|| Some(ImageId::of(config))),
        external_input: true,
        code: config.code.clone(),
        engine_options: config.engine_options,
        memory: config.memory,
        vcpus: config.vcpus,
        model: config.model.clone(),
        rate: config.rate,
        initrd: config.initrd,
        cmdline: config.cmdline.clone(),
        interleaving: config.interleaving,
        control: config.control,
        entropy: config.entropy,
        ..plain
    }
}
