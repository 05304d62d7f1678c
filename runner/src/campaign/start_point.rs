//! Where each scenario of a command starts from, and its place among the others.

use std::path::PathBuf;

use super::command::CommandPart;
use super::fix_check::FixCheck;
use super::output::{OutputDir, OutputError, PENDING_FILE};
use super::scenario::SelectedScenario;
use super::shard_set::ShardSet;
use super::variations::TestedBuild;
use crate::explore::checkpoint::SearchCheckpoint;
use crate::recording::SnapshotFile;

/// The state from which a scenario starts.
#[derive(Clone, Copy)]
pub(super) enum StartPoint<'a> {
    PowerOn,
    /// One run resumes from a snapshot file.
    Snapshot(&'a SnapshotFile),
    /// Each scenario continues where an earlier command has left it.
    Resume(&'a [ResumedPart]),
    /// One run repeats a recorded failure's faults, or a crash test is searched again.
    Fix(&'a FixCheck<'a>),
    /// Each scenario has already run, as these shards.
    Merge(&'a [ShardSet]),
}

impl<'a> StartPoint<'a> {
    /// The plan and programs of the failure whose fix is checked.
    pub fn recorded_build(self) -> Option<TestedBuild<'a>> {
        let Self::Fix(check) = self else {
            return None;
        };
        Some(TestedBuild {
            plan: &check.recording.plan,
            images: check.images.as_ref().ok()?,
        })
    }
}

/// A scenario of a command that is resumed.
pub(super) struct ResumedPart {
    pub dir: PathBuf,
    /// The state of its search. Without one, it starts from power-on.
    pub checkpoint: Option<SearchCheckpoint>,
    /// `None` in the directories of releases up to eecdd3a2.
    pub saved: Option<CommandPart>,
}

/// A scenario's place among those of a command.
#[derive(Clone, Copy)]
pub(super) struct PartPlace<'a> {
    pub index: usize,
    pub scenarios: &'a [SelectedScenario],
    pub dirs: &'a [PathBuf],
    /// What `resume` needs, for each scenario of a new command that has a search.
    pub parts: &'a [CommandPart],
}

impl PartPlace<'_> {
    /// Records that this part has begun. The first also records the others, so that none can be forgotten.
    pub fn begin(self, out_dir: &OutputDir, start: StartPoint<'_>) -> Result<(), OutputError> {
        if self.index == 0 {
            for (part, dir) in self.parts.iter().zip(self.dirs).skip(1) {
                let other = OutputDir::open(dir)?;
                other.remove(&[PENDING_FILE])?;
                part.write(&other)?;
            }
        }
        let own = match start {
            StartPoint::Resume(parts) => parts[self.index].saved.as_ref(),
            _ => self.parts.get(self.index),
        };
        let Some(mut own) = own.cloned() else {
            return Ok(());
        };
        own.has_begun = true;
        own.write(out_dir)?;
        match own.is_search || !self.parts.is_empty() {
            true => out_dir.remove(&[PENDING_FILE]),
            false => Ok(()),
        }
    }

    /// Whether the scenario before or after this one is another combination of its settings.
    pub fn shares_seeds_with(self, other: Option<usize>) -> bool {
        let own = &self.scenarios[self.index];
        let other = other.and_then(|index| self.scenarios.get(index));
        other.is_some_and(|other| {
            own.hash == other.hash && own.plan().shares_seeds_with(other.plan())
        })
    }

    /// Whether this is a further file system of a crash test, whose check the first one has shown to work.
    pub fn repeats_crash_test(self) -> bool {
        let workload = |scenario: &SelectedScenario| {
            Some(scenario.plan())
                .filter(|plan| plan.ends_with_workload())
                .map(|plan| plan.guests.clone())
        };
        let own = workload(&self.scenarios[self.index]);
        own.is_some()
            && self.scenarios[..self.index]
                .iter()
                .any(|earlier| workload(earlier) == own)
    }
}
