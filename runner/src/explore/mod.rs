//! Guided search for runs that violate a property, and minimization of the failures that it finds.
//!
//! The runs of a scenario form a tree. The search forks a snapshot, continues it for a short time with
//! a mutated tape, checks the properties, and adds the resulting snapshot to its corpus if it reached
//! something new. [`search`] makes these choices as a pure state machine, and `driver` connects it to an
//! executor. A failure is written as a scenario (`reproducer`) and reduced by
//! `minimize`.
//!
//! To run a complete search with findings and reports, use
//! [`Campaign::search`](crate::campaign::Campaign::search).

pub(crate) mod burst;
mod cell;
#[cfg(feature = "testing")]
pub mod checkpoint;
#[cfg(not(feature = "testing"))]
pub(crate) mod checkpoint;
#[cfg(feature = "testing")]
pub mod driver;
#[cfg(not(feature = "testing"))]
pub(crate) mod driver;
mod goal;
pub(crate) mod islands;
pub(crate) mod minimize;
#[cfg(feature = "testing")]
pub mod reproducer;
#[cfg(not(feature = "testing"))]
pub(crate) mod reproducer;
pub mod search;
mod shrink;
#[cfg(feature = "testing")]
pub mod strategy;
#[cfg(not(feature = "testing"))]
pub(crate) mod strategy;
#[cfg(feature = "testing")]
pub mod summary;
#[cfg(not(feature = "testing"))]
pub(crate) mod summary;
pub(crate) mod tree;

/// The limit on rounds when time is the only one.
pub(crate) const UNLIMITED_ROUNDS: u64 = 1_000_000_000;
