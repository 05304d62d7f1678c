//! The starting state of a single machine: power-on, a cached snapshot of an identical earlier boot,
//! or a snapshot file.

use std::path::Path;

use chaosrun_artifact::DiskCache;
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_vmm::SOURCES;
use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::machine::{Machine, MachineError};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::ram::RAM_MAX;
use miette::Diagnostic;
use thiserror::Error;

use super::guest::{LoadedGuest, MachineOptions, boot_refused};
use super::run_loop::{self, MachineLimits};
use crate::campaign::error::Classify;
use crate::campaign::{Campaign, CampaignError, ErrorClass};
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
        help("create one with `chaosrun boot KERNEL --for 5s --save FILE`")
    )]
    Unusable {
        path: String,
        source: RecordingFileError,
    },
    #[error("cannot resume the machine snapshot `{path}`")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("create one with `chaosrun boot KERNEL --for 5s --save FILE`")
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
    pub log: MachineEventLog,
    pub spec: MachineSpec,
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
        campaign: &Campaign,
        spec: &MachineSpec,
        model: MachineModel,
        limits: &MachineLimits,
    ) -> Result<Self, CampaignError> {
        let files =
            DiskCache::for_machine_snapshots(&campaign.store()?).classify(ErrorClass::Host)?;
        let parts = (SOURCES, model, spec, limits.hash_every);
        let text = serde_json::to_vec(&parts).unwrap_or_default();
        let name = format!("{:.32}", blake3::hash(&text).to_hex());
        Ok(Self { files, name })
    }

    /// Restores the cached machine if a run with these limits would pass through its state. A
    /// damaged entry is reported and removed.
    fn find(
        &self,
        campaign: &Campaign,
        limits: &MachineLimits,
    ) -> Option<(Machine, MachineEventLog)> {
        let options = campaign.options().engine;
        let file = self.files.load(&self.name)?;
        let found = MachineSnapshot::from_bytes(&file).map_err(|error| error.to_string());
        let found = found
            .and_then(|snapshot| snapshot.ok_or_else(|| "it is not a machine snapshot".to_owned()));
        let found =
            found.and_then(|snapshot| snapshot.resume(options).map_err(|error| error.to_string()));
        match found {
            Ok((machine, log)) => {
                run_loop::reaches(&log, machine.now(), limits).then_some((machine, log))
            }
            Err(why) => {
                let path = self.files.path(&self.name);
                let path = path.display();
                campaign.note(&format!(
                    "ignoring the cached snapshot {path} and booting again: {why}"
                ));
                self.files.remove(&self.name);
                None
            }
        }
    }
}

impl BootSession {
    /// Creates or restores the machine that `options` describe.
    pub fn new(
        campaign: &Campaign,
        options: MachineOptions,
        limits: &MachineLimits,
        use_cache: bool,
    ) -> Result<Self, CampaignError> {
        if let Some(snapshot) = read_snapshot(&options.kernel)? {
            return Self::from_file(campaign, snapshot, options.kernel, limits);
        }
        let model = options.model;
        let guest = LoadedGuest::load(campaign, options)?;
        let spec = guest.spec();
        let exact = spec.engine == EngineKind::Exact;
        let cache =
            (use_cache && exact).then(|| MachineCacheSlot::of(campaign, &spec, model, limits));
        let cache = cache.transpose()?;
        let cached_machine = cache
            .as_ref()
            .and_then(|cache| cache.find(campaign, limits));
        let (machine, log) = match cached_machine {
            Some(cached_machine) => cached_machine,
            None => (guest.machine(&spec)?, MachineEventLog::new(true)),
        };
        Ok(Self {
            machine,
            log,
            spec,
            cache,
        })
    }

    fn from_file(
        campaign: &Campaign,
        snapshot: MachineSnapshot,
        path: String,
        limits: &MachineLimits,
    ) -> Result<Self, CampaignError> {
        let options = campaign.options().engine;
        if snapshot.hardware.memory <= RAM_MAX {
            campaign.check_memory("the machine", &[snapshot.hardware.memory], |_| false)?;
        }
        let (machine, log) = match snapshot.resume(options) {
            Ok(resumed) => resumed,
            Err(MachineSnapshotError::Machine(source @ MachineError::Engine(_))) => {
                return Err(boot_refused(&path, source));
            }
            Err(source) => {
                return Err(SavedMachineError::ResumeFailed { path, source })
                    .classify(ErrorClass::Usage);
            }
        };
        if limits.end.is_some_and(|end| end < snapshot.at_ns) {
            let now_ns = snapshot.at_ns;
            return Err(SavedMachineError::Past { path, now_ns }).classify(ErrorClass::Usage);
        }
        Ok(Self {
            machine,
            log,
            spec: snapshot.hardware,
            cache: None,
        })
    }

    /// Saves a snapshot to `file` if given, and to the cache if `executed` reaches
    /// [`CACHE_THRESHOLD`].
    pub fn save(
        &mut self,
        campaign: &Campaign,
        file: Option<&Path>,
        executed: u64,
    ) -> Result<(), CampaignError> {
        let cache = self.cache.take().filter(|_| executed >= CACHE_THRESHOLD);
        if file.is_none() && cache.is_none() {
            return Ok(());
        }
        let snapshot = MachineSnapshot::new(self.spec.clone(), &mut self.machine, &self.log);
        let snapshot = match snapshot {
            Ok(snapshot) => snapshot,
            // The cache is only an optimization.
            Err(_) if file.is_none() => return Ok(()),
            Err(source) => {
                return Err(SavedMachineError::SaveFailed { source }).classify(ErrorClass::Host);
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
                .classify(ErrorClass::Host)?;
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
                campaign.note(&format!(
                    "cannot cache the machine as {}: {why}",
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
fn read_snapshot(path: &str) -> Result<Option<MachineSnapshot>, CampaignError> {
    if !Path::new(path).is_file() {
        return Ok(None);
    }
    let path = path.to_owned();
    match MachineSnapshot::read(Path::new(&path)) {
        Ok(Some(snapshot)) if !snapshot.can_resume() => {
            Err(SavedMachineError::OtherBuild { path }).classify(ErrorClass::Usage)
        }
        Ok(snapshot) => Ok(snapshot),
        // The kernel loader reports an unreadable file with a better message.
        Err(RecordingFileError::Io(_)) => Ok(None),
        Err(source) => {
            Err(SavedMachineError::Unusable { path, source }).classify(ErrorClass::Usage)
        }
    }
}
