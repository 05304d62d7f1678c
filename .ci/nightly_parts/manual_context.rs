//! The names that the Rust fragments of a release's manual take for granted, and uses of those that only
//! its prose shows. `interfaces.py` compiles each fragment with this module, as a user's program.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use chaosrun::artifact::ArtifactProgress;
use chaosrun::campaign::{Campaign, CampaignOptions};
use chaosrun::outcome::{PropertyKind, Verdict};
use chaosrun::property::analysis::{HistoryAnalysis, HistoryFindings};
use chaosrun::property::checker::Checker;
use chaosrun::property::history::ClientOperation;
use chaosrun::property::{CheckResult, Observation, RunEnd, register_checker};
pub(crate) use chaosrun_sdk::history;

pub(crate) const acked: u64 = 1;
pub(crate) const stored: u64 = 1;
pub(crate) const leader_changed: bool = true;
pub(crate) const index: u64 = 1;
pub(crate) const replicas: [&str; 2] = ["n1", "n2"];
pub(crate) const process: u64 = 0;
pub(crate) const server: Server = Server;

pub(crate) struct Server;

pub(crate) enum Error {
    Refused,
    TimedOut,
}

impl Server {
    pub(crate) fn write(&self, _key: &str, _value: u64) -> Result<(), Error> {
        Ok(())
    }
}

#[derive(Clone)]
pub(crate) struct LedgerAnalysis;

impl HistoryAnalysis for LedgerAnalysis {
    fn analyze(&self, _: &[ClientOperation], _is_complete: bool) -> HistoryFindings {
        HistoryFindings::default()
    }
}

#[derive(Clone)]
struct LedgerChecker(String);

impl Checker for LedgerChecker {
    fn observe(&mut self, _: &Observation<'_>) {}

    fn has_failed(&self) -> bool {
        false
    }

    fn finish(&mut self, _: &RunEnd) -> Vec<CheckResult> {
        let (kind, verdict) = (PropertyKind::Always, Verdict::Pass);
        vec![CheckResult::new(&self.0, kind, verdict, "balanced")]
    }
}

fn cancellable_campaign(cancel: Arc<AtomicBool>) -> Campaign {
    let mut options = CampaignOptions::default();
    options.artifact_progress = ArtifactProgress::detect();
    Campaign::new(options).with_cancel_flag(cancel)
}

fn command_with_a_custom_checker() -> ExitCode {
    register_checker("ledger", |property| LedgerChecker(property.to_owned()));
    chaosrun::cli::main(std::env::args_os().collect())
}
