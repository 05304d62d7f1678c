//! [`Campaign::merge`]: runs a sweep or search again with the results that its shards have saved. The
//! reports therefore come from the same code as on one machine.

use std::path::Path;

use chaosrun_language::plan::Plan;

use super::error::CampaignError;
use super::output::OutputDir;
use super::start_point::StartPoint;
use super::{Campaign, RunOptions, RunResults, SelectedScenario, recompile, snapshot};

impl Campaign {
    /// Combines the shards in and below `dirs` into the reports that one machine would have written, like
    /// `chaosrun merge`. The seeds and replay options are those of the shards. If a shard is missing, the
    /// result does not pass.
    ///
    /// # Errors
    /// There is no shard, the shards belong to different campaigns, or as [`Campaign::run`].
    pub(crate) fn merge(
        &self,
        dirs: &[impl AsRef<Path>],
        options: &RunOptions,
    ) -> Result<RunResults, CampaignError> {
        let sets = self.find_shards(dirs)?;
        let mut scenarios = Vec::new();
        let mut folders = Vec::new();
        for set in &sets {
            let path = set.start_file();
            let start = snapshot::read(&path)?;
            scenarios.push(SelectedScenario {
                combination: set.combination(),
                ..SelectedScenario::from_snapshot(self, &path, &start)?
            });
            folders.push(start.recording.working_dir);
        }
        let plans: Vec<&Plan> = scenarios.iter().map(SelectedScenario::plan).collect();
        let outs = OutputDir::paths_for(options.out.as_deref(), &plans);
        for ((scenario, folder), out) in scenarios.iter_mut().zip(folders).zip(outs) {
            recompile::locate(self, scenario, &folder, &out)?;
        }
        self.run_from(&scenarios, options, StartPoint::Merge(&sets))
    }
}
