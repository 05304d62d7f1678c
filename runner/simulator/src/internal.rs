//! Items for the crate `chaosrun`. They can change in any release.

pub use crate::atomic_file::write_atomically;
pub use crate::executor::batch::lock;
pub use crate::executor::interface::NO_PROGRESS;
pub use crate::executor::ordered::{OrderedQueue, with_ordered_queue};
pub use crate::executor::pool::catch_panic;
pub use crate::executor::runs::execute_runs;
pub use crate::executor::wire::{pack, unpack};
pub use crate::host_memory::estimate::{MemoryRefused, check_memory, concurrent_runs};
pub use crate::host_memory::monitor::{MonitorHooks, is_shortage, shortage, start_monitor};
pub use crate::kdl_writer::NodeBuilder;
pub use crate::replay::timeline::hits::{StopCause, WriteWatch};
pub use crate::replay::timeline::observe::SharedProbe;
pub use crate::replay::timeline::transitions::{ThreadTransition, in_user_mode};
pub use crate::run::call_contexts::ContextClass;
pub use crate::run::call_sites::MAX_SITES as MAX_BRANCH_SITES;
pub use crate::run::costs::{GuestWork, guest_costs};
pub use crate::run::failure::{ObservedFailure, ProbedSite};
pub use crate::run::hash_chain::{push_link, same_link};
pub use crate::run::injector::calls::{ARM_AHEAD_NS, BARE_STOP, FaultCall};
pub use crate::run::injector::crash_states::crashes_of_attempt;
pub use crate::run::injector::environment::ENVIRONMENT;
pub use crate::run::injector::ledger::{COMPLETED_LAGS, MOVED_NODES, UPGRADED_NODES};
pub use crate::run::injector::permits::{
    allows_dense_faults, allows_early_crash, allows_lag, is_search_source, least_downtime_ns,
    restarts_at_once, suits_dense_timelines,
};
pub use crate::run::injector::sequence::SEQUENCE;
pub use crate::run::logs::captures::MAX_CAPTURE_BYTES;
pub use crate::run::logs::new_errors::new_errors;
pub use crate::run::logs::notes::{
    CONSOLE_TAIL, console_tail, notes, probe_failure, program_ended, with_startup_details,
};
pub use crate::run::monitor::evidence::flood_errors;
pub use crate::run::observed::is_high_water_mark;
pub use crate::run::outcome::network_summaries;
pub use crate::run::outside_changes::OutsideChangeProbe;
pub use crate::run::outside_changes::host_files::{HOST_FILES_VARIABLE, host_files};
pub use crate::run::suspects::SuspectedFaults;
pub use crate::run::tape_policy::{SiteProbe, TapePolicy};
pub use crate::shard::ShardId;
pub use crate::validation::{require, require_plausible};
