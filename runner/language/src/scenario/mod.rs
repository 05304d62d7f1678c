//! The scenario front end: parses KDL or TOML into validated blocks, keeping the span of every
//! value.
//!
//! [`source`] reads a file, and [`kdl`] or [`toml`] parses it into a [`tree`]. The validator checks
//! the tree against the [`vocab`] and builds [`block::ScenarioBlock`]s. [`load()`] then merges
//! included files and expands the matrix into one scenario per combination. Names are resolved
//! later, by [`crate::plan`].

pub mod access;
pub mod annotation;
pub mod block;
pub mod codes;
mod compose;
mod date;
pub mod diag;
pub mod fuzz;
pub mod kdl;
mod load;
mod matrix;
pub mod print;
pub mod scalar;
pub(crate) mod settings;
pub mod source;
pub mod suggest;
pub mod toml;
pub mod toml_format;
pub mod tree;
pub mod units;
mod validate;
mod values;
mod verbatim;
pub mod vocab;
pub mod wording;

pub use load::{LoadedFile, Scenario, load, load_derived, load_text, load_with_model};
pub use wording::{describe, example_value};
