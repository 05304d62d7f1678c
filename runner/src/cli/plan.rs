//! `chaosrun plan FILE...`.

use std::path::PathBuf;

use super::diagnostics::{CheckedFile, MessageArgs, check_all, write};
use super::progress::say;
use super::stdio::write_exact;
use super::{Exit, Failure, files};
use crate::plan::canonical;
use crate::scenario::diag::DiagSeverity;

/// Show what a scenario would do: names resolved, defaults explicit, files by hash. No guest is
/// started.
#[derive(Debug, clap::Args)]
pub(super) struct PlanArgs {
    /// Scenario files, in KDL or TOML, and folders that are searched for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Print the plan itself, as canonical JSON: one line per variant, whose BLAKE3 hash is the
    /// plan's name.
    #[arg(long)]
    json: bool,
    /// Print the plan's hash only, one line per variant.
    #[arg(long, conflicts_with = "json")]
    hash: bool,
    #[command(flatten)]
    messages: MessageArgs,
}

impl PlanArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut exit = Exit::Passed;
        for checked in check_all(&files::find(&self.files)?, false) {
            if self.messages.show(&checked).is_err() {
                return Ok(Exit::Internal);
            }
            let is_valid = checked.count(DiagSeverity::Error) == 0;
            // Output for programs stays as it is, so the list goes to stderr there.
            if !checked.host_access.is_empty() && (self.json || self.hash || !is_valid) {
                say(&checked.host_access);
            }
            if !is_valid {
                exit = Exit::InvalidScenario;
                continue;
            }
            let written = self.text(&checked).map(|text| match self.json {
                true => write_exact(text.as_bytes()),
                false => write(std::io::stdout(), &text),
            });
            if !matches!(written, Some(Ok(()))) {
                return Ok(Exit::Internal);
            }
        }
        Ok(exit)
    }

    fn text(&self, checked: &CheckedFile) -> Option<String> {
        let mut out = String::new();
        for compiled in &checked.plans {
            if self.json {
                out.push_str(&canonical::to_string(&compiled.plan).ok()?);
                out.push('\n');
            } else if self.hash {
                out.push_str(&compiled.plan.hash());
                out.push('\n');
            } else {
                out.push_str(&compiled.to_human());
            }
        }
        if !(self.json || self.hash || checked.host_access.is_empty()) {
            out.push_str(&checked.host_access);
            out.push('\n');
        }
        Some(out)
    }
}
