//! Scenarios: text in KDL or TOML, checked, with every value's place kept.
//!
//! The way of a file: [`source`] reads it, [`kdl`] or [`toml`] parses it into one [`tree`],
//! [`validate`] checks that against the [`vocab`] and makes [`block::ScenarioBlock`]s of it, [`load`] joins the
//! included files and [`matrix`] makes one scenario per combination of the matrix. What names refer
//! to is the business of [`crate::plan`].

pub mod access;
pub mod annotation;
pub mod block;
pub mod codes;
mod date;
pub mod diag;
pub mod fuzz;
pub mod kdl;
mod load;
mod matrix;
pub mod print;
pub mod scalar;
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

pub use load::{LoadedFile, Scenario, load, load_confined, load_found, load_text};
pub use wording::{describe, example_value};
