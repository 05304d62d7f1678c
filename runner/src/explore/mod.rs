//! Guided search for runs that violate a property, and minimization of the failures that it finds.
//!
//! The runs of a scenario form a tree. The search forks a snapshot, continues it for a short time with
//! a mutated tape, checks the properties, and adds the resulting snapshot to its corpus if it reached
//! something new. [`search`] makes these choices as a pure state machine, and [`driver`] connects it to an
//! [executor](chaosrun_simulator::executor). A failure is written as a scenario ([`reproducer`]) and reduced by
//! [`minimize`].
//!
//! To run a complete search with findings and reports, use
//! `Campaign::search`.

pub mod burst;
mod cell;
pub mod checkpoint;
pub mod driver;
mod goal;
pub(crate) mod islands;
pub mod minimize;
pub mod minimize_stats;
pub mod reproducer;
pub mod search;
mod shrink;
pub mod strategy;
pub mod summary;
pub mod tree;

/// The limit on rounds when time is the only one.
pub const UNLIMITED_ROUNDS: u64 = 1_000_000_000;
