//! The `chaosrun resume` command: new limits for a saved search, and the call to
//! [`Campaign::resume`](crate::campaign::Campaign::resume).

use std::path::PathBuf;

use super::common::SweepArgs;
use super::explore::BudgetArgs;
use super::{Exit, Failure, units};
use crate::campaign::{CampaignOptions, ResumeOptions};

/// Continue a search that was interrupted or reached a limit.
///
/// The search continues with the scenario and programs that it began with, and finds what it would have
/// found without the interruption. The command's other variants, settings and canaries follow.
#[derive(Debug, clap::Args)]
pub(super) struct ResumeArgs {
    /// The search's output directory.
    dir: PathBuf,
    /// Total number of rounds, including those already completed; by default unchanged.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// Stop after this many findings; 0 means no limit.
    #[arg(long, value_name = "N")]
    stop_after: Option<u64>,
    /// Stop after this much further host time, such as `10m`; by default the original limit.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    wall_limit: Option<u64>,
    #[command(flatten)]
    budget: BudgetArgs,
    #[command(flatten)]
    sweep: SweepArgs,
}

impl ResumeArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut options = self.sweep.run_options();
        let lifted = self.budget.apply(&mut options);
        let limits = ResumeOptions {
            rounds: self.rounds.or(lifted.rounds),
            stop_after: self.stop_after.or(lifted.stop_after),
            wall_limit_ns: self.wall_limit.or(lifted.wall_limit_ns),
        };
        let campaign = self.sweep.campaign(CampaignOptions::default());
        let results = campaign.resume(&self.dir, &limits, &options)?;
        self.sweep.common.publish(results)
    }
}
