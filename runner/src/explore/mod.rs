//! Exploration: the tree of timelines that a scenario can take, searched for those that violate a property.
//!
//! A timeline is forked at a moment and goes on by other decisions for a stretch; then it is judged, and
//! its end is kept if it shows something new. `search` decides all that and knows no machines, `ground` has
//! them. What is found is written as a scenario of its own, which anyone can run again.

pub mod assertions;
mod budget;
pub mod burst;
mod cell;
pub mod checkpoint;
mod goal;
pub mod ground;
pub mod minimize;
pub mod minimize_stats;
pub mod reproducer;
pub mod search;
mod shrink;
mod snapshot_cache;
pub mod strategy;
pub mod summary;
pub mod tree;
pub mod trials;
