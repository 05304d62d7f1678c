//! The scenario of `whatif --scenario`, which must be built before the sandbox is entered.

use std::path::{Path, PathBuf};

use chaosrun_language::plan::Plan;
use miette::Diagnostic;
use thiserror::Error;

use super::error::{CampaignError, Classify, ErrorClass};
use super::images::ScenarioImages;
use super::{Campaign, SeedChoice, SelectedScenario};

#[derive(Debug, Error, Diagnostic)]
#[error("`{}` does not contain the recorded scenario `{name}`", file.display())]
#[diagnostic(
    code(chaosrun::whatif::other_scenario),
    help("copy the recorded scenario and edit it without changing its name")
)]
struct OtherScenario {
    file: PathBuf,
    name: String,
}

/// An edited copy of a recorded scenario, with its images.
#[derive(Clone)]
pub(super) struct EditedScenario {
    /// The file or directory in which it was found.
    pub given: PathBuf,
    pub scenario: SelectedScenario,
    pub images: ScenarioImages,
}

impl EditedScenario {
    /// Loads and builds the scenario in `file` that has the recorded name and variant.
    pub fn build(campaign: &Campaign, recorded: &Plan, file: &Path) -> Result<Self, CampaignError> {
        let all = campaign.load_with(
            &[file.to_owned()],
            recorded.model,
            None,
            &SeedChoice::Scenario,
        )?;
        let same = all.into_iter().find(|scenario| {
            let other = scenario.plan();
            (&other.name, &other.variant) == (&recorded.name, &recorded.variant)
        });
        let mut scenario = same
            .ok_or(OtherScenario {
                file: file.to_owned(),
                name: recorded.name.clone(),
            })
            .classify(ErrorClass::Usage)?;
        // Otherwise the machine model would be a second change.
        scenario.compiled.plan.model = recorded.model;
        Ok(Self {
            given: file.to_owned(),
            images: campaign.images(&scenario)?,
            scenario,
        })
    }

    pub fn plan(&self) -> &Plan {
        self.scenario.plan()
    }
}
