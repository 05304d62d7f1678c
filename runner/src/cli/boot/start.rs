//! The starting state of `chaosrun boot`: power-on, a cached snapshot of an identical earlier boot,
//! or a snapshot file.

use std::path::Path;

use chaosrun_vmm::SOURCES;
use chaosrun_vmm::engine::{EngineKind, EngineOptions};
use chaosrun_vmm::machine::{Machine, MachineError};
use chaosrun_vmm::model::MachineModel;
use miette::Diagnostic;
use thiserror::Error;

use super::super::artifact::open_store;
use super::super::guest::{LoadedGuest, MachineArgs, boot_refused};
use super::super::progress::say;
use super::super::session::{self, MachineLimits};
use super::super::{Exit, Failure, OrExit};
use crate::artifact::DiskCache;
use crate::outcome::time::human_duration;
use crate::recording::{
    MachineEventLog, MachineSnapshot, MachineSnapshotError, MachineSpec, RecordingFileError,
};

/// The number of executed instructions from which a machine is worth caching. They take about 2 s
/// to execute, and the snapshot takes about 0.5 s to write.
const CACHE_THRESHOLD: u64 = 1_000_000_000;

/// A machine snapshot cannot be loaded, resumed or saved.
#[derive(Debug, Error, Diagnostic)]
enum SavedMachineError {
    #[error("cannot load the machine snapshot `{path}`")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("create one with `chaosrun boot KERNEL --for 5s --keep FILE`")
    )]
    Unusable {
        path: String,
        source: RecordingFileError,
    },
    #[error("cannot resume the machine snapshot `{path}`")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("create one with `chaosrun boot KERNEL --for 5s --keep FILE`")
    )]
    ResumeFailed {
        path: String,
        source: MachineSnapshotError,
    },
    #[error("`{path}` was saved by another development build of chaosrun")]
    #[diagnostic(
        code(chaosrun::boot::other_build),
        help(
            "its machine model is unreleased and may have changed; resume it with the build that saved it"
        )
    )]
    OtherBuild { path: String },
    #[error("the machine in `{path}` is already at {}", human_duration(*now_ns))]
    #[diagnostic(
        code(chaosrun::boot::past),
        help("choose a later time; `--for` counts from power-on")
    )]
    Past { path: String, now_ns: u64 },
    #[error("cannot take a snapshot of the machine")]
    #[diagnostic(code(chaosrun::boot::not_kept))]
    SaveFailed { source: MachineSnapshotError },
    #[error("cannot write `{path}`")]
    #[diagnostic(code(chaosrun::boot::unwritable))]
    Unwritable {
        path: String,
        source: RecordingFileError,
    },
}

/// A machine that is ready to run, with the state needed to snapshot it afterwards.
pub(super) struct BootSession {
    pub machine: Machine,
    pub course: MachineEventLog,
    pub hardware: MachineSpec,
    /// The cache entry for this machine; `None` if caching is off.
    cache: Option<MachineCacheSlot>,
}

/// The entry of one machine configuration in the cache of machine snapshots.
struct MachineCacheSlot {
    files: DiskCache,
    name: String,
}

impl MachineCacheSlot {
    /// The entry for a machine. The key includes the hash interval, which affects the hash chain.
    fn of(
        hardware: &MachineSpec,
        model: MachineModel,
        limits: &MachineLimits,
    ) -> Result<Self, Failure> {
        let files = DiskCache::for_machine_snapshots(&open_store()?).or_exit(Exit::HostCannot)?;
        let parts = (SOURCES, model, hardware, limits.hash_every);
        let text = serde_json::to_vec(&parts).unwrap_or_default();
        let name = format!("{:.32}", blake3::hash(&text).to_hex());
        Ok(Self { files, name })
    }

    /// Restores the cached machine if a run with these limits would pass through its state. A
    /// damaged entry is reported and removed.
    fn find(
        &self,
        limits: &MachineLimits,
        options: EngineOptions,
    ) -> Option<(Machine, MachineEventLog)> {
        let file = self.files.load(&self.name)?;
        let found = MachineSnapshot::from_bytes(&file).map_err(|error| error.to_string());
        let found = found
            .and_then(|snapshot| snapshot.ok_or_else(|| "it is not a machine snapshot".to_owned()));
        let found =
            found.and_then(|snapshot| snapshot.resume(options).map_err(|error| error.to_string()));
        match found {
            Ok((machine, course)) => {
                session::reaches(&course, machine.now(), limits).then_some((machine, course))
            }
            Err(why) => {
                let path = self.files.path(&self.name);
                let path = path.display();
                say(&format!(
                    "chaosrun: ignoring the cached snapshot {path} and booting again: {why}"
                ));
                self.files.remove(&self.name);
                None
            }
        }
    }
}

impl BootSession {
    /// Creates or restores the machine that `args` describe. `cached` allows using the cache.
    pub fn new(args: MachineArgs, limits: &MachineLimits, cached: bool) -> Result<Self, Failure> {
        if let Some(snapshot) = open(&args.kernel)? {
            return Self::from_file(snapshot, args, limits);
        }
        let (options, model) = (args.engine_options(), args.model);
        let guest = LoadedGuest::load(args)?;
        let hardware = guest.hardware();
        let exact = hardware.engine == EngineKind::Exact;
        let cache = (cached && exact).then(|| MachineCacheSlot::of(&hardware, model, limits));
        let cache = cache.transpose()?;
        let cached_machine = cache.as_ref().and_then(|cache| cache.find(limits, options));
        let (machine, course) = match cached_machine {
            Some(cached_machine) => cached_machine,
            None => (guest.machine(&hardware)?, MachineEventLog::new(true)),
        };
        Ok(Self {
            machine,
            course,
            hardware,
            cache,
        })
    }

    fn from_file(
        snapshot: MachineSnapshot,
        args: MachineArgs,
        limits: &MachineLimits,
    ) -> Result<Self, Failure> {
        let options = args.engine_options();
        let path = args.kernel;
        let (machine, course) = match snapshot.resume(options) {
            Ok(resumed) => resumed,
            Err(MachineSnapshotError::Machine(source @ MachineError::Engine(_))) => {
                return Err(boot_refused(&path, source));
            }
            Err(source) => {
                return Err(SavedMachineError::ResumeFailed { path, source }).or_exit(Exit::Usage);
            }
        };
        if limits.end.is_some_and(|end| end < snapshot.at_ns) {
            let now_ns = snapshot.at_ns;
            return Err(SavedMachineError::Past { path, now_ns }).or_exit(Exit::Usage);
        }
        Ok(Self {
            machine,
            course,
            hardware: snapshot.hardware,
            cache: None,
        })
    }

    /// Saves a snapshot to `file` if given, and to the cache if `executed` reaches
    /// [`CACHE_THRESHOLD`].
    pub fn save(&mut self, file: Option<&Path>, executed: u64) -> Result<(), Failure> {
        let cache = self.cache.take().filter(|_| executed >= CACHE_THRESHOLD);
        if file.is_none() && cache.is_none() {
            return Ok(());
        }
        let snapshot = MachineSnapshot::new(self.hardware.clone(), &mut self.machine, &self.course);
        let snapshot = match snapshot {
            Ok(snapshot) => snapshot,
            // The cache is only an optimization.
            Err(_) if file.is_none() => return Ok(()),
            Err(source) => {
                return Err(SavedMachineError::SaveFailed { source }).or_exit(Exit::HostCannot);
            }
        };
        if let Some(file) = file {
            let unwritable = |source| SavedMachineError::Unwritable {
                path: file.display().to_string(),
                source,
            };
            snapshot
                .write(file)
                .map_err(unwritable)
                .or_exit(Exit::HostCannot)?;
        }
        if let Some(MachineCacheSlot { files, name }) = cache {
            // A failed write only means that the next boot is executed again.
            let bytes = snapshot.to_bytes().map_err(|error| error.to_string());
            let store = |bytes: Vec<u8>| {
                files
                    .store(&name, &bytes)
                    .map_err(|error| error.to_string())
            };
            if let Err(why) = bytes.and_then(store) {
                let path = files.path(&name);
                say(&format!(
                    "chaosrun: cannot cache the machine as {}: {why}",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

/// Reads a machine snapshot. Returns `None` if `path` is not one.
///
/// # Errors
/// The snapshot is damaged, or this build cannot resume it.
pub(in super::super) fn open(path: &str) -> Result<Option<MachineSnapshot>, Failure> {
    if !Path::new(path).is_file() {
        return Ok(None);
    }
    let path = path.to_owned();
    match MachineSnapshot::read(Path::new(&path)) {
        Ok(Some(snapshot)) if !snapshot.can_resume() => {
            Err(SavedMachineError::OtherBuild { path }).or_exit(Exit::Usage)
        }
        Ok(snapshot) => Ok(snapshot),
        // The kernel loader reports an unreadable file with a better message.
        Err(RecordingFileError::Io(_)) => Ok(None),
        Err(source) => Err(SavedMachineError::Unusable { path, source }).or_exit(Exit::Usage),
    }
}
