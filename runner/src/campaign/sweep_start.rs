//! The files that a sweep or search writes before it starts, so that it can be merged or resumed elsewhere.

use std::io;

use chaosrun_language::plan::model::ExploreSpec;

use super::error::{CampaignError, Classify, ErrorClass};
use super::output::{START_FILE, writing};
use super::remote::build_identity;
use super::run_options::ReplayMode;
use super::shard::{MANIFEST_FORMAT, ShardManifest, ShardSettings, ShardWriter};
use super::sweep::Sweep;
use crate::filter::ShardId;
use crate::recording::{RunInputs, SnapshotFile, image_digest};

/// The subdirectory of an output directory with everything that `merge` reads.
const SHARD_DIR: &str = "shard";

#[derive(Debug, thiserror::Error, miette::Diagnostic)]
enum ShardRefused {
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

impl Sweep<'_> {
    /// Prepares a shard's directory, and narrows this sweep down to it. `explore` is set for a search.
    pub fn become_shard(
        &mut self,
        id: ShardId,
        explore: Option<&ExploreSpec>,
        is_resumed: bool,
        canaries: bool,
    ) -> Result<ShardWriter, CampaignError> {
        let plan = self.selected.plan();
        let needed = id.shards.max(2);
        if self.campaign.options().remote.is_some() {
            return Err(ShardRefused::Workers).classify(ErrorClass::Usage);
        }
        if explore.is_some_and(|explore| explore.islands.exchange || explore.islands.count < needed)
        {
            return Err(ShardRefused::Islands(plan.name.clone(), needed))
                .classify(ErrorClass::Usage);
        }
        let last = explore.map_or(self.seeds.len() - 1, |_| 0);
        let manifest = ShardManifest {
            format: MANIFEST_FORMAT,
            id,
            build: build_identity(),
            plan: plan.hash(),
            images: self.images.iter().map(image_digest).collect(),
            settings: ShardSettings {
                is_search: explore.is_some(),
                seeds: (self.seeds[0], self.seeds[last]),
                replay: self.replays,
                record: self.record,
                canaries,
                combination: Some(self.selected.combination),
            },
            completion: None,
        };
        let prepare = || {
            let dir = self.out_dir.subdirectory(SHARD_DIR)?;
            dir.remove_where(|_| !is_resumed)?;
            let path = dir.claim(START_FILE)?;
            writing(&path, || {
                self.start_snapshot().write(&path).map_err(io::Error::other)
            })?;
            let writer = ShardWriter { dir, manifest };
            writer.write_manifest(None).map(|()| writer)
        };
        let writer = prepare().classify(ErrorClass::Host)?;
        self.is_partial = true;
        if explore.is_none() {
            let all = std::mem::take(&mut self.seeds).into_iter().zip(0..);
            self.seeds.extend(
                all.filter(|(_, index)| id.owns(*index))
                    .map(|(seed, _)| seed),
            );
            if self.replays == ReplayMode::First && !id.owns(0) {
                self.replays = ReplayMode::None;
            }
        }
        Ok(writer)
    }

    /// The plan and images, as a snapshot at power-on.
    fn start_snapshot(&self) -> SnapshotFile {
        let compiled = &self.selected.compiled;
        let inputs = RunInputs {
            file: &self.selected.file.display().to_string(),
            plan: &compiled.plan,
            origins: &compiled.origins,
            images: self.images,
            tape: &chaosrun_simulator::run::tape(&compiled.plan, self.seeds[0]),
        };
        let mut start = SnapshotFile::at_power_on(inputs, &self.selected.hash);
        self.bundler.embed(&mut start.recording);
        start
    }

    pub fn write_start_snapshot(&self, name: &str) {
        let start = self.start_snapshot();
        let path = self.out_dir.claim(name).map_err(|error| error.to_string());
        let written = path.and_then(|path| start.write(&path).map_err(|error| error.to_string()));
        if let Err(error) = written {
            self.campaign.note(&format!(
                "cannot write {name}, so `resume` will need the project unchanged: {error}"
            ));
        }
    }
}
