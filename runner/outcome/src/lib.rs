//! The data model of chaosrun's results, which its checkers produce and its report writers render.
//!
//! This crate is internal to chaosrun, and can change in any commit.

pub mod outcome;
