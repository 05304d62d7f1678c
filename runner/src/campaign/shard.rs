//! One shard of a sweep or search, which saves the raw results of its jobs for `merge`.

use std::collections::BTreeMap;
use std::io;

use chaosrun_distributed::BuildIdentity;
use serde::{Deserialize, Serialize};

use super::error::{CampaignError, Classify, ErrorClass};
use super::output::job_files::file_names;
use super::output::{OutputDir, OutputError, START_FILE, writing};
use super::remote::build_identity;
use super::remote::codec::PortableRequest;
use super::search::start_snapshot;
use super::sweep::{ReplayMode, Sweep};
use crate::executor::RunRequest;
use crate::filter::ShardId;
use crate::outcome::model::{HostTiming, RunReport};
use crate::plan::Plan;
use crate::plan::model::ExploreSpec;
use crate::recording::{ImageDigest, image_digest, write_atomically};
use crate::run::RunOutcome;

/// The subdirectory of an output directory with everything that `merge` reads.
const SHARD_DIR: &str = "shard";
pub(super) const MANIFEST_FILE: &str = "shard.json";
pub(super) const MANIFEST_FORMAT: u32 = 1;

/// The contents of `shard.json`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ShardManifest {
    pub format: u32,
    pub id: ShardId,
    pub build: BuildIdentity,
    pub plan: String,
    pub images: Vec<ImageDigest>,
    pub settings: ShardSettings,
    /// Absent while the shard is running, and if it was interrupted.
    pub completion: Option<ShardCompletion>,
}

impl ShardManifest {
    pub fn validate(self) -> io::Result<Self> {
        match self.id.is_valid() {
            true => Ok(self),
            false => Err(io::Error::other(
                "its shard or scenario number is out of range",
            )),
        }
    }
}

/// The options that affect the reports and are not in the plan.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct ShardSettings {
    pub is_search: bool,
    /// The first and last seed of all shards.
    pub seeds: (u64, u64),
    pub replay: ReplayMode,
    pub record: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ShardCompletion {
    /// The number of result files.
    pub results: usize,
    /// Why the search stopped.
    pub ended: Option<String>,
    /// The host time of each seed.
    pub wall: BTreeMap<String, HostTiming>,
}

#[derive(Debug, thiserror::Error, miette::Diagnostic)]
pub(super) enum ShardRefused {
    #[error("dividing the search of `{0}` needs at least {1} islands that exchange nothing")]
    #[diagnostic(
        code(chaosrun::partition::search),
        help(
            "run `chaosrun explore` with `--no-exchange` and `--islands N`, about two for each core"
        )
    )]
    Islands(String, u64),
    #[error("a shard cannot run on workers")]
    #[diagnostic(
        code(chaosrun::partition::search),
        help("use either `--partition I/N` or `--on`")
    )]
    Workers,
}

/// The name of the file with a run's result.
pub(super) fn run_file(seed: u64, is_repeat: bool) -> String {
    format!(
        "seed-{seed}{}.result",
        if is_repeat { "-repeat" } else { "" }
    )
}

pub(super) fn is_result(name: &str) -> bool {
    name.ends_with(".result")
}

/// The directory of a running shard.
pub(super) struct ShardWriter {
    pub dir: OutputDir,
    pub manifest: ShardManifest,
}

impl ShardWriter {
    /// Prepares the directory, and narrows `sweep` down to the shard. `explore` is set for a search.
    pub fn create(
        sweep: &mut Sweep<'_>,
        id: ShardId,
        explore: Option<&ExploreSpec>,
        is_resumed: bool,
    ) -> Result<Self, CampaignError> {
        let (plan, needed) = (sweep.selected.plan(), id.shards.max(2));
        if sweep.campaign.options().remote.is_some() {
            return Err(ShardRefused::Workers).classify(ErrorClass::Usage);
        }
        if explore.is_some_and(|explore| explore.islands.exchange || explore.islands.count < needed)
        {
            return Err(ShardRefused::Islands(plan.name.clone(), needed))
                .classify(ErrorClass::Usage);
        }
        let last = explore.map_or(sweep.seeds.len() - 1, |_| 0);
        let manifest = ShardManifest {
            format: MANIFEST_FORMAT,
            id,
            build: build_identity(),
            plan: plan.hash(),
            images: sweep.images.iter().map(image_digest).collect(),
            settings: ShardSettings {
                is_search: explore.is_some(),
                seeds: (sweep.seeds[0], sweep.seeds[last]),
                replay: sweep.replays,
                record: sweep.record,
            },
            completion: None,
        };
        let prepare = || {
            let dir = sweep.out_dir.subdirectory(SHARD_DIR)?;
            dir.remove_where(|_| !is_resumed)?;
            let path = dir.claim(START_FILE)?;
            writing(&path, || {
                start_snapshot(sweep).write(&path).map_err(io::Error::other)
            })?;
            let writer = Self { dir, manifest };
            writer.write_manifest(None).map(|()| writer)
        };
        let writer = prepare().classify(ErrorClass::Host)?;
        sweep.is_partial = true;
        if explore.is_none() {
            let first = sweep.seeds[0];
            sweep.seeds.retain(|seed| id.owns(seed - first));
            if sweep.replays == ReplayMode::First && !id.owns(0) {
                sweep.replays = ReplayMode::None;
            }
        }
        Ok(writer)
    }

    pub fn save_run(
        &self,
        request: &RunRequest,
        outcome: &RunOutcome,
        plan: &Plan,
    ) -> Result<(), OutputError> {
        let name = run_file(request.tape.seed(), request.capture_dir.is_none());
        let bytes = writing(&self.dir.path().join(&name), || {
            request.encode_output(outcome, plan)
        })?;
        self.dir.write_job_file(&name, &bytes)
    }

    /// Marks the shard as complete, unless its reports say that it was cut short.
    pub fn finish(&self, reports: &[RunReport]) -> Result<(), OutputError> {
        let cut_short = [
            "chaosrun::run::interrupted",
            "chaosrun::explore::out_of_memory",
        ];
        if reports
            .iter()
            .flat_map(|report| &report.errors)
            .any(|error| cut_short.contains(&&*error.code))
        {
            return Ok(());
        }
        self.write_manifest(Some(ShardCompletion {
            results: file_names(self.dir.path())
                .filter(|name| is_result(name))
                .count(),
            ended: reports
                .iter()
                .find_map(|report| Some(report.exploration.as_ref()?.ended.clone())),
            wall: reports
                .iter()
                .map(|report| (report.run.seed.clone(), report.run.wall))
                .collect(),
        }))
    }

    fn write_manifest(&self, completion: Option<ShardCompletion>) -> Result<(), OutputError> {
        let manifest = ShardManifest {
            completion,
            ..self.manifest.clone()
        };
        let path = self.dir.claim(MANIFEST_FILE)?;
        writing(&path, || {
            write_atomically(&path, &serde_json::to_vec_pretty(&manifest)?)
        })
    }
}
