//! `command.json`: all that a command with a search has to do, so that `resume` forgets none of it.
//!
//! Each scenario, variant or combination of settings is a part, with an output directory of its own. Each of
//! those has this file, which names the others.

use std::collections::BTreeSet;
use std::io;
use std::path::{Component, Path, PathBuf};

use chaosrun_language::plan::default_explore;
use serde::{Deserialize, Serialize};

use super::json_file::read_json;
use super::load::SeedChoice;
use super::output::COMMAND_FILE;
use super::output::job_files::file_names;
use super::output::{OutputDir, OutputError};
use super::run_options::{ReplayMode, RunOptions};
use super::scenario::SelectedScenario;
use crate::explore::checkpoint::{self, SearchCheckpoint, plan_hash};
use crate::filter::ShardId;
use crate::recording::write_atomically;

const FORMAT: u32 = 1;

/// What all parts of a command share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedCommand {
    /// A hash of all plans.
    id: String,
    /// The names of the parts' directories, which are siblings. Empty if there is only one.
    dirs: Vec<String>,
    /// The value of `--seed`. With `--seeds`, nothing is searched.
    seed: Option<u64>,
    canaries: bool,
    fail_fast: bool,
    replay: ReplayMode,
    record: bool,

    /// Whether it had `--findings`. The directory is not trusted with that path.
    pub has_findings_store: bool,
}

/// The contents of `command.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CommandPart {
    format: u32,
    pub command: SavedCommand,
    index: usize,
    /// The scenario, as the checkpoint of a search that has not started.
    pub start: SearchCheckpoint,
    pub model: u32,
    pub is_search: bool,
    pub combination: (u32, u32),
    pub shard: Option<ShardId>,
    /// Whether the search in the directory is this part's, and not an earlier command's.
    pub has_begun: bool,
}

impl SavedCommand {
    /// The options of the command, with those that `resume` adds.
    pub fn options(&self, own: &RunOptions) -> RunOptions {
        RunOptions {
            seeds: self.seed.map_or(SeedChoice::Scenario, SeedChoice::One),
            canaries: self.canaries || own.canaries,
            fail_fast: self.fail_fast || own.fail_fast,
            replay: if own.replay == ReplayMode::default() {
                self.replay
            } else {
                own.replay
            },
            record: self.record || own.record,

            ..own.clone()
        }
    }
}

impl CommandPart {
    /// The parts of a command, each with its first seed and its shard. Empty if none is a search.
    pub fn all(
        scenarios: &[SelectedScenario],
        dirs: &[PathBuf],
        options: &RunOptions,
        start_of: impl Fn(usize) -> (u64, Option<ShardId>),
    ) -> Vec<Self> {
        if !scenarios
            .iter()
            .any(|scenario| options.searches(scenario.plan()))
        {
            return Vec::new();
        }
        let name = |dir: &PathBuf| {
            dir.file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned()
        };
        let plans = Vec::from_iter(scenarios.iter().map(|scenario| scenario.plan().hash()));
        let command = SavedCommand {
            id: blake3::hash(plans.concat().as_bytes()).to_hex().to_string(),
            dirs: if dirs.len() > 1 {
                dirs.iter().map(name).collect()
            } else {
                Vec::new()
            },

            seed: match options.seeds {
                SeedChoice::One(seed) => Some(seed),
                _ => None,
            },
            canaries: options.canaries,
            fail_fast: options.fail_fast,
            replay: options.replay,
            record: options.record,
            has_findings_store: options.findings.is_some(),
        };
        let part = |(index, scenario): (usize, &SelectedScenario)| {
            let (seed, shard) = start_of(index);
            Self {
                format: FORMAT,
                command: command.clone(),
                index,
                start: first_checkpoint(scenario, seed),
                model: scenario.plan().model,
                is_search: options.searches(scenario.plan()),
                combination: scenario.combination,
                shard,
                has_begun: false,
            }
        };
        scenarios.iter().enumerate().map(part).collect()
    }

    pub fn write(&self, dir: &OutputDir) -> Result<(), OutputError> {
        let path = dir.claim(COMMAND_FILE)?;
        super::output::writing(&path, || {
            write_atomically(&path, &serde_json::to_vec_pretty(self)?)
        })
    }

    /// The part in `dir` or in one of its subdirectories that was written last, with its directory. Releases
    /// up to eecdd3a2 wrote none.
    pub fn latest_in(dir: &Path) -> io::Result<Option<(PathBuf, Self)>> {
        let dirs = file_names(dir)
            .map(|name| dir.join(name))
            .chain([dir.to_owned()]);
        let modified = |dir: &Path| dir.join(COMMAND_FILE).metadata().ok()?.modified().ok();
        let written = dirs.filter_map(|dir| Some((modified(&dir)?, dir)));
        let has_own = dir.join(COMMAND_FILE).exists() || dir.join(checkpoint::FILE_NAME).exists();
        for (_, found) in Vec::from_iter(BTreeSet::from_iter(written).into_iter().rev()) {
            let part = Self::read(&found)?;
            // A search below another, such as that of `check-fix`, is a command of its own.
            if found == dir || !has_own || !part.command.dirs.is_empty() {
                return Ok(Some((found, part)));
            }
        }
        Ok(None)
    }

    fn read(dir: &Path) -> io::Result<Self> {
        let part: Self = read_json(&dir.join(COMMAND_FILE), FORMAT)?;
        let is_name = |name: &String| {
            matches!(
                Vec::from_iter(Path::new(name).components())[..],
                [Component::Normal(_)]
            )
        };
        let is_valid = part.command.dirs.iter().all(is_name)
            && part.index < part.command.dirs.len().max(1)
            && part.combination.0 < part.combination.1
            && part.shard.is_none_or(ShardId::is_valid)
            && part.start.search.is_none();
        is_valid
            .then_some(part)
            .ok_or_else(|| io::Error::other(format!("`{COMMAND_FILE}` is damaged")))
    }

    /// All parts of the command, if this one is in `dir`. One that is gone, or that another command has
    /// replaced, is `None`.
    pub fn with_siblings(self, dir: &Path) -> Vec<(PathBuf, Option<Self>)> {
        let base = match dir.file_name() {
            Some(_) => dir.to_owned(),
            None => dir.canonicalize().unwrap_or_default(),
        };
        let sibling = |(index, name): (usize, &String)| {
            let dir = base.with_file_name(name);
            let part = Self::read(&dir)
                .ok()
                .filter(|it| it.command == self.command && it.index == index);
            (dir, part)
        };
        let mut all = Vec::from_iter(self.command.dirs.iter().enumerate().map(sibling));
        all.resize(all.len().max(1), (PathBuf::new(), None));
        let index = self.index;
        all[index] = (dir.to_owned(), Some(self));
        all
    }
}

/// The checkpoint of a search that has not started.
pub(super) fn first_checkpoint(scenario: &SelectedScenario, seed: u64) -> SearchCheckpoint {
    let plan = scenario.plan();
    SearchCheckpoint {
        file: scenario.file.display().to_string(),
        working_dir: std::env::current_dir().unwrap_or_default(),
        texts: scenario.compiled.origins.texts.clone(),
        scenario: plan.name.clone(),
        variant: plan.variant.clone(),
        plan: plan_hash(plan),
        seed,
        explore: plan.explore.clone().unwrap_or_else(default_explore),
        search: None,
        policies: chaosrun_simulator::run::policies_id(plan).to_owned(),
        kept_findings: 0,
    }
}
