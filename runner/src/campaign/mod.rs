//! The high-level API: load scenarios, run sweeps and searches, write reports, and replay recordings.
//!
//! Everything starts from a [`Campaign`], which holds the settings that its operations share. The
//! `chaosrun` command line is a thin layer over it.
//!
//! | task | method |
//! |---|---|
//! | compile scenario files | [`Campaign::load`] |
//! | run each seed and write reports | [`Campaign::run`] |
//! | search for failures | [`Campaign::search`], [`Campaign::resume`] |
//! | reduce a failure to the faults that it needs | [`Campaign::minimize`] |
//! | use many machines | [`CampaignOptions::remote`], [`Campaign::work`], [`Campaign::merge`] |
//! | check determinism | [`Campaign::verify`] |
//! | replay a recording | [`Campaign::open_recording`], [`OpenRecording::reproduce`] |
//! | check a fix against recorded faults | [`Campaign::run_current`] |
//! | save and resume a run | [`Campaign::take_snapshot`], [`Campaign::run_snapshot`] |
//!
//! This module prints nothing and installs no signal handler. Progress arrives as [`CampaignEvent`]s, and
//! a flag cancels running work. A failed property is a result, not a [`CampaignError`].

pub(crate) mod bundler;
mod callers;
mod canaries;
pub(crate) mod check;
pub(crate) mod clock;
mod command;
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
mod exercise;
mod fault_steps;
pub(crate) mod files;
mod finding;
mod findings_store;
mod fix_check;
pub mod fuzz;
pub(crate) mod host;
mod images;
pub(crate) mod inputs;
mod json_file;
pub(crate) mod kept_scenario;
mod known;
mod known_retry;
mod late_recovery;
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
pub mod report;
mod resume;
mod run;
mod run_options;
mod sandbox;
mod scenario;
mod search;
mod search_event;
mod settings_reach;
mod shard;
mod shard_set;
mod side_runs;
mod site;
mod skipped_seeds;
pub(crate) mod snapshot;
mod spanned_error;
mod start_point;
mod sweep;
mod sweep_start;
mod variations;
mod verify;
pub mod whatif;

pub use chaosrun_distributed::ServerOptions;
pub use check::CheckedFile;
pub use context::{BootMode, Campaign, CampaignOptions, RemoteOptions};
pub use error::{CampaignError, ErrorClass};
pub use event::CampaignEvent;
pub use findings_store::{FindingStatus, FindingsStore, StoredFinding};
pub use load::SeedChoice;
pub use minimize::MinimizeOptions;
pub use output::OutputError;
pub use recording::{OpenRecording, Reproduction};
pub use remote::WorkOptions;
pub use resume::ResumeOptions;
pub use run_options::{ReplayMode, RunOptions, RunResults};
pub use scenario::SelectedScenario;
pub use search::SearchOptions;
pub use search_event::SearchEvent;
pub use snapshot::SnapshotOutcome;
pub use verify::{Verification, VerifyOptions};
