//! The data model of chaosrun's results, which its checkers produce and its report writers render.
//!
//! Use it through the crate `chaosrun-judge` or `chaosrun`, which re-export it.

pub mod outcome;
