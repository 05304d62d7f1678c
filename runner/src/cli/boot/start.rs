//! Where a machine begins: at power-on, where an earlier `chaosrun boot` of the same machine left it in the
//! cache, or where one was kept in a file.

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

/// How many instructions have to be executed for a machine to be kept in the cache. They take two seconds or
/// so, and to write it half a second.
const CACHE_THRESHOLD: u64 = 1_000_000_000;

/// A file does not have a machine that can go on, or none can be kept.
#[derive(Debug, Error, Diagnostic)]
enum SavedMachineError {
    #[error("the machine in `{path}` can't be used")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("`chaosrun boot KERNEL --for 5s --keep FILE` makes such a file")
    )]
    Unusable {
        path: String,
        source: RecordingFileError,
    },
    #[error("the machine in `{path}` does not go on")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("`chaosrun boot KERNEL --for 5s --keep FILE` makes such a file")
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
    #[diagnostic(code(chaosrun::boot::past), help("`--for` counts from power-on"))]
    Past { path: String, now_ns: u64 },
    #[error("the machine can't be kept")]
    #[diagnostic(code(chaosrun::boot::not_kept))]
    SaveFailed { source: MachineSnapshotError },
    #[error("can't write `{path}`")]
    #[diagnostic(code(chaosrun::boot::unwritable))]
    Unwritable {
        path: String,
        source: RecordingFileError,
    },
}

/// A machine that is to go on.
pub(super) struct BootSession {
    pub machine: Machine,
    pub course: MachineEventLog,
    pub hardware: MachineSpec,
    /// Where it is kept for the next time, if it may be.
    cache: Option<MachineCacheSlot>,
}

/// A place in the cache.
struct MachineCacheSlot {
    files: DiskCache,
    name: String,
}

impl MachineCacheSlot {
    /// The place of a machine whose state is hashed so often.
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

    /// The machine that is there, if a run with these limits comes by. What is damaged is removed and told.
    fn find(
        &self,
        limits: &MachineLimits,
        options: EngineOptions,
    ) -> Option<(Machine, MachineEventLog)> {
        let file = self.files.load(&self.name)?;
        let found = MachineSnapshot::from_bytes(&file).map_err(|error| error.to_string());
        let found =
            found.and_then(|snapshot| snapshot.ok_or_else(|| "it is of another kind".to_owned()));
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
                    "chaosrun: {path} is not used, and executed again: {why}"
                ));
                self.files.remove(&self.name);
                None
            }
        }
    }
}

impl BootSession {
    /// The machine that a command line asks for. `cached` tells whether it may come from the cache.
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

    /// Keeps the machine as it is now: in `file` if there is one, and in the cache if many
    /// instructions were `executed` for it.
    pub fn save(&mut self, file: Option<&Path>, executed: u64) -> Result<(), Failure> {
        let cache = self.cache.take().filter(|_| executed >= CACHE_THRESHOLD);
        if file.is_none() && cache.is_none() {
            return Ok(());
        }
        let snapshot = MachineSnapshot::new(self.hardware.clone(), &mut self.machine, &self.course);
        let snapshot = match snapshot {
            Ok(snapshot) => snapshot,
            // What can't be kept is executed again.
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
            // What the cache's disk refuses is executed again.
            let bytes = snapshot.to_bytes().map_err(|error| error.to_string());
            let store = |bytes: Vec<u8>| {
                files
                    .store(&name, &bytes)
                    .map_err(|error| error.to_string())
            };
            if let Err(why) = bytes.and_then(store) {
                let path = files.path(&name);
                say(&format!(
                    "chaosrun: the machine was not kept as {}: {why}",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

/// The machine in a file, if it has one.
///
/// # Errors
/// It can't go on here.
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
        // Whoever loads kernels says it better.
        Err(RecordingFileError::Io(_)) => Ok(None),
        Err(source) => Err(SavedMachineError::Unusable { path, source }).or_exit(Exit::Usage),
    }
}
