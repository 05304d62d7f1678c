//! The high-level API: load scenarios, run sweeps and searches, and write reports.
//!
//! Everything starts from a [`Campaign`], which holds the settings that its operations share. The
//! `chaosrun` command line is a thin layer over it.
//!
//! | task | method |
//! |---|---|
//! | compile scenario files | [`Campaign::load`] |
//! | run each seed and write reports | [`Campaign::run`] |
//! | search for failures | [`Campaign::search`] |
//! | use many machines | [`CampaignOptions::remote`] |
//!
//! This module prints nothing and installs no signal handler. Progress arrives as [`CampaignEvent`]s, and
//! a flag cancels running work. A failed property is a result, not a [`CampaignError`].

mod added_timelines;
pub(crate) mod bundler;
mod callers;
mod canaries;
pub(crate) mod check;
pub(crate) mod clock;
mod command;
mod conclusion;
mod context;
mod control;
mod coverage;
mod crash_evidence;
mod current;
mod debugger;
mod earlier_kernel;
mod edited_scenario;
mod edits;
pub(crate) mod error;
mod event;
mod fault_steps;
pub(crate) mod files;
mod finding;
mod findings_store;
mod fix_check;
#[cfg(feature = "testing")]
pub mod fuzz;
pub(crate) mod host;
mod images;
pub(crate) mod inputs;
mod json_file;
pub(crate) mod kept_scenario;
mod known;
mod known_retry;
mod live_nodes;
mod load;
mod merge;
mod minimize;
mod monitor;
pub(crate) mod output;
mod ready_cache;
mod recompile;
pub(crate) mod recording;
mod rehearsal;
mod remote;
mod repeats;
#[cfg(feature = "testing")]
pub mod report;
#[cfg(not(feature = "testing"))]
pub(crate) mod report;
mod resume;
mod run;
mod run_options;
mod sandbox;
mod scenario;
mod search;
mod search_event;
mod secrets;
mod settings_reach;
mod shard;
mod shard_set;
mod side_runs;
mod site;
pub(crate) mod snapshot;
mod spanned_error;
mod start_point;
mod sweep;
mod sweep_start;
mod variations;
mod verdict;
mod verify;
pub(crate) mod whatif;

pub use chaosrun_distributed::ServerOptions;
pub use chaosrun_vmm::engine::EngineOptions;
pub use check::CheckedFile;
pub use context::{BootMode, Campaign, CampaignOptions, RemoteOptions};
pub use error::{CampaignError, ErrorClass};
pub use event::CampaignEvent;
pub use findings_store::FindingsStore;
pub(crate) use findings_store::StoredFinding;
pub use load::SeedChoice;
pub(crate) use minimize::MinimizeOptions;
pub use output::OutputError;
pub(crate) use recording::{OpenRecording, Reproduction};
pub(crate) use remote::WorkOptions;
pub(crate) use resume::ResumeOptions;
pub use run_options::{ReplayMode, RunOptions, RunResults};
pub use scenario::SelectedScenario;
pub use search::SearchOptions;
pub use search_event::SearchEvent;
pub(crate) use snapshot::SnapshotOutcome;
pub(crate) use verify::{Verification, VerifyOptions};
