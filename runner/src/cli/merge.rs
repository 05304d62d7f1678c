//! The `chaosrun merge` command.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use super::common::SandboxArgs;
use super::diagnostics::MessageArgs;
use super::outputs::ReportArgs;
use super::{Exit, Failure, campaign, run};
use crate::campaign::{CampaignOptions, FindingsStore, RunOptions};

/// Combine the results of jobs that ran with `--partition I/N`.
///
/// The reports equal those of one machine. A missing shard makes the result inconclusive.
#[derive(Debug, clap::Args)]
pub(super) struct MergeArgs {
    /// The shards' output directories, or directories that contain them.
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
    /// The output directory (default: `chaosrun-out/<scenario>`).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Check the findings in this store, and add new ones to it.
    #[arg(long, value_name = "DIR")]
    findings: Option<PathBuf>,
    /// Number of threads for minimizing [default: one per CPU]. Does not affect results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    outputs: ReportArgs,
    #[command(flatten)]
    messages: MessageArgs,
    #[command(flatten)]
    sandbox: SandboxArgs,
}

impl MergeArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let options = CampaignOptions {
            jobs: self.jobs,
            exports: self.outputs.exports(),
            ..CampaignOptions::default()
        };
        let campaign = campaign::create_with(
            options,
            self.sandbox,
            self.messages.clone(),
            Default::default(),
        );
        let options = RunOptions {
            out: self.out,
            findings: self.findings.map(FindingsStore::new),
            ..RunOptions::default()
        };
        run::publish(
            campaign.merge(&self.dirs, &options)?,
            &self.outputs,
            &self.messages,
        )
    }
}
