//! [`SelectedScenario`]: a compiled scenario that is ready to run, from a file or from a recording.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chaosrun_judge::report::sources::GuestSourceFiles;
use chaosrun_language::plan::{CompiledPlan, Plan, PlanOrigins, ScenarioLocation};
use chaosrun_language::scenario::source::{SourceFile, SourceMap};
use chaosrun_outcome::outcome::model::FileLocation;

use super::check::CheckedFile;
use super::context::Campaign;
use super::error::CampaignError;
use super::inputs::RecordedInputs;
use crate::recording::{Recording, SnapshotFile};

/// A compiled scenario, or one variant of a scenario's matrix.
#[derive(Clone)]
pub struct SelectedScenario {
    /// The scenario's file, as given.
    pub(crate) file: PathBuf,
    /// The BLAKE3 hash of the file's text, in hexadecimal.
    pub(crate) hash: String,
    /// The plan and the source locations of its parts.
    pub(crate) compiled: CompiledPlan,
    /// The files that the plan was compiled from, which derived scenarios include.
    pub(crate) sources: Arc<SourceMap>,
    /// The guests' source files. A scenario from a recording has none.
    pub(crate) guest_sources: GuestSourceFiles,
    /// The boot images, if they come from a recording instead of the project.
    pub(crate) recorded: Option<Arc<RecordedInputs>>,
    /// The index of its combination of drawn settings, and their number. They divide seeds and budgets.
    pub(crate) combination: (u32, u32),
}

impl SelectedScenario {
    /// The scenario's plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.compiled.plan
    }

    /// The scenario's file, as given.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// The text that a scenario file or a guest's source file had when it was loaded. Findings name
    /// scenario files by other paths.
    pub(super) fn source_text(&self, name: &str) -> Option<String> {
        let own = self.compiled.origins.texts.get(name).map(String::as_str);
        let known = own.or_else(|| self.guest_sources.text(name));
        known
            .or_else(|| Some(&*self.source_at(name)?.text))
            .map(str::to_owned)
    }

    /// The scenario file to which a path leads.
    pub(super) fn source_at(&self, name: &str) -> Option<&SourceFile> {
        let path = Path::new(name).canonicalize().ok()?;
        let mut files = self.sources.all().iter();
        files.find(|file| file.path.canonicalize().is_ok_and(|own| own == path))
    }

    /// One scenario for each plan of a compiled file.
    pub(super) fn from_checked(checked: CheckedFile) -> Vec<Self> {
        let text = std::fs::read(&checked.path).unwrap_or_default();
        let hash = blake3::hash(&text).to_hex().to_string();
        let sources = Arc::new(checked.sources);
        let combination = |(index, own): (usize, &CompiledPlan)| {
            let count = |plans: &[CompiledPlan]| {
                plans
                    .iter()
                    .filter(|other| own.plan.shares_seeds_with(&other.plan))
                    .count() as u32
            };
            (count(&checked.plans[..index]), count(&checked.plans).max(1))
        };
        let combinations = Vec::from_iter(checked.plans.iter().enumerate().map(combination));
        let select = |(compiled, combination)| Self {
            combination,
            sources: Arc::clone(&sources),
            file: checked.path.clone(),
            hash: hash.clone(),
            compiled,
            guest_sources: GuestSourceFiles::default(),
            recorded: None,
        };
        checked
            .plans
            .into_iter()
            .zip(combinations)
            .map(select)
            .collect()
    }

    /// The scenario of the recording at `path`, with its recorded boot images.
    pub(crate) fn from_recording(
        campaign: &Campaign,
        path: &Path,
        recording: &Recording,
        origins: PlanOrigins,
        hash: String,
    ) -> Result<Self, CampaignError> {
        let plan = recording.plan.clone();
        Ok(Self {
            file: PathBuf::from(&recording.file),
            hash,
            compiled: CompiledPlan { plan, origins },
            sources: Arc::default(),
            combination: (0, 1),
            guest_sources: GuestSourceFiles::default(),
            recorded: Some(Arc::new(RecordedInputs::restore(
                campaign, path, recording,
            )?)),
        })
    }

    /// The scenario of the snapshot at `path`, with its recorded boot images.
    pub(crate) fn from_snapshot(
        campaign: &Campaign,
        path: &Path,
        snapshot: &SnapshotFile,
    ) -> Result<Self, CampaignError> {
        let (origins, hash) = (snapshot.origins.clone(), snapshot.scenario_hash.clone());
        Self::from_recording(campaign, path, &snapshot.recording, origins, hash)
    }
}

impl fmt::Debug for SelectedScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SelectedScenario")
            .field("file", &self.file)
            .field("name", &self.plan().name)
            .field("variant", &self.plan().variant)
            .finish_non_exhaustive()
    }
}

pub(super) fn location(location: &ScenarioLocation) -> FileLocation {
    let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    FileLocation {
        column: Some(number(location.column)),
        ..FileLocation::new(location.file.clone(), number(location.line))
    }
}
