//! The options of the single machine that `boot` and `verify` create, and the loading of its kernel
//! and initrd.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use chaosrun_vmm::affinity::{self, AffinityError};
use chaosrun_vmm::engine::{EngineError, EngineKind, EngineOptions};
use chaosrun_vmm::machine::{Interleaving, Machine, MachineError};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::ram::{GuestRamError, RAM_MAX};
use miette::Diagnostic;
use thiserror::Error;

use super::artifact::{exit_of, open_store};
use super::engines::{EngineArgs, check_memory, is_linux};
use super::{Exit, Failure, OrExit, doctor, units};
use crate::artifact::KernelArtifact;
use crate::artifact::initrd::{Compression, Initrd, InitrdError};
use crate::recording::MachineSpec;

/// The maximum size of an initrd, in bytes.
const INITRD_LIMIT: u64 = 2 << 30;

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
    #[arg(long, default_value = "console=ttyS0 panic=-1")]
    cmdline: String,
    /// The seed of all random choices (default: 0, or the scenario's seed).
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// vCPU scheduling: round-robin[:INSTRUCTIONS] or random[:MIN-MAX].
    #[arg(long, value_name = "HOW", default_value = "round-robin",
          value_parser = units::interleaving)]
    interleave: Interleaving,
    /// The execution engine: the emulator (`exact`), the host's KVM, or the one that
    /// `chaosrun doctor` recommends.
    #[arg(long, value_name = "ENGINE", default_value = "exact", value_enum)]
    engine: MachineEngineArg,
    /// Pin the machine to this host CPU. Affects only speed.
    #[arg(long, value_name = "CPU")]
    pin: Option<u32>,
    /// Emulate x86-64-v3 (AVX2, FMA, BMI2), the default on the exact engine; `--avx2=false` gives
    /// x86-64-v2. With KVM, the host must support the level too.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    avx2: Option<bool>,
    /// The machine model. Model 1 reproduces the state hashes of chaosrun 678e370.
    #[arg(long, value_name = "N", default_value_t = MachineModel::NEWEST, value_parser = parse_model)]
    pub(super) model: MachineModel,
    #[command(flatten)]
    stopping: EngineArgs,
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
        self.stopping.options()
    }
}

/// The values of `--engine`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum MachineEngineArg {
    Auto,
    Exact,
    Kvm,
}

/// A machine cannot be created from the given options and files.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum MachineSetupError {
    /// The VMM rejected the configuration, the kernel or the initrd.
    #[error("cannot boot `{kernel}`")]
    #[diagnostic(
        code(chaosrun::boot::refused),
        help(
            "the kernel must be an x86-64 vmlinux (ELF) or a bzImage; see `chaosrun boot --help`"
        )
    )]
    Refused {
        /// The kernel's name or path as given.
        kernel: String,
        /// The VMM's error.
        source: MachineError,
    },
    /// KVM was requested, but it cannot run Linux on this host.
    #[error("this host's KVM cannot run Linux: {why}")]
    #[diagnostic(
        code(chaosrun::boot::engine_refused),
        help("use `--engine exact`, which runs on any host; `chaosrun doctor` shows details")
    )]
    NoLinux {
        /// The finding of the probes.
        why: String,
    },
    /// The host CPU to pin to does not exist or is not available to this process.
    #[error("cannot pin to host CPU {cpu}")]
    #[diagnostic(
        code(chaosrun::boot::pin),
        help("`nproc` and `taskset -p $$` show the available CPUs")
    )]
    Pin {
        /// The number of the host CPU.
        cpu: u32,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The initrd cannot be read.
    #[error("cannot read the initrd `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::boot::initrd),
        help("pass a readable file or directory")
    )]
    Initrd {
        /// The initrd's path.
        path: PathBuf,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The initrd exceeds the size limit.
    #[error("the initrd `{}` is larger than {INITRD_LIMIT} bytes", path.display())]
    #[diagnostic(
        code(chaosrun::boot::initrd),
        help("put large files on a disk instead")
    )]
    InitrdTooLarge {
        /// The initrd's path.
        path: PathBuf,
    },
}

/// A kernel and initrd in memory, with their options. Every machine created from them is identical.
pub(super) struct LoadedGuest {
    kernel: KernelArtifact,
    kernel_bytes: Vec<u8>,
    initrd: Option<Vec<u8>>,
    engine: EngineKind,
    args: MachineArgs,
}

impl LoadedGuest {
    /// Fetches or reads the kernel and the initrd, and checks that the host can run them.
    pub(super) fn load(args: MachineArgs) -> Result<Self, Failure> {
        let initrd = args.initrd.as_deref().map(read_initrd).transpose()?;
        let store = open_store()?;
        let failed = |error| Failure::new(exit_of(&error), error);
        let kernel = store.kernel(&args.kernel).map_err(failed)?;
        let kernel_bytes = kernel.read().map_err(failed)?;
        let engine = choose_engine(args.engine, &kernel_bytes)?;
        // A size above the maximum is a usage error, which `Machine::new` reports.
        if args.memory <= RAM_MAX {
            check_memory("the machine", &[args.memory], |_| is_linux(&kernel_bytes))?;
        }
        if let Some(cpu) = args.pin {
            affinity::pin_thread(cpu)
                .map_err(|AffinityError { cpu, source }| MachineSetupError::Pin { cpu, source })
                .or_exit(Exit::Usage)?;
        }
        Ok(Self {
            engine,
            kernel,
            kernel_bytes,
            initrd,
            args,
        })
    }

    /// The machine's configuration, with the kernel and initrd identified by hash.
    pub(super) fn hardware(&self) -> MachineSpec {
        let hash = |bytes| blake3::hash(bytes).to_hex().to_string();
        MachineSpec {
            kernel: self.kernel.hash.clone(),
            initrd: self.initrd.as_deref().map(hash),
            cmdline: self.args.cmdline.clone(),
            memory: self.args.memory,
            vcpus: self.args.vcpus,
            avx2: self.args.avx2.unwrap_or(self.engine == EngineKind::Exact),
            engine: self.engine,
            interleaving: self.args.interleave,
            seed: self.args.seed.unwrap_or(0),
        }
    }

    /// Creates a machine in its power-on state.
    pub(super) fn machine(&self, hardware: &MachineSpec) -> Result<Machine, Failure> {
        let options = self.args.engine_options();
        let initrd = self.initrd.as_deref();
        let config = hardware.config_for(self.args.model, options, &self.kernel_bytes, initrd);
        Machine::new(&config).map_err(|source| boot_refused(&self.args.kernel, source))
    }
}

/// Converts an error from creating a machine into a failure with the right exit code.
pub(super) fn boot_refused(kernel: &str, source: MachineError) -> Failure {
    let exit = match source {
        MachineError::Engine(_) | MachineError::Memory(GuestRamError::Map { .. }) => {
            Exit::HostCannot
        }
        _ => Exit::Usage,
    };
    let kernel = kernel.to_owned();
    Failure::new(exit, MachineSetupError::Refused { kernel, source })
}

/// Resolves `--engine` for a kernel.
///
/// # Errors
/// KVM was requested and the probes show that it cannot run this kernel.
fn choose_engine(choice: MachineEngineArg, kernel: &[u8]) -> Result<EngineKind, Failure> {
    match choice {
        MachineEngineArg::Exact => Ok(EngineKind::Exact),
        MachineEngineArg::Auto => doctor::auto_engine(),
        MachineEngineArg::Kvm if !is_linux(kernel) => Ok(EngineKind::Kvm),
        MachineEngineArg::Kvm => match doctor::kvm_linux_blocker()? {
            None => Ok(EngineKind::Kvm),
            Some(why) => Err(MachineSetupError::NoLinux { why }).or_exit(Exit::HostCannot),
        },
    }
}

/// The exit code for an engine error.
pub(super) fn exit_of_engine(error: &EngineError) -> Exit {
    match error {
        EngineError::Unavailable { .. }
        | EngineError::Lacks { .. }
        | EngineError::NotMade { .. } => Exit::HostCannot,
        EngineError::NotDeterministic { .. } => Exit::Nondeterminism,
        EngineError::Host { .. } | EngineError::Poisoned => Exit::Internal,
    }
}

/// Reads an initrd file, or packs a directory into one.
fn read_initrd(path: &Path) -> Result<Vec<u8>, Failure> {
    if path.is_dir() {
        return from_directory(path).or_exit(Exit::Usage);
    }
    let read = || -> std::io::Result<Option<Vec<u8>>> {
        let file = File::open(path)?;
        if file.metadata()?.len() > INITRD_LIMIT {
            return Ok(None);
        }
        // Pipes and devices report no length, so limit the read too.
        let mut content = Vec::new();
        file.take(INITRD_LIMIT + 1).read_to_end(&mut content)?;
        Ok((content.len() as u64 <= INITRD_LIMIT).then_some(content))
    };
    let path = path.to_owned();
    match read() {
        Ok(Some(content)) => Ok(content),
        Ok(None) => Err(MachineSetupError::InitrdTooLarge { path }),
        Err(source) => Err(MachineSetupError::Initrd { path, source }),
    }
    .or_exit(Exit::Usage)
}

/// Packs a directory into a cpio archive. Adds `/dev/console` if it is missing, because only root
/// can create device nodes in the directory.
fn from_directory(path: &Path) -> Result<Vec<u8>, InitrdError> {
    let mut initrd = Initrd::new();
    initrd.console()?;
    initrd.tree(path)?;
    initrd.build(Compression::None)
}
