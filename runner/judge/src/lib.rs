//! The report writers of chaosrun. They render the data model of `chaosrun-outcome`, and do not depend on the
//! VMM.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! Start at [`report::terminal::render`] and [`report::write::write_all`]. [`schema`] has the JSON Schemas of
//! the output files.

pub mod report;
#[cfg(test)]
mod sample;
pub mod schema;

use chaosrun_outcome::outcome;
