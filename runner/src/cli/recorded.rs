//! What the subcommands that run recordings again have in common.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use chaosrun_vmm::world::Boots;

use super::artifact::open_store;
use super::boots::BootMode;
use super::files::is_scenario;
use super::progress::say;
use super::reproduce::{images, read, run_until};
use super::run::record;
use super::{Exit, Failure, OrExit, cores, engines, interrupt};
use crate::artifact::node_image::{Images, NodeImage, Symbols};
use crate::explore::ground::Source;
use crate::outcome::text::shell_line;
use crate::plan::{Origins, Plan};
use crate::recording::Recording;
use crate::run::campaign::{Board, Leg, Task, TaskError};
use crate::run::{End, Outcome, Progress};

/// Which recording, and how it is run.
#[derive(Debug, clap::Args)]
pub(super) struct Recorded {
    /// A recording, the folder of a run that has one, or a scenario, which is run first with its first seed.
    recording: PathBuf,
    /// How many threads to use; by default one per core. It has no effect on results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Whether a boot that was executed before is executed again. It has no effect on results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    boot: BootMode,
}

/// A recording that can be run.
pub(super) struct Opened {
    path: PathBuf,
    jobs: Option<NonZeroUsize>,
    pub recording: Recording,
    pub images: Vec<NodeImage>,
    pub boots: Boots,
}

impl Recorded {
    /// Reads it, and makes what its nodes boot.
    pub fn open(&self) -> Result<Opened, Failure> {
        let path = match is_scenario(&self.recording) {
            true => record(&self.recording, self.jobs, self.boot)?,
            false => self.recording.clone(),
        };
        let mut recording = read(&path)?;
        engines::settle(&mut recording.plan)?;
        Ok(Opened {
            images: images(&recording)?,
            boots: self.boot.boots()?,
            path,
            jobs: self.jobs,
            recording,
        })
    }
}

impl Opened {
    /// How many threads there are.
    pub fn jobs(&self) -> usize {
        cores(self.jobs)
    }

    /// A run of a plan for the same nodes.
    pub fn task<'a>(&'a self, plan: &'a Plan, tape: &'a chaosrun_vmm::tape::Tape) -> Task<'a> {
        Task {
            plan,
            images: &self.images,
            tape,
            engine_options: engines::StoppingArgs::default().options(),
            captures: None,
            boots: &self.boots,
            jumps: None,
            leg: Leg::Whole,
        }
    }

    /// Runs it again, to a moment if there is one, in nanoseconds of virtual time since power-on.
    pub fn again(&self, until_ns: Option<u64>) -> Result<Outcome, Failure> {
        let task = self.task(&self.recording.plan, &self.recording.tape);
        run_until(task, self.jobs, until_ns)
    }

    /// What more worlds of it are made of.
    pub fn source(&self) -> Source<'_> {
        Source {
            plan: &self.recording.plan,
            images: &self.images,
            tape: &self.recording.tape,
            engine_options: engines::StoppingArgs::default().options(),
            boots: &self.boots,
            ready: None,
        }
    }

    /// The program of a node's first guest that has one, for debuggers.
    pub fn symbols(&self, node: &str) -> Result<Option<Symbols>, Failure> {
        let mut nodes = self.recording.plan.nodes.iter();
        let node = nodes.find(|own| own.name == node);
        for workload in node.iter().flat_map(|node| &node.workloads) {
            if let Some(symbols) = self.symbols_of(&workload.guest)? {
                return Ok(Some(symbols));
            }
        }
        Ok(None)
    }

    /// The program of a guest, if it is one that is built or given.
    pub fn symbols_of(&self, guest: &str) -> Result<Option<Symbols>, Failure> {
        let store = open_store()?.without_commands();
        let origins = Origins {
            files: self.recording.files.clone(),
            ..Origins::default()
        };
        let mut images = Images::new(&store, &self.recording.plan, &origins);
        images.symbols(guest).or_exit(Exit::HostCannot)
    }

    /// The same, with its symbols, for a session.
    pub fn program(&self, guest: &str) -> Option<PathBuf> {
        let symbols = self.symbols_of(guest).ok().flatten();
        symbols.map(|symbols| symbols.path)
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
pub(super) fn was_ended(outcome: &Outcome) -> bool {
    let End::Stopped(why) = &outcome.end else {
        return false;
    };
    say(&format!(
        "chaosrun: the run was ended before there was an answer: {why}"
    ));
    true
}

/// A board that shows nothing, and ends runs when the user says so.
pub(super) struct Quiet;

impl Board for Quiet {
    fn begin(&self, _: usize) {}

    fn progress(&self, _: usize, _: Progress) -> Option<String> {
        let interrupted = interrupt::watch().load(Ordering::Relaxed);
        interrupted.then(|| "interrupted".to_owned())
    }

    fn end(&self, _: usize, _: &Result<Outcome, TaskError>) -> bool {
        !interrupt::is_set()
    }
}
