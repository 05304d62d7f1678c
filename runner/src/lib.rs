//! chaosrun's library: from a scenario's text to a report.
//!
//! What needs no machines is in crates below this one: the language of scenarios and their plans
//! ([`chaosrun_language`]), and properties, verdicts and reports ([`chaosrun_judge`]).

mod allocator;
pub mod cli;
pub mod crash_report;
pub mod dashboard;
pub mod debug;
pub mod explore;
pub mod filter;
mod kdl_writer;
pub mod recording;
pub mod run;
pub mod starter;

pub use chaosrun_artifact as artifact;
pub use chaosrun_judge::{outcome, property, report};
pub use chaosrun_language::{plan, scenario};
