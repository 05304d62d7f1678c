//! One shard of a sweep or search, which saves the raw results of its jobs for `merge`.

use std::collections::BTreeMap;
use std::io;

use chaosrun_distributed::BuildIdentity;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::{HostTiming, RunReport};
use chaosrun_simulator::executor::RunRequest;
use chaosrun_simulator::run::RunOutcome;
use serde::{Deserialize, Serialize};

use super::output::job_files::file_names;
use super::output::{OutputDir, OutputError, writing};
use super::remote::codec::PortableRequest;
use super::run_options::ReplayMode;
use crate::filter::ShardId;
use crate::recording::{ImageDigest, write_atomically};

pub(super) const MANIFEST_FILE: &str = "shard.json";
pub(super) const MANIFEST_FORMAT: u32 = 1;

/// The reason with which a search stops once it has enough findings. Manifests store it.
pub(super) const STOP_AFTER_REACHED: &str = "the `stop-after` limit was reached";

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
        match self.id.is_valid()
            && self
                .settings
                .combination
                .is_none_or(|(index, count)| index < count)
        {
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
    /// Whether `merge` runs all canaries.
    #[serde(default)]
    pub canaries: bool,
    /// The index of the combination of settings and their number, which select among the seeds.
    pub combination: Option<(u32, u32)>,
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

    pub fn write_manifest(&self, completion: Option<ShardCompletion>) -> Result<(), OutputError> {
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
