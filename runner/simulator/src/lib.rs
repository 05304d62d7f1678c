//! The part of chaosrun that works while guests run: the run loop, and the executor of runs and branches.
//! It is a crate of its own so that it can be optimized without the rest.
//!
//! This crate is internal to chaosrun, and can change in any commit.

pub mod allocator;
pub mod atomic_file;
pub mod crash_report;
pub mod executor;
pub mod fault_text;
pub mod guest_exec;
pub mod host_memory;
pub mod kdl_writer;
pub mod replay;
pub mod run;
pub mod shard;
pub mod validation;

use chaosrun_artifact as artifact;
use chaosrun_checkers::property;
use chaosrun_language::{plan, scenario};
use chaosrun_outcome::outcome;
