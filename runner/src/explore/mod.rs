//! Exploration: the tree of timelines that a scenario can take, searched for those that violate a property.
//!
//! A timeline is forked at a moment and goes on by other decisions for a stretch; then it is judged, and
//! its end is kept if it shows something new. `search` decides all that and knows no machines, `ground` has
//! them. What is found is written as a scenario of its own, which anyone can run again.

pub mod arm;
pub mod assertions;
pub mod burst;
mod cell;
pub mod ground;
mod kept;
pub mod minimize;
pub mod saved;
pub mod search;
mod shares;
mod simpler;
pub mod summary;
mod toward;
pub mod tree;
pub mod trials;
pub mod tries;
pub mod written;
