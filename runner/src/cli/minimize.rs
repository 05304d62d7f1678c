//! The `chaosrun minimize` command: its options, and the call to
//! [`Campaign::minimize`](crate::campaign::Campaign::minimize).

use std::path::PathBuf;
use std::time::Duration;

use super::common::CampaignArgs;
use super::engines::KvmArgs;
use super::progress::say;
use super::{Exit, Failure, units};
use crate::campaign::{CampaignOptions, MinimizeOptions};
use crate::export::ExportKind;

/// Reduce a recorded failure to the faults that it needs.
///
/// The result is written as a scenario that reproduces the failure.
#[derive(Debug, clap::Args)]
pub(super) struct MinimizeArgs {
    /// A recording, or a run's output directory that contains one.
    recording: PathBuf,
    /// Minimize only this property; by default each one that failed.
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Also write the scenario to this new file, to keep as a regression test.
    ///
    /// If several properties failed, it is the scenario of the first.
    #[arg(long, value_name = "FILE")]
    keep: Option<PathBuf>,
    /// Minimize for at most this much host time, such as `10m`, and keep the smallest result so far.
    #[arg(long = "for", id = "for", value_name = "TIME", value_parser = units::duration)]
    time_budget: Option<u64>,
    /// The output directory [default: `minimal` next to the recording].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    kvm: KvmArgs,
    #[command(flatten)]
    common: CampaignArgs,
}

impl MinimizeArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let minimize = MinimizeOptions {
            property: self.property,
            keep: self.keep,
        };
        let exports = ExportKind::Scenario.file(minimize.keep.as_ref());
        let own = CampaignOptions {
            engine: self.kvm.options(),
            exports,
            ..CampaignOptions::default()
        };
        let campaign = self.common.campaign(own, Default::default());
        let mut options = self.common.run_options();
        options.out = self.out;
        options.time_budget = self.time_budget.map(Duration::from_nanos);
        let results = campaign.minimize(&self.recording, &minimize, &options)?;
        let exit = self.common.publish(results)?;
        if exit == Exit::PropertyFailed {
            let saved = minimize.keep.filter(|file| file.exists());
            let saved = saved.map(|file| format!(" It is saved as {}.", file.display()));
            say(&format!(
                "chaosrun: the minimized scenario still fails, as it should.{}",
                saved.unwrap_or_default()
            ));
        }
        Ok(exit)
    }
}
