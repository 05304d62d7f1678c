//! The [`Campaign`] handle and its options: the settings, observer, cancellation flag and boot cache that
//! all operations share.

use std::fmt;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use chaosrun_artifact::{ArtifactProgress, ArtifactStore, BootSnapshotStore};
use chaosrun_distributed::ServerOptions;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::world::BootCache;

use super::error::{CampaignError, Classify, ErrorClass};
use super::event::CampaignEvent;
use super::search_event::SearchEvent;
use crate::export::ExportedFiles;
use crate::filter::SelectionArgs;

/// If this environment variable is 1, a recording without embedded programs may build them from the
/// project.
const ALLOW_BUILD: &str = "CHAOSRUN_ALLOW_BUILD";

type EventHandler = dyn Fn(CampaignEvent<'_>) + Send + Sync;

/// The observers of the campaigns that have started work, oldest first. See [`notify_process`].
static OBSERVERS: Mutex<Vec<Weak<EventHandler>>> = Mutex::new(Vec::new());

/// Whether runs may start from cached snapshots instead of booting. Results are the same either
/// way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum BootMode {
    /// Boot each image once, then restore it from the cache.
    #[default]
    Once,
    /// Boot every node from power-on.
    Fresh,
}

/// Where and how a campaign hands its jobs to workers.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RemoteOptions {
    /// The NATS server.
    pub server: ServerOptions,
    /// How long a worker may be silent before its jobs go to others; by default 30 seconds.
    pub lease: Duration,
    /// The percentage of jobs that a second worker repeats; by default 2.
    pub audit_percent: u8,
}

impl RemoteOptions {
    /// The default options for a server.
    #[must_use]
    pub const fn new(server: ServerOptions) -> Self {
        Self {
            server,
            lease: Duration::from_secs(30),
            audit_percent: 2,
        }
    }
}

/// The settings of a [`Campaign`]. Start from the default and assign fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CampaignOptions {
    /// The number of threads; by default one per CPU. Does not affect results.
    pub jobs: Option<NonZeroUsize>,
    /// Whether runs may start from cached snapshots. Does not affect results.
    pub boot: BootMode,
    /// Options for the nodes' execution engines.
    pub engine: EngineOptions,
    /// Refuse scenarios that run code on the host or read files outside their directory.
    pub no_build: bool,
    /// The filtersets and CI partition that narrow down scenarios and seeds; by default none.
    pub selection: SelectionArgs,
    /// How artifact downloads and builds are shown on stderr; by default not at all.
    pub artifact_progress: ArtifactProgress,
    /// The server whose workers run the simulations; by default they run here. Does not affect results.
    pub remote: Option<RemoteOptions>,
    /// Whether KVM is probed before use. Probes re-execute the current program, which must be `chaosrun`.
    /// Without them, `engine "auto"` selects the exact engine.
    pub(crate) probe_kvm: bool,
    /// Ends the process when work that cannot be stopped is about to exhaust the host's memory.
    pub(crate) exit_when_out_of_memory: Option<fn() -> !>,
    /// Whether the process, which must be `chaosrun`, confines itself for good before it executes guest code.
    pub(crate) sandbox: bool,
    /// The files outside the output directory that may be written from the sandbox.
    pub(crate) exports: ExportedFiles,
    /// Whether opening a recording fetches busybox for nodes that may lack a shell.
    pub(crate) needs_shell: bool,
    /// Whether a bug report's script is tried in a guest, which needs further programs.
    pub(crate) tries_scripts: bool,
}

impl Default for CampaignOptions {
    fn default() -> Self {
        Self {
            jobs: None,
            boot: BootMode::default(),
            engine: EngineOptions::default(),
            no_build: false,
            selection: SelectionArgs::default(),
            artifact_progress: ArtifactProgress::Silent,
            remote: None,
            probe_kvm: false,
            exit_when_out_of_memory: None,
            sandbox: false,
            exports: Vec::new(),
            needs_shell: false,
            tries_scripts: false,
        }
    }
}

/// The entry point for running scenarios. See the [module documentation](super) for its operations.
///
/// Clones are cheap, and share the observer, the cancellation flag and the boot snapshots in memory.
#[derive(Clone)]
pub struct Campaign {
    options: CampaignOptions,
    observer: Arc<EventHandler>,
    cancel: Arc<AtomicBool>,
    boots: Arc<OnceLock<BootCache>>,
}

impl Campaign {
    /// Creates a campaign without an observer.
    #[must_use]
    pub fn new(options: CampaignOptions) -> Self {
        Self {
            options,
            observer: Arc::new(|_| {}),
            cancel: Arc::default(),
            boots: Arc::default(),
        }
    }

    /// Sends progress events to `observer`. It is called on worker threads, so it should return quickly.
    #[must_use]
    pub fn with_observer(
        self,
        observer: impl Fn(CampaignEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        let observer = Arc::new(observer);
        Self { observer, ..self }
    }

    /// Stops running work when `cancel` becomes true. Partial results are still written, and do not pass.
    #[must_use]
    pub fn with_cancel_flag(self, cancel: Arc<AtomicBool>) -> Self {
        Self { cancel, ..self }
    }

    pub(crate) fn options(&self) -> &CampaignOptions {
        &self.options
    }

    /// The number of threads to use.
    pub(crate) fn jobs(&self) -> usize {
        let jobs = self.options.jobs;
        let jobs = jobs.or_else(|| std::thread::available_parallelism().ok());
        jobs.map_or(1, NonZeroUsize::get)
    }

    pub(crate) fn emit(&self, event: CampaignEvent<'_>) {
        (self.observer)(event);
    }

    pub(crate) fn note(&self, text: &str) {
        self.emit(CampaignEvent::Note(text));
    }

    /// Tells observers that they are waiting for `step` while `work` runs.
    pub(super) fn waiting_for<T>(&self, step: &str, work: impl FnOnce() -> T) -> T {
        let emit = |step| self.emit(CampaignEvent::Search(SearchEvent::Waiting { step }));
        emit(Some(step));
        let result = work();
        emit(None);
        result
    }

    /// Tells observers how far the current step has come.
    pub(super) fn set_step_status(&self, text: &str) {
        self.emit(CampaignEvent::Search(SearchEvent::StepStatus { text }));
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancel.load(Ordering::Relaxed)
    }

    /// Announces work that can be cancelled, and returns the flag that it must poll.
    pub(crate) fn start_running(&self) -> &AtomicBool {
        assert!(
            !self.awaits_sandbox(),
            "guest code was about to run outside the sandbox"
        );
        self.emit(CampaignEvent::Running);
        &self.cancel
    }

    /// Opens the user's artifact store.
    pub(crate) fn store(&self) -> Result<ArtifactStore, CampaignError> {
        self.emit(CampaignEvent::Preparing);
        ArtifactStore::open(self.options.artifact_progress).classify(ErrorClass::Host)
    }

    /// Opens the artifact store for a plan that comes from a recording, snapshot or search. Such files are
    /// untrusted, so the store runs neither `build` commands nor cargo.
    pub(crate) fn store_for_stored_plans(&self) -> Result<ArtifactStore, CampaignError> {
        let store = self.store()?;
        let is_allowed = std::env::var_os(ALLOW_BUILD).is_some_and(|value| value == "1");
        Ok(match is_allowed && !self.options.no_build {
            true => store,
            false => store.without_commands(),
        })
    }

    /// The cache of boot snapshots, which is opened on first use.
    pub(crate) fn boot_cache(&self) -> Result<BootCache, CampaignError> {
        if let Some(boots) = self.boots.get() {
            return Ok(boots.clone());
        }
        let boots = match self.options.boot {
            BootMode::Fresh => BootCache::disabled(),
            BootMode::Once => {
                self.subscribe();
                let stored = BootSnapshotStore::open(&self.store()?, notify_process);
                BootCache::enabled(Some(Box::new(stored.classify(ErrorClass::Host)?)))
            }
        };
        Ok(self.boots.get_or_init(|| boots).clone())
    }

    /// Makes this campaign the receiver of [`notify_process`].
    pub(super) fn subscribe(&self) {
        let own = Arc::downgrade(&self.observer);
        let mut observers = OBSERVERS.lock().unwrap_or_else(PoisonError::into_inner);
        observers.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&own));
        observers.push(own);
    }
}

impl fmt::Debug for Campaign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Campaign")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// Delivers a warning about a resource of the whole process, such as memory or the boot cache on disk, to
/// the live campaign that subscribed last.
pub(super) fn notify_process(line: &str) {
    let observers = OBSERVERS.lock().unwrap_or_else(PoisonError::into_inner);
    let observer = observers.iter().rev().find_map(Weak::upgrade);
    drop(observers);
    if let Some(observer) = observer {
        observer(CampaignEvent::Note(
            line.strip_prefix("chaosrun: ").unwrap_or(line),
        ));
    }
}
