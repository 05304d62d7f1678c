//! The machine that `boot` and `verify` make: its options, its kernel, and its initial RAM disk.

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

/// The largest initial RAM disk that is read, in bytes.
const INITRD_LIMIT: u64 = 2 << 30;

/// Options of a machine.
#[derive(Debug, clap::Args)]
pub(super) struct MachineArgs {
    /// The kernel: `debian`, `tiny`, `tiny-kcov`, `tiny-kvm`, another of Debian's such as
    /// `debian:suite=sid`, or the path of a vmlinux or bzImage.
    pub(super) kernel: String,
    /// The initial RAM disk: a file, or a directory to make one of.
    initrd: Option<PathBuf>,
    /// RAM.
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = units::size)]
    memory: u64,
    /// Virtual CPUs, 1 to 8.
    #[arg(long, value_name = "N", default_value_t = 1)]
    vcpus: u32,
    /// The kernel's command line.
    #[arg(long, default_value = "console=ttyS0 panic=-1")]
    cmdline: String,
    /// What all decisions are drawn from; by default 0, or the scenario's.
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// How virtual CPUs take turns: round-robin[:INSTRUCTIONS] or random[:MIN-MAX].
    #[arg(long, value_name = "HOW", default_value = "round-robin",
          value_parser = units::interleaving)]
    interleave: Interleaving,
    /// What executes the guest: the software CPU, the host's KVM, or what `chaosrun doctor` says.
    #[arg(long, value_name = "ENGINE", default_value = "exact", value_enum)]
    engine: MachineEngineArg,
    /// Bind the machine to one of the host's processors, which changes nothing but speed.
    #[arg(long, value_name = "CPU")]
    pin: Option<u32>,
    /// Give the guest an x86-64-v3 processor, with AVX2, FMA, BMI2 and the like, as the exact engine does by
    /// default; `--avx2=false` gives it x86-64-v2. On KVM the host has to have them, too.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    avx2: Option<bool>,
    /// The machine model; by default the newest. Model 1 gives the state hashes of chaosrun 678e370.
    #[arg(long, value_name = "N", default_value_t = MachineModel::NEWEST, value_parser = parse_model)]
    pub(super) model: MachineModel,
    #[command(flatten)]
    stopping: EngineArgs,
}

fn parse_model(text: &str) -> Result<MachineModel, String> {
    let number: u32 = text.parse().map_err(|_| "write a number, such as 1")?;
    MachineModel::try_from(number).map_err(|error| error.to_string())
}

impl MachineArgs {
    /// A machine of which nothing else is said.
    pub(super) fn of(kernel: String, initrd: Option<PathBuf>, seed: Option<u64>) -> Self {
        Self {
            kernel,
            initrd,
            seed,
            ..super::default_args()
        }
    }

    /// What the engine is told.
    pub(super) fn engine_options(&self) -> EngineOptions {
        self.stopping.options()
    }
}

/// The engines as words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum MachineEngineArg {
    Auto,
    Exact,
    Kvm,
}

/// A machine cannot be made, or cannot go on.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum MachineSetupError {
    /// The configuration or a file is at fault.
    #[error("`{kernel}` cannot be booted")]
    #[diagnostic(
        code(chaosrun::boot::refused),
        help("a kernel is an x86-64 vmlinux (ELF) or a bzImage; see `chaosrun boot --help`")
    )]
    Refused {
        /// The kernel, as it was asked for.
        kernel: String,
        /// What is wrong.
        source: MachineError,
    },
    /// The engine can't run this kernel.
    #[error("this host's KVM cannot run Linux: {why}")]
    #[diagnostic(
        code(chaosrun::boot::engine_refused),
        help(
            "use `--engine exact`, which needs nothing of the host; `chaosrun doctor` tells more"
        )
    )]
    NoLinux {
        /// What stands against it.
        why: String,
    },
    /// The processor to bind to is not there.
    #[error("cannot bind to processor {cpu} of this host")]
    #[diagnostic(
        code(chaosrun::boot::pin),
        help("`nproc` and `taskset -p $$` tell which there are")
    )]
    Pin {
        /// Its number.
        cpu: u32,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// The initial RAM disk cannot be read.
    #[error("cannot read the initrd `{}`", path.display())]
    #[diagnostic(code(chaosrun::boot::initrd), help("give a file or a directory"))]
    Initrd {
        /// Its path.
        path: PathBuf,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// The initial RAM disk is too large to be read.
    #[error("the initrd `{}` has more than {INITRD_LIMIT} bytes", path.display())]
    #[diagnostic(
        code(chaosrun::boot::initrd),
        help("put large files on a disk instead")
    )]
    InitrdTooLarge {
        /// Its path.
        path: PathBuf,
    },
}

/// Everything that a machine is made of, read into memory; machines made of it are equal.
pub(super) struct LoadedGuest {
    kernel: KernelArtifact,
    kernel_bytes: Vec<u8>,
    initrd: Option<Vec<u8>>,
    engine: EngineKind,
    args: MachineArgs,
}

impl LoadedGuest {
    /// Fetches or reads kernel and initial RAM disk.
    pub(super) fn load(args: MachineArgs) -> Result<Self, Failure> {
        let initrd = args.initrd.as_deref().map(read_initrd).transpose()?;
        let store = open_store()?;
        let failed = |error| Failure::new(exit_of(&error), error);
        let kernel = store.kernel(&args.kernel).map_err(failed)?;
        let kernel_bytes = kernel.read().map_err(failed)?;
        let engine = choose_engine(args.engine, &kernel_bytes)?;
        // An impossible size is a usage error, which making the machine reports.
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

    /// What machines of it are made of.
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

    /// A machine that has not executed anything yet.
    pub(super) fn machine(&self, hardware: &MachineSpec) -> Result<Machine, Failure> {
        let options = self.args.engine_options();
        let initrd = self.initrd.as_deref();
        let config = hardware.config_for(self.args.model, options, &self.kernel_bytes, initrd);
        Machine::new(&config).map_err(|source| boot_refused(&self.args.kernel, source))
    }
}

/// A machine can't be made of what was asked for.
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

/// The engine for a kernel.
///
/// # Errors
/// If the host's KVM is asked for and can't run it, in which case it is not even tried.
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

/// The exit code of an engine's failure.
pub(super) fn exit_of_engine(error: &EngineError) -> Exit {
    match error {
        EngineError::Unavailable { .. }
        | EngineError::Lacks { .. }
        | EngineError::NotMade { .. } => Exit::HostCannot,
        EngineError::NotDeterministic { .. } => Exit::Nondeterminism,
        EngineError::Host { .. } | EngineError::Poisoned => Exit::Internal,
    }
}

/// Reads a file, or makes an archive of a directory.
fn read_initrd(path: &Path) -> Result<Vec<u8>, Failure> {
    if path.is_dir() {
        return from_directory(path).or_exit(Exit::Usage);
    }
    let read = || -> std::io::Result<Option<Vec<u8>>> {
        let file = File::open(path)?;
        if file.metadata()?.len() > INITRD_LIMIT {
            return Ok(None);
        }
        // A pipe or a device has no length.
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

/// A directory as an archive. It gets a console if it has none, so that a directory made without
/// root, which cannot hold device nodes, works as well.
fn from_directory(path: &Path) -> Result<Vec<u8>, InitrdError> {
    let mut initrd = Initrd::new();
    initrd.console()?;
    initrd.tree(path)?;
    initrd.build(Compression::None)
}
