//! Rerunning a recording with [changes](RunChanges) or an edited scenario, next to its original run.

use std::path::{Path, PathBuf};

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_language::plan::PlanOrigins;
use chaosrun_language::scenario::diag::{DiagFormat, render};
use chaosrun_policies::RecordedFaults;
use chaosrun_simulator::executor::RunTask;
use chaosrun_simulator::run::RunOutcome;
use miette::Diagnostic;
use thiserror::Error;

use super::bundler::ImageBundler;
use super::edited_scenario::EditedScenario;
use super::error::{CampaignError, Classify, ErrorClass, ReportedError};
use super::{CampaignEvent, CheckedFile, OpenRecording};
use crate::debug::faults::{RecordedFault, SOURCE_NAME};
use crate::debug::whatif::{RejectedChange, RunChanges};
use crate::recording::{self, Recording, RecordingFileError, RunInputs};

#[derive(Debug, Error, Diagnostic)]
#[error("cannot write `{}`", path.display())]
#[diagnostic(code(chaosrun::whatif::unwritable))]
struct UnwritableRerun {
    path: PathBuf,
    source: RecordingFileError,
}

/// The unchanged replay of a recording, from which modified runs are derived.
pub(crate) struct WhatIfBaseline<'a> {
    /// The events and verdicts of the original run.
    pub outcome: RunOutcome,
    /// Its faults, in order.
    pub faults: Vec<RecordedFault>,
    source: &'a OpenRecording,
    outdated_faults: Option<RecordedFaults<'a>>,
}

/// A finished rerun with changes.
pub(crate) struct ModifiedRun<'a> {
    /// Its events and verdicts.
    pub outcome: RunOutcome,
    source: &'a OpenRecording,
    /// The original recording with the modified plan and tape.
    inputs: Recording,
    images: Vec<NodeImage>,
    edited: Option<EditedScenario>,
    /// Whether it differs from the recording before the change too.
    has_other_faults: bool,
}

impl OpenRecording {
    /// Replays the recording as the baseline for modified runs.
    ///
    /// # Errors
    /// Fails if the replay cannot execute, diverges from the recording or is stopped early.
    pub fn what_if(&self) -> Result<WhatIfBaseline<'_>, CampaignError> {
        let outcome = self.replay(None)?;
        self.check_replay(&outcome)?;
        self.campaign.require_finished(&outcome)?;
        Ok(WhatIfBaseline {
            faults: RecordedFault::all(&outcome, &self.recording.tape),
            outcome,
            source: self,
            outdated_faults: self.outdated_faults()?,
        })
    }
}

impl<'a> WhatIfBaseline<'a> {
    /// Runs the recording with `changes`. `scenario` is an edited copy of the recorded scenario to use
    /// in its place.
    ///
    /// # Errors
    /// Fails if a change or the scenario is invalid, or the run cannot execute or is stopped early.
    pub fn rerun(
        &self,
        changes: &RunChanges,
        scenario: Option<&Path>,
    ) -> Result<ModifiedRun<'a>, CampaignError> {
        let (source, campaign) = (self.source, &self.source.campaign);
        let build = |file: &Path| match &source.edited {
            Some(built) if built.given == file => Ok(built.clone()),
            _ => EditedScenario::build(campaign, &source.recording.plan, file),
        };
        let edited = scenario.map(build).transpose()?;
        let mut inputs = source.recording.clone();
        let images = match &edited {
            None => source.inputs.images.clone(),
            Some(edited) => {
                inputs.plan = edited.plan().clone();
                inputs.files = edited.scenario.compiled.origins.files.clone();
                edited.images.to_vec()
            }
        };
        changes
            .apply(&mut inputs, &self.outcome, &self.faults)
            .map_err(|rejected| self.report(rejected))?;
        // Another scenario may differ from the start.
        let first_change_ns = changes.first_ns(&self.faults).filter(|_| edited.is_none());
        let task = RunTask {
            recorded: self
                .outdated_faults
                .zip(first_change_ns)
                .map(|(faults, ns)| faults.before(ns)),
            images: &images,
            ..source.task(&inputs.plan, &inputs.tape)
        };
        let outcome = campaign.run_task(task, None)?;
        campaign.require_finished(&outcome)?;
        Ok(ModifiedRun {
            outcome,
            source,
            inputs,
            images,
            edited,
            has_other_faults: self.outdated_faults.is_some() && first_change_ns.is_none(),
        })
    }

    /// Converts a rejected change into a usage error, and emits the diagnostics of an invalid fault.
    fn report(&self, rejected: RejectedChange) -> CampaignError {
        let loaded = match rejected {
            RejectedChange::Mismatch(error) => return CampaignError::new(ErrorClass::Usage, error),
            RejectedChange::InvalidFault(loaded) => loaded,
        };
        let (sources, diags) = (loaded.sources, loaded.diags.into_sorted());
        let format = DiagFormat::Graphical {
            color: false,
            width: 100,
        };
        let error = ReportedError::InvalidScenario(render(&sources, &diags, format));
        let checked = CheckedFile::unplanned(Path::new(SOURCE_NAME), sources, diags);
        self.source.campaign.emit(CampaignEvent::Checked(&checked));
        CampaignError::new(ErrorClass::Usage, error)
    }
}

impl ModifiedRun<'_> {
    /// The reason why the run was not fully checked, if any. Its passing verdicts then prove nothing.
    #[must_use]
    pub fn inconclusive_reason(&self) -> Option<String> {
        let why =
            "this version chooses other faults, and such a change cannot keep the recorded ones";
        let other_faults = self.has_other_faults.then(|| why.to_owned());
        other_faults.or_else(|| self.outcome.inconclusive_reason(&self.inputs.plan))
    }

    /// Writes a recording of this run to `path`.
    ///
    /// # Errors
    /// Fails if the images cannot be embedded or the file cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), CampaignError> {
        let origins = PlanOrigins {
            files: self.inputs.files.clone(),
            ..PlanOrigins::default()
        };
        let inputs = RunInputs {
            file: &self.inputs.file,
            plan: &self.inputs.plan,
            origins: &origins,
            images: &self.images,
            tape: &self.inputs.tape,
        };
        let mut recording = Recording::new(inputs, &self.outcome);
        let mut write = || -> Result<(), RecordingFileError> {
            match &self.edited {
                Some(edited) => {
                    ImageBundler::new(&self.source.campaign, &edited.scenario, &edited.images)
                        .embed(&mut recording);
                }
                None => recording.embed(&self.source.inputs.bundle(&self.inputs)?),
            }
            recording::write(path, &recording)
        };
        let path = path.to_owned();
        write()
            .map_err(|source| UnwritableRerun { path, source })
            .classify(ErrorClass::Host)
    }
}
