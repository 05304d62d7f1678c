//! Tools that execute a run more than once: time travel for the debugger ([`ReplayTimeline`]),
//! determinism checks ([`compare`]) and the restore stress test ([`run_with_restores`]).

pub mod compare;
mod restore_stress;
pub mod timeline;

pub use restore_stress::run_with_restores;
pub use timeline::ReplayTimeline;
