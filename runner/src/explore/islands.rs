//! Searches that are divided into islands, for more cores than one planning window can keep busy.
//!
//! An island is a [`Search`](super::search::Search) with its own seed. A job advances one island by one
//! epoch, and is a pure function of the island's state and of what a few other islands published two epochs
//! earlier. The jobs' reports are added to a combined search in a fixed order, so the result does not depend
//! on where, when or how often a job ran.

pub(crate) mod epoch;
pub(crate) mod schedule;

pub(crate) use schedule::{EpochId, IslandProgress, mix};

/// The maximum number of islands, as in the scenario language.
pub const MAX_ISLANDS: u64 = 16_384;
