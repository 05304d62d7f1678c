//! Property checkers and report writers for chaosrun.
//!
//! The checkers and the writers share only a data model, and neither depends on the VMM. The model and the
//! checkers are re-exported from `chaosrun-outcome` and `chaosrun-checkers`.
//!
//! | module | role | entry points |
//! |---|---|---|
//! | [`property`] | turns observations into verdicts | [`property::Checkers`] |
//! | [`outcome`] | the shared data model | [`outcome::RunReport`], [`outcome::ReportDocument`] |
//! | [`report`] | renders results | [`report::terminal::render`], [`report::write::write_all`] |
//!
//! [`property::ReachabilityTally`] combines the verdicts of several runs, and [`schema`] has the
//! JSON Schemas of the output files. To run a scenario rather than check observations of your own,
//! use the `chaosrun` crate, which re-exports the three modules.
//!
//! # Example
//!
//! Check a console line against a scenario's properties, and render the result:
//!
//! ```
//! use std::path::Path;
//!
//! use chaosrun_judge::outcome::{ReportDocument, RunInfo, RunReport, Verdict};
//! use chaosrun_judge::property::{Checkers, Observation, ObservationKind, RunEnd};
//! use chaosrun_judge::report::terminal::{self, TerminalStyle};
//! use chaosrun_language::plan::{NameOnlyResolver, compile_all};
//! use chaosrun_language::scenario::{load_text, source::ScenarioSyntax};
//!
//! let scenario = r#"
//!     scenario "demo" schema=1 {
//!         guest "app" binary="app"
//!         node "n1" { guest "app" }
//!         properties { never "corruption" console="bad checksum" }
//!         run duration="10s"
//!     }"#;
//! let mut loaded = load_text(scenario, ScenarioSyntax::Kdl, "demo.kdl", Path::new("."));
//! let plan = compile_all(&mut loaded, &NameOnlyResolver).remove(0).plan;
//!
//! // Check: observations in, one result per property out.
//! let mut checkers = Checkers::new(&plan);
//! let output = ObservationKind::Console(b"page 7: bad checksum\n".to_vec());
//! checkers.observe(&Observation::of_node(0, 2_000_000_000, "n1", output));
//! let results = checkers.finish(&RunEnd::completed(10_000_000_000));
//!
//! // Report: results in, text out.
//! let mut report = RunReport::new(RunInfo::default());
//! report.properties.extend(results.iter().map(|result| result.to_property(None)));
//! let document = ReportDocument::new("0.1.0", vec![report.finish()]);
//! assert_eq!(document.verdict, Verdict::Fail);
//!
//! let text = terminal::render(&document, TerminalStyle::PLAIN, None);
//! assert!(text.contains("the console of n1 printed `bad checksum`"));
//! ```

mod compat;
pub mod report;
#[cfg(test)]
mod sample;
pub mod schema;

pub use chaosrun_checkers::property;
pub use chaosrun_outcome::outcome;
