//! What the subcommands that run recordings again have in common.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use chaosrun_vmm::world::BootCache;
use tempfile::TempDir;

use super::boots::BootMode;
use super::files::is_scenario;
use super::inputs::RecordedInputs;
use super::progress::say;
use super::reproduce::{read, run_until};
use super::run::record;
use super::{Failure, cores, engines, interrupt};
use crate::artifact::node_image::GuestSymbols;
use crate::explore::ground::ClusterSpec;
use crate::outcome::text::shell_line;
use crate::plan::Plan;
use crate::recording::Recording;
use crate::run::batch::{BatchObserver, RunRange, RunTask, TaskError};
use crate::run::{RunEndReason, RunOutcome, RunProgress};

/// Which recording, and how it is run.
#[derive(Debug, clap::Args)]
pub(super) struct RecordingArgs {
    /// A recording, the folder of a run that has one, or a scenario, which is run first with its first seed.
    pub recording: PathBuf,
    /// How many threads to use; by default one per core. It has no effect on results.
    #[arg(short, long, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    /// Whether a boot that was executed before is executed again. It has no effect on results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    pub boot: BootMode,
}

/// A recording that can be run.
pub(super) struct OpenRecording {
    path: PathBuf,
    jobs: Option<NonZeroUsize>,
    pub recording: Recording,
    pub inputs: RecordedInputs,
    pub boots: BootCache,
    /// The recorded programs as files, by guest, once a debugger has asked for one.
    programs: OnceLock<Option<(TempDir, BTreeMap<String, GuestSymbols>)>>,
}

impl RecordingArgs {
    /// Reads it, and makes what its nodes boot.
    pub fn open(&self) -> Result<OpenRecording, Failure> {
        let path = match is_scenario(&self.recording) {
            true => record(&self.recording, self.jobs, self.boot)?,
            false => self.recording.clone(),
        };
        let mut recording = read(&path)?;
        engines::select_engines(&mut recording.plan)?;
        Ok(OpenRecording {
            inputs: RecordedInputs::restore(&path, &recording)?,
            programs: OnceLock::new(),
            boots: self.boot.boot_cache()?,
            path,
            jobs: self.jobs,
            recording,
        })
    }
}

impl OpenRecording {
    /// How many threads there are.
    pub fn jobs(&self) -> usize {
        cores(self.jobs)
    }

    /// A run of a plan for the same nodes.
    pub fn task<'a>(&'a self, plan: &'a Plan, tape: &'a chaosrun_vmm::tape::Tape) -> RunTask<'a> {
        RunTask {
            plan,
            images: &self.inputs.images,
            tape,
            engine_options: engines::EngineArgs::default().options(),
            captures: None,
            boots: &self.boots,
            jumps: None,
            leg: RunRange::Whole,
        }
    }

    /// Runs it again, to a moment if there is one, in nanoseconds of virtual time since power-on.
    pub fn replay(&self, until_ns: Option<u64>) -> Result<RunOutcome, Failure> {
        let task = self.task(&self.recording.plan, &self.recording.tape);
        run_until(task, self.jobs, until_ns)
    }

    /// What more worlds of it are made of.
    pub fn source(&self) -> ClusterSpec<'_> {
        ClusterSpec {
            plan: &self.recording.plan,
            images: &self.inputs.images,
            tape: &self.recording.tape,
            engine_options: engines::EngineArgs::default().options(),
            boots: &self.boots,
            ready: None,
        }
    }

    /// The program of a node's first guest that has one, for debuggers.
    pub fn symbols(&self, node: &str) -> Option<&GuestSymbols> {
        let mut nodes = self.recording.plan.nodes.iter();
        let mut workloads = nodes.find(|own| own.name == node)?.workloads.iter();
        workloads.find_map(|workload| self.symbols_of(&workload.guest))
    }

    /// The file of a guest's program with its symbols, for a session.
    pub fn program(&self, guest: &str) -> Option<PathBuf> {
        self.symbols_of(guest).map(|symbols| symbols.path.clone())
    }

    /// The recorded program of a guest that is a crate or a binary.
    fn symbols_of(&self, guest: &str) -> Option<&GuestSymbols> {
        let write = || {
            let warn = |error: &std::io::Error| {
                say(&format!(
                    "chaosrun: cannot write the programs for the debugger: {error}"
                ));
            };
            self.write_programs().inspect_err(warn).ok()
        };
        self.programs.get_or_init(write).as_ref()?.1.get(guest)
    }

    fn write_programs(&self) -> std::io::Result<(TempDir, BTreeMap<String, GuestSymbols>)> {
        let dir = tempfile::Builder::new()
            .prefix("chaosrun-programs-")
            .tempdir()?;
        let mut files = BTreeMap::new();
        for (guest, program) in self.inputs.programs(&self.recording) {
            // The name comes from the recording, and must not lead out of the folder.
            let name = guest.replace(|c: char| !c.is_alphanumeric(), "_");
            let path = dir.path().join(format!("{}-{name}", files.len()));
            std::fs::write(&path, &program.symbols)?;
            let symbols = GuestSymbols {
                program: program.loaded,
                path,
                sources: program.sources.filter(|project| project.is_dir()),
            };
            files.insert(guest, symbols);
        }
        Ok((dir, files))
    }

    /// A command about it, to be pasted.
    pub fn command(&self, subcommand: &str, options: &[&str]) -> String {
        let path = self.path.display().to_string();
        shell_line(&[&["chaosrun", subcommand, &path], options].concat())
    }

    /// The property that is asked about: the one of this name, or the first that failed.
    pub fn property(&self, wanted: Option<&str>) -> Option<String> {
        let mut failed = self.recording.failed();
        let found = failed.find(|name| wanted.is_none_or(|wanted| wanted == *name));
        found.map(str::to_owned)
    }
}

/// Whether a run was ended from outside, so that nothing follows from it. If so, that is told.
pub(super) fn was_stopped(outcome: &RunOutcome) -> bool {
    let RunEndReason::Stopped(why) = &outcome.end else {
        return false;
    };
    say(&format!(
        "chaosrun: the run was ended before there was an answer: {why}"
    ));
    true
}

/// A board that shows nothing, and ends runs when the user says so.
pub(super) struct SilentObserver;

impl BatchObserver for SilentObserver {
    fn begin(&self, _: usize) {}

    fn progress(&self, _: usize, _: RunProgress) -> Option<String> {
        let interrupted = interrupt::watch().load(Ordering::Relaxed);
        interrupted.then(|| "interrupted".to_owned())
    }

    fn end(&self, _: usize, _: &Result<RunOutcome, TaskError>) -> bool {
        !interrupt::is_set()
    }
}
