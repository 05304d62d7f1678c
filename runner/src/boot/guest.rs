//! The configuration of a single machine, and the loading of its kernel and initrd.

use std::fs::File;
use std::io::{BufWriter, Read};
use std::path::{Path, PathBuf};

use chaosrun_artifact::initrd::{Initrd, InitrdError};
use chaosrun_artifact::{ArtifactError, KernelArtifact};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_vmm::affinity::{self, AffinityError};
use chaosrun_vmm::devices::hpet;
use chaosrun_vmm::dlog::DlogError;
use chaosrun_vmm::engine::{EngineError, EngineKind, EngineOptions};
use chaosrun_vmm::machine::{Interleaving, Machine, MachineError};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::ram::{GuestRamError, RAM_MAX};
use miette::Diagnostic;
use thiserror::Error;

use super::run_loop::MachineEnd;
use crate::campaign::error::Classify;
use crate::campaign::host::is_linux;
use crate::campaign::{Campaign, CampaignError, ErrorClass};
use crate::doctor;
use crate::recording::MachineSpec;

/// The maximum size of an initrd, in bytes.
const INITRD_LIMIT: u64 = 2 << 30;

/// The default kernel command line: a serial console, and a reset after a panic.
pub(crate) const DEFAULT_CMDLINE: &str = "console=ttyS0 panic=-1";

/// The configuration of a single machine. Start from [`new`](Self::new) and assign fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineOptions {
    /// A kernel's name or path, as for [`ArtifactStore::kernel`](chaosrun_artifact::ArtifactStore::kernel).
    /// [`boot`](super::boot) also takes the path of a machine snapshot, and then ignores the other fields.
    pub kernel: String,
    /// An initrd file, or a directory to pack into one.
    pub initrd: Option<PathBuf>,
    /// The size of the guest's RAM, in bytes.
    pub memory: u64,
    /// The number of vCPUs, 1 to 8.
    pub vcpus: u32,
    /// The kernel command line.
    pub cmdline: String,
    /// The seed of all random choices.
    pub seed: u64,
    /// The vCPU scheduling policy.
    pub interleave: Interleaving,
    /// The execution engine.
    pub engine: MachineEngine,
    /// The host CPU to pin the calling thread to. Affects only speed.
    pub pin: Option<u32>,
    /// Whether the vCPUs are x86-64-v3 rather than v2. By default they are on the exact engine only.
    pub avx2: Option<bool>,
    /// The machine model.
    pub model: MachineModel,
}

/// The requested execution engine of a single machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum MachineEngine {
    /// KVM if the probes of `chaosrun doctor` recommend it, or else the emulator.
    Auto,
    /// The deterministic emulator.
    Exact,
    /// The host's KVM.
    Kvm,
}

/// A machine was created, but its run or one of its outputs failed.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum MachineRunError {
    #[error("the run ended before the snapshot could be taken: {end}")]
    #[diagnostic(
        code(chaosrun::snapshot::over),
        help("choose an earlier time; `--at` counts from power-on")
    )]
    EndedEarly { end: MachineEnd },
    /// The execution engine returned an error.
    #[error("the engine failed to run the machine")]
    #[diagnostic(
        code(chaosrun::boot::engine),
        help(
            "this is a bug in chaosrun or a limitation of this host; try `--engine exact`, \
             or `--allow-nondeterminism` for a guest that runs too long without a VM exit"
        )
    )]
    Engine { source: EngineError },
    /// The determinism log cannot be written.
    #[error("cannot write the determinism log `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::dlog::unwritable),
        help("check the path and the free space")
    )]
    Log { path: PathBuf, source: DlogError },
}

/// A machine cannot be created from the given options and files.
#[derive(Debug, Error, Diagnostic)]
enum MachineSetupError {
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
    pub engine: EngineKind,
    engine_options: EngineOptions,
    options: MachineOptions,
}

impl LoadedGuest {
    /// Fetches or reads the kernel and the initrd, and checks that the host can run them.
    pub(super) fn load(
        campaign: &Campaign,
        options: MachineOptions,
    ) -> Result<Self, CampaignError> {
        let initrd = options.initrd.as_deref().map(read_initrd).transpose()?;
        let store = campaign.store()?;
        let failed = |error| CampaignError::new(class_of_artifact(&error), error);
        let kernel = store.kernel(&options.kernel).map_err(failed)?;
        let kernel_bytes = kernel.read().map_err(failed)?;
        let engine = choose_engine(campaign, options.engine, &kernel_bytes)?;
        // A size above the maximum is a usage error, which `Machine::new` reports.
        if options.memory <= RAM_MAX {
            campaign.check_memory("the machine", &[options.memory], |_| {
                is_linux(&kernel_bytes)
            })?;
        }
        if let Some(cpu) = options.pin {
            affinity::pin_thread(cpu)
                .map_err(|AffinityError { cpu, source }| MachineSetupError::Pin { cpu, source })
                .classify(ErrorClass::Usage)?;
        }
        Ok(Self {
            engine,
            engine_options: campaign.options().engine,
            kernel,
            kernel_bytes,
            initrd,
            options,
        })
    }

    /// The machine's configuration, with the kernel and initrd identified by hash.
    pub(super) fn spec(&self) -> MachineSpec {
        let hash = |bytes| blake3::hash(bytes).to_hex().to_string();
        let mut cmdline = self.options.cmdline.clone();
        if self.engine == EngineKind::Kvm
            && self.options.model.has(ModelRule::KvmPlatform)
            && self.options.kernel != KernelName::TinyKvm.name()
            && is_linux(&self.kernel_bytes)
        {
            cmdline = format!("{} {cmdline}", hpet::LINUX_PARAMETER);
        }
        MachineSpec {
            kernel: self.kernel.hash.clone(),
            initrd: self.initrd.as_deref().map(hash),
            cmdline,
            memory: self.options.memory,
            vcpus: self.options.vcpus,
            avx2: self
                .options
                .avx2
                .unwrap_or(self.engine == EngineKind::Exact),
            engine: self.engine,
            interleaving: self.options.interleave,
            seed: self.options.seed,
        }
    }

    /// Creates a machine in its power-on state.
    pub(super) fn machine(&self, spec: &MachineSpec) -> Result<Machine, CampaignError> {
        let options = self.engine_options;
        let initrd = self.initrd.as_deref();
        let config = spec.config(self.options.model, options, &self.kernel_bytes, initrd);
        Machine::new(&config).map_err(|source| boot_refused(&self.options.kernel, source))
    }
}

/// Converts an error from creating a machine into a campaign error of the right class.
pub(super) fn boot_refused(kernel: &str, source: MachineError) -> CampaignError {
    let class = match source {
        MachineError::Engine(_) | MachineError::Memory(GuestRamError::Map { .. }) => {
            ErrorClass::Host
        }
        _ => ErrorClass::Usage,
    };
    let kernel = kernel.to_owned();
    CampaignError::new(class, MachineSetupError::Refused { kernel, source })
}

/// Resolves the requested engine for a kernel. Without probes, `auto` is the exact engine and KVM is
/// simply tried.
///
/// # Errors
/// KVM was requested and the probes show that it cannot run this kernel.
fn choose_engine(
    campaign: &Campaign,
    choice: MachineEngine,
    kernel: &[u8],
) -> Result<EngineKind, CampaignError> {
    let can_probe = campaign.options().probe_kvm;
    match choice {
        MachineEngine::Auto if can_probe => doctor::auto_engine().classify(ErrorClass::Host),
        MachineEngine::Auto | MachineEngine::Exact => Ok(EngineKind::Exact),
        MachineEngine::Kvm if !can_probe || !is_linux(kernel) => Ok(EngineKind::Kvm),
        MachineEngine::Kvm => match doctor::kvm_linux_blocker().classify(ErrorClass::Host)? {
            None => Ok(EngineKind::Kvm),
            Some(why) => Err(MachineSetupError::NoLinux { why }).classify(ErrorClass::Host),
        },
    }
}

/// Reads an initrd file, or packs a directory into one.
fn read_initrd(path: &Path) -> Result<Vec<u8>, CampaignError> {
    if path.is_dir() {
        return from_directory(path).classify(ErrorClass::Usage);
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
    .classify(ErrorClass::Usage)
}

/// Packs a directory into a cpio archive. Adds `/dev/console` if it is missing, because only root
/// can create device nodes in the directory.
fn from_directory(path: &Path) -> Result<Vec<u8>, InitrdError> {
    let mut initrd = Initrd::new();
    initrd.console()?;
    initrd.tree(path)?;
    Ok(initrd.build())
}

/// Starts a determinism log in a new file.
pub(super) fn start_log(
    machine: &mut Machine,
    path: &Path,
    title: &str,
) -> Result<(), MachineRunError> {
    let failed = |source| MachineRunError::Log {
        path: path.to_owned(),
        source,
    };
    let file = File::create(path).map_err(|error| failed(error.into()))?;
    machine
        .start_log(Box::new(BufWriter::new(file)), title)
        .map_err(failed)
}

/// Wraps an engine's failure with the class that it implies.
pub(super) fn engine_failed(source: EngineError) -> CampaignError {
    CampaignError::new(
        ErrorClass::of_engine(&source),
        MachineRunError::Engine { source },
    )
}

/// The class of an unavailable kernel: a usage error for a bad name or file, otherwise a limitation of
/// the host.
pub(crate) fn class_of_artifact(error: &ArtifactError) -> ErrorClass {
    match error {
        ArtifactError::Unknown { .. }
        | ArtifactError::BadChoice { .. }
        | ArtifactError::NotAFile { .. }
        | ArtifactError::TooLarge { .. } => ErrorClass::Usage,
        _ => ErrorClass::Host,
    }
}
