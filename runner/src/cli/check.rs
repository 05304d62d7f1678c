//! `chaosrun check FILE...`: validates scenarios without running them.

use std::path::PathBuf;

use chaosrun_language::scenario::diag::DiagSeverity;

use super::diagnostics::MessageArgs;
use super::files::BuildArgs;
use super::progress::say;
use super::{Exit, Failure};

/// Validate scenarios without starting any guest.
///
/// Reports every error at once. Also lists the commands that a scenario runs on the host and the
/// files that it reads from outside its directory.
#[derive(Debug, clap::Args)]
pub(super) struct CheckArgs {
    /// Scenario files (KDL or TOML), Compose files, or directories to search for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Treat warnings as errors.
    #[arg(long)]
    deny_warnings: bool,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl CheckArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut exit = Exit::Passed;
        for checked in self.build.check_all(&self.files, true)? {
            let (errors, warnings) = (
                checked.count(DiagSeverity::Error),
                checked.count(DiagSeverity::Warning),
            );
            if errors > 0 || (self.deny_warnings && warnings > 0) {
                exit = Exit::InvalidScenario;
            }
            if self.messages.show(&checked).is_err() {
                return Ok(Exit::Internal);
            }
            if !self.messages.is_json() {
                let summary = match checked.fragment {
                    true => format!("{}, a fragment", summary(errors, warnings, 0)),
                    false => summary(errors, warnings, checked.plans.len()),
                };
                say(&format!("{}: {summary}", checked.path.display()));
            }
            if !checked.host_access.is_empty() {
                say(&checked.host_access);
            }
        }
        Ok(exit)
    }
}

/// The result for one file, such as `2 errors, 1 warning`.
fn summary(errors: usize, warnings: usize, scenarios: usize) -> String {
    let count = |n: usize, what: &str| match n {
        0 => None,
        1 => Some(format!("1 {what}")),
        n => Some(format!("{n} {what}s")),
    };
    let parts: Vec<String> = [count(errors, "error"), count(warnings, "warning")]
        .into_iter()
        .flatten()
        .collect();
    match (parts.is_empty(), scenarios) {
        (true, 0 | 1) => "ok".to_owned(),
        (true, n) => format!("ok, {n} variants"),
        (false, _) => parts.join(", "),
    }
}
