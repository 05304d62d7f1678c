//! chaosrun's property checkers. They see every event of a run, and are a crate of their own so that they can
//! be optimized without the report writers.
//!
//! Use them through the crate `chaosrun-judge` or `chaosrun`, which re-export them.

pub mod property;

use chaosrun_outcome::outcome;
