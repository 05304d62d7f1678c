//! The `chaosrun worker` command.

use std::num::NonZeroUsize;
use std::time::Duration;

use chaosrun_outcome::outcome::time::counted;

use super::common::SandboxArgs;
use super::progress::say;
use super::remote::ServerAuthArgs;
use super::{Exit, Failure, campaign, units};
use crate::campaign::{CampaignOptions, WorkOptions};

/// Run the jobs of searches and sweeps that were started with `--on`.
///
/// A worker needs only this binary, and may join or leave at any time. Start one on each machine.
#[derive(Debug, clap::Args)]
pub(super) struct WorkerArgs {
    /// The NATS server, such as `nats://queue:4222`.
    #[arg(id = "on", value_name = "URL")]
    url: String,
    /// Number of jobs at a time [default: one per CPU].
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The name that coordinators show [default: the host's name and the process ID].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Exit after this long without a job, such as `5m`.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    exit_when_idle: Option<u64>,
    #[command(flatten)]
    auth: ServerAuthArgs,
    #[command(flatten)]
    sandbox: SandboxArgs,
}

impl WorkerArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let options = CampaignOptions {
            jobs: self.jobs,
            ..CampaignOptions::default()
        };
        let campaign = campaign::create(options, self.sandbox);
        let options = WorkOptions {
            name: self.name,
            exit_when_idle: self.exit_when_idle.map(Duration::from_nanos),
        };
        let jobs = campaign.work(&self.auth.server(&self.url), &options)?;
        say(&format!(
            "chaosrun: the worker completed {}",
            counted(jobs as u64, "job", "jobs")
        ));
        Ok(Exit::Passed)
    }
}
