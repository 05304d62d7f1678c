//! Debugging recorded runs: a time-travel debugger with a gdb server, analysis of what caused a
//! failure, and reruns with a change.

pub mod causes;
pub(crate) mod coverage;
pub(crate) mod crash;
pub mod divergence;
pub(crate) mod dlog_diff;
pub mod faults;
pub mod fuzz;
pub(crate) mod native;
pub mod root_cause;
pub mod session;
pub mod triage;
pub mod whatif;
