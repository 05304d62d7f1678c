//! Carries out the faults of a run, and drives its tests. This crate is internal to chaosrun.
//!
//! The [`FaultExecutor`] applies, budgets, logs and undoes faults, and its [`TestDriver`] runs loads, checks
//! and test commands. Neither touches the world: they take reports, and return [`FaultAction`]s. As in the
//! plan, their times are nanoseconds since all nodes became ready.
//!
//! A [`RequestSource`] chooses the faults. In a new run, that is the crate `chaosrun-policies`, which draws
//! them with a [`FaultResolver`]. In a replay, it is a [`LogReader`] of the recording's [`InjectionLog`].

mod action;
mod control;
mod driver;
mod executor;
mod fault_call;
mod kinds;
mod log;
mod request;
mod resolver;

pub use action::{CommandResult, FaultAction, FaultTransition};
pub use control::NodeControl;
pub use control::ledger::{COMPLETED_LAGS, FaultLedger};
pub use control::nodes::NodeFaultStates;
pub use control::queue::TimerId;
pub use driver::{TestDriver, completeness_result};
pub use executor::acknowledgements::Acknowledgements;
pub use executor::budget::{BudgetUsage, FaultCost};
pub use executor::repair::class_for_checkers;
pub use executor::workloads::{BURST_PROCESS, WARM_UP_NS};
pub use executor::{ActiveFault, FaultExecutor};
pub use fault_call::{ARM_AHEAD_NS, FaultCall, mounted_disk, peer_of, triggering_call};
pub use kinds::{DrawContext, draw_action_choice, draw_effect, draw_partial_layout, is_crash};
pub use log::{InjectionLog, LogReader, MAX_LOGGED_REQUESTS};
pub use request::{Cue, FaultPurpose, FaultRequest, RequestSource, ResolvedFault};
pub use resolver::nearby::variation_number;
pub use resolver::plan_index::PlanIndex;
pub use resolver::streams::{FaultStreams, log_uniform_over, occurrence_stream};
pub use resolver::targets::one_of;
pub use resolver::{FaultAim, FaultResolver, PreparedFault};
