//! Opening a debug session on a recording, and building a bug report from one.

use std::sync::atomic::{AtomicBool, Ordering};

use miette::Diagnostic;
use thiserror::Error;

use super::error::{CampaignError, Classify, ErrorClass};
use super::recording::{OpenRecording, run_label};
use crate::campaign::report::{ReportContext, build_report};
use crate::debug::session::DebugSession;
use crate::debug::triage::BugReport;
use crate::outcome::model::HostTiming;
use crate::plan::PlanOrigins;
use crate::report::terminal::TerminalStyle;
use crate::run::cluster::{self, ClusterError, HostResources};
use crate::run::{RunError, RunObserver, RunProgress, RunSetup};

/// The commands that a bug report suggests, with their descriptions.
const NEXT_STEPS: [(&str, &str); 4] = [
    ("reproduce", "Reproduce the failure"),
    ("debug", "Open it in the debugger"),
    ("minimize", "Minimize the faults"),
    ("causes", "Find when the failure became likely"),
];

/// A debug session cannot start.
#[derive(Debug, Error, Diagnostic)]
enum SessionStartError {
    #[error("cannot replay the recording")]
    #[diagnostic(code(chaosrun::debug::failed))]
    Run { source: RunError },
    #[error("cannot create the cluster")]
    #[diagnostic(code(chaosrun::debug::cluster))]
    Cluster { source: ClusterError },
}

/// Stops the initial replay when the campaign is cancelled.
struct ReplayInterrupter<'a>(&'a AtomicBool);

impl RunObserver for ReplayInterrupter<'_> {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        let is_cancelled = self.0.load(Ordering::Relaxed);
        is_cancelled.then(|| "interrupted".to_owned())
    }
}

impl OpenRecording {
    /// Replays the recording once, taking snapshots, and returns a session positioned at its first
    /// failure. If the campaign is cancelled meanwhile, the session covers the run up to that point.
    ///
    /// # Errors
    /// Fails if the run cannot execute or its state hashes differ from the recorded ones.
    pub fn debug(&self, style: TerminalStyle) -> Result<DebugSession<'_>, CampaignError> {
        let (campaign, recording) = (&self.campaign, &self.recording);
        let (plan, tape) = (&recording.plan, &recording.tape);
        let resources = HostResources {
            engine_options: campaign.options().engine,
            boots: self.boots.clone(),
            ..HostResources::default()
        };
        campaign.note(&format!("replaying {}", run_label(recording)));
        let mut world = cluster::world(plan, &self.inputs.images, tape, resources)
            .map_err(|source| SessionStartError::Cluster { source })
            .classify(ErrorClass::Host)?;
        world.set_jobs(campaign.jobs());
        let setup = RunSetup { plan, tape, world };
        let programs = Box::new(|guest: &str| self.program(guest));
        let mut observer = ReplayInterrupter(campaign.start_running());
        let session = DebugSession::with_lookup(setup, style, programs, &mut observer)
            .map_err(|source| SessionStartError::Run { source })
            .classify(ErrorClass::Host)?;
        if !campaign.is_cancelled() {
            self.check_replay(session.outcome())?;
        }
        Ok(session)
    }

    /// Replays the recording and prepares a bug report for `property`, or for the first property that
    /// failed. Returns `None` if no such property failed.
    ///
    /// # Errors
    /// Fails like [`debug`](Self::debug), or if the replay is stopped early.
    pub fn triage(&self, property: Option<&str>) -> Result<Option<BugReport<'_>>, CampaignError> {
        let Some(property) = self.property(property) else {
            return Ok(None);
        };
        let session = self.debug(TerminalStyle::PLAIN)?;
        self.campaign.require_finished(session.outcome())?;
        let context = ReportContext {
            scenario_file: self.recording.file.clone(),
            scenario_hash: String::new(),
            seed: self.recording.tape.seed(),
            command: self.command("reproduce", &[]),
            wall: HostTiming::default(),
            replay: Err("the recording was replayed instead".to_owned()),
        };
        let origins = PlanOrigins::default();
        let commands = NEXT_STEPS.map(|(name, about)| (self.command(name, &[]), about.to_owned()));
        Ok(Some(BugReport {
            report: build_report(&self.recording.plan, &origins, session.outcome(), &context),
            session,
            property,
            commands: commands.into(),
        }))
    }
}
