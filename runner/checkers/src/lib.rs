//! chaosrun's property checkers. They see every event of a run, and are a crate of their own so that they can
//! be optimized without the report writers.
//!
//! This crate is internal to chaosrun, and can change in any commit.

pub mod property;

use chaosrun_outcome::outcome;
