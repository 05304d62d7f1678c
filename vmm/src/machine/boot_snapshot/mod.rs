//! Boot snapshots: each image boots once, and every node with that image starts from the result.
//!
//! From power-on until the guest requests its node identity (its node-specific configuration and
//! seed), execution depends only on the image (see [`MachineConfig::identity`]). A [`BootSnapshot`]
//! records that part once. During it, a [`ReplayedBoot`] stands in for the machine: it emits the
//! recorded output at the recorded times and buffers input that the guest cannot see yet.

mod file;
mod replay;

pub use file::BootSnapshotError;
pub use replay::{ReplayedBoot, ReplayedBootState};

use super::clock::MachineClock;
use super::config::{MachineConfig, MachineError};
use super::image::ImageId;
use super::io::MachineOutput;
use super::snapshot::VmSnapshot;
use super::stop::MachineStop;
use super::vm::Machine;
use serde::{Deserialize, Serialize};

use crate::disk::{DiskBase, DiskConfig, LATENCY, VirtualDisk};
use crate::engine::EngineKind;
use crate::ram::RamSnapshot;
use crate::tape::Tape;
use crate::time::VirtTime;

/// The limits on a recorded boot, in instructions and in virtual time. A guest that has not
/// requested its identity by then gets no snapshot and boots normally. Unpacking the XFS module
/// of a recent Debian kernel brings a boot to over six billion instructions.
const INSTRUCTIONS_MAX: u64 = 24_000_000_000;
const TIME_MAX: VirtTime = VirtTime(120_000_000_000);
/// How often outputs are drained while recording, in nanoseconds, so that the buffer does not
/// overflow.
const STEP_NS: u64 = 10_000_000;

/// The recording of an image's boot, from power-on until the guest requests its identity.
pub struct BootSnapshot {
    /// The time of the identity request.
    end: VirtTime,
    /// The machine at that time, before the request is served.
    machine: VmSnapshot,
    /// The outputs until then. Console bytes are not coalesced, so each keeps its timestamp.
    outputs: Vec<MachineOutput>,
    /// The idle periods in order, starting with an empty one at power-on.
    jumps: Vec<IdleJump>,
}

/// A period that the clock skipped because all vCPUs were idle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdleJump {
    /// The start of the period.
    pub from: VirtTime,
    /// The device deadline that ends the period. This particular jump may have stopped earlier.
    pub deadline: VirtTime,
    /// The clock after the jump.
    pub clock: MachineClock,
}

/// The position of a machine within a recorded boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BootProgress {
    /// The machine time, which may exceed the requested time by part of an instruction.
    now: VirtTime,
    /// Instructions retired.
    retired: u64,
    /// The end of the current idle period, if all vCPUs are idle.
    idle_until: Option<VirtTime>,
}

impl BootSnapshot {
    /// Executes and records the boot of `config`'s image. Returns `None` if the guest does not
    /// request its identity within the limits, or if the engine is not the exact one.
    ///
    /// # Errors
    /// If the configuration is invalid or the engine fails.
    pub fn record(config: &MachineConfig<'_>) -> Result<Option<Self>, MachineError> {
        if config.identity.is_none() || config.engine != EngineKind::Exact {
            return Ok(None);
        }
        let mut anonymous = anonymous_config(config);
        // Use a throwaway code store: most boot code never runs again.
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

    /// The RAM contents at the end of the boot.
    pub(super) fn ram(&self) -> &RamSnapshot {
        &self.machine.ram
    }

    /// The position of a machine that has run until `time`, which must precede the end of the boot.
    fn progress_at(&self, time: VirtTime) -> BootProgress {
        let next = self.jumps.partition_point(|jump| jump.from <= time);
        // The first jump is at power-on, so there always is one.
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

/// A copy of `config` without anything node-specific.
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
        .expect("a one-sector disk is valid")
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
