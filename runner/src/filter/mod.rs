//! Selecting what to run: filtersets (`-E`), CI partitions (`--partition`) and seed ranges
//! (`--seeds`).
//!
//! A filterset is an expression like nextest's: predicates such as `tag(slow)` joined by `and`,
//! `or` and `not`. The hand-written parser limits depth and length, because an expression may come
//! from a CI system's configuration.

mod error;
mod expression;
mod lexer;
mod matcher;
mod parser;
mod partition;
mod seeds;
mod selection;

pub(crate) use chaosrun_simulator::shard::ShardId;
pub(crate) use expression::FilterSubject;
pub use partition::{Partition, PartitionError};
pub use seeds::{SeedRange, SeedRangeError};
pub use selection::SelectionArgs;
