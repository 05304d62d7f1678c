//! Plans: a [`crate::scenario::Scenario`] with names resolved, files hashed and defaults explicit.

pub mod account;
pub mod artifacts;
pub mod canonical;
mod compat;
pub mod disk;
pub mod fault;
pub mod guest;
pub mod human;
pub mod kernel;
mod lower;
pub mod model;
mod package_name;
pub mod placeholder;
pub mod property;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scenario::diag::Diags;
use crate::scenario::source::Sources;
use crate::scenario::vocab::NEWEST_MODEL;
use crate::scenario::{Loaded, Scenario};

pub use artifacts::{Artifacts, NamesOnly};
pub use lower::explore_by_default;
pub use model::Plan;
pub use package_name::{entry_problem, name_problem};

/// Where something was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The file, as the user named it.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
}

/// What belongs to a plan, but not into it: it depends on the machine or on the language.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    /// Where each property was written, by name. Built-in ones are not there.
    pub properties: BTreeMap<String, Location>,
    /// Where each trigger and generator was written, by name.
    pub faults: BTreeMap<String, Location>,
    /// Where each Debian package was written first, with its version if that was.
    #[serde(default)]
    pub packages: BTreeMap<String, Location>,
    /// Where each artifact of a file is on this host, by hash.
    pub files: BTreeMap<String, PathBuf>,
    /// The text of the scenario's file and of those that it includes, by the names that locations have.
    #[serde(default)]
    pub texts: BTreeMap<String, String>,
}

/// A plan with its origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compiled {
    /// The plan.
    pub plan: Plan,
    /// Where its parts come from.
    pub origins: Origins,
}

/// Makes a plan of one scenario. What is wrong is added to `diags`; the plan of a scenario with
/// errors has holes and must not be run.
#[must_use]
pub fn compile(
    scenario: &Scenario,
    sources: &Sources,
    files: &dyn Artifacts,
    diags: &mut Diags,
) -> Compiled {
    compile_with_model(scenario, sources, files, diags, NEWEST_MODEL)
}

/// As [`compile`], with the machine model to use if the scenario names none. A scenario that is compared
/// with a stored plan needs that plan's model, because models lower some keys differently.
#[must_use]
pub fn compile_with_model(
    scenario: &Scenario,
    sources: &Sources,
    files: &dyn Artifacts,
    diags: &mut Diags,
    default_model: u32,
) -> Compiled {
    lower::lower(scenario, sources, files, diags, default_model)
}

/// Makes the plans of all scenarios of a file, if it has no errors.
#[must_use]
pub fn compile_all(loaded: &mut Loaded, files: &dyn Artifacts) -> Vec<Compiled> {
    let plans: Vec<Compiled> = loaded
        .scenarios
        .iter()
        .map(|s| compile(s, &loaded.sources, files, &mut loaded.diags))
        .collect();
    if loaded.diags.has_errors() {
        Vec::new()
    } else {
        plans
    }
}
