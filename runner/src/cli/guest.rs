//! The command-line options of the single machine that `boot` and `check-determinism` create.

use std::path::PathBuf;

use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::machine::Interleaving;
use chaosrun_vmm::model::MachineModel;

use super::engines::{JitArgs, KvmArgs};
use super::units;
use crate::boot::{DEFAULT_CMDLINE, MachineEngine, MachineOptions};

/// The options that configure a single machine.
#[derive(Debug, clap::Args)]
pub(super) struct MachineArgs {
    /// `debian`, `tiny`, `tiny-kcov`, `tiny-kvm`, another Debian kernel such as `debian:suite=sid`,
    /// or the path of a vmlinux or bzImage.
    pub(super) kernel: String,
    /// An initrd file, or a directory to pack into one.
    initrd: Option<PathBuf>,
    /// The size of the guest's RAM.
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = units::size)]
    memory: u64,
    /// The number of vCPUs, 1 to 8.
    #[arg(long, value_name = "N", default_value_t = 1)]
    vcpus: u32,
    /// The kernel command line.
    #[arg(long, default_value = DEFAULT_CMDLINE)]
    cmdline: String,
    /// The seed of all random choices [default: 0, or the scenario's seed].
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// vCPU scheduling: `round-robin`, `round-robin:INSTRUCTIONS`, `random` or `random:MIN-MAX`.
    #[arg(long, value_name = "HOW", default_value = "round-robin",
          value_parser = units::interleaving)]
    interleave: Interleaving,
    /// The execution engine.
    #[arg(long, value_name = "ENGINE", default_value = "exact", value_enum)]
    engine: MachineEngine,
    /// Pin the machine to this host CPU. Affects only speed.
    #[arg(long, value_name = "CPU")]
    pin: Option<u32>,
    /// Emulate x86-64-v3 (AVX2, FMA, BMI2), the default on the exact engine; `--avx2=false` gives
    /// x86-64-v2. With KVM, the host must support the level too.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    avx2: Option<bool>,
    /// The machine model. Model 1 reproduces the state hashes of chaosrun 678e370.
    #[arg(long = "machine-model", value_name = "N",
          default_value_t = MachineModel::NEWEST, value_parser = parse_model)]
    pub(super) model: MachineModel,
    #[command(flatten)]
    kvm: KvmArgs,
    #[command(flatten)]
    jit: JitArgs,
}

fn parse_model(text: &str) -> Result<MachineModel, String> {
    let number: u32 = text.parse().map_err(|_| "expected a number, such as 1")?;
    MachineModel::try_from(number).map_err(|error| error.to_string())
}

impl MachineArgs {
    /// A machine with the default value for every other option.
    pub(super) fn of(kernel: String, initrd: Option<PathBuf>, seed: Option<u64>) -> Self {
        Self {
            kernel,
            initrd,
            seed,
            ..super::default_args()
        }
    }

    pub(super) fn engine_options(&self) -> EngineOptions {
        self.jit.apply(self.kvm.options())
    }

    pub(super) fn into_options(self) -> MachineOptions {
        MachineOptions {
            kernel: self.kernel,
            initrd: self.initrd,
            memory: self.memory,
            vcpus: self.vcpus,
            cmdline: self.cmdline,
            seed: self.seed.unwrap_or(0),
            interleave: self.interleave,
            engine: self.engine,
            pin: self.pin,
            avx2: self.avx2,
            model: self.model,
        }
    }
}
