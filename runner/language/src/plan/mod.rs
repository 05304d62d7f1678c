//! Plans: a [`crate::scenario::Scenario`] with names resolved, files hashed and defaults explicit.

pub mod artifacts;
pub mod canonical;
mod compat;
pub mod disk;
pub mod fault;
pub mod guest;
pub mod kernel;
mod lower;
pub mod model;
mod package_name;
pub mod placeholder;
pub mod property;
pub mod summary;
pub mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scenario::diag::Diags;
use crate::scenario::source::SourceMap;
use crate::scenario::vocab::NEWEST_MODEL;
use crate::scenario::{LoadedFile, Scenario};

pub use artifacts::{ArtifactResolver, NameOnlyResolver};
pub use lower::default_explore;
pub use model::Plan;
pub use package_name::{entry_problem, name_problem};

/// Where something was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioLocation {
    /// The file, as the user named it.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
}

/// What belongs to a plan, but not into it: it depends on the machine or on the language.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanOrigins {
    /// Where each property was written, by name. Built-in ones are not there.
    pub properties: BTreeMap<String, ScenarioLocation>,
    /// Where each trigger and generator was written, by name.
    pub faults: BTreeMap<String, ScenarioLocation>,
    /// Where each Debian package was written first, with its version if that was.
    #[serde(default)]
    pub packages: BTreeMap<String, ScenarioLocation>,
    /// Where each artifact of a file is on this host, by hash.
    pub files: BTreeMap<String, PathBuf>,
    /// The text of the scenario's file and of those that it includes, by the names that locations have.
    #[serde(default)]
    pub texts: BTreeMap<String, String>,
}

/// A plan with its origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompiledPlan {
    /// The plan.
    pub plan: Plan,
    /// Where its parts come from.
    pub origins: PlanOrigins,
}

/// Makes a plan of one scenario. What is wrong is added to `diags`; the plan of a scenario with
/// errors has holes and must not be run.
#[must_use]
pub fn compile(
    scenario: &Scenario,
    sources: &SourceMap,
    files: &dyn ArtifactResolver,
    diags: &mut Diags,
) -> CompiledPlan {
    compile_with_model(scenario, sources, files, diags, NEWEST_MODEL)
}

/// As [`compile`], with the machine model to use if the scenario names none. A scenario that is compared
/// with a stored plan needs that plan's model, because models lower some keys differently.
#[must_use]
pub fn compile_with_model(
    scenario: &Scenario,
    sources: &SourceMap,
    files: &dyn ArtifactResolver,
    diags: &mut Diags,
    default_model: u32,
) -> CompiledPlan {
    lower::lower(scenario, sources, files, diags, default_model)
}

/// Makes the plans of all scenarios of a file, if it has no errors.
#[must_use]
pub fn compile_all(loaded: &mut LoadedFile, files: &dyn ArtifactResolver) -> Vec<CompiledPlan> {
    let plans: Vec<CompiledPlan> = loaded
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
