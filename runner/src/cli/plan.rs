//! `chaosrun plan FILE...`: prints the plans that scenarios compile to.

use std::path::PathBuf;

use chaosrun_language::plan::canonical;
use chaosrun_language::scenario::diag::DiagSeverity;

use super::diagnostics::{MessageArgs, write};
use super::files::BuildArgs;
use super::progress::say;
use super::stdio::write_exact;
use super::{Exit, Failure};
use crate::campaign::CheckedFile;

/// Show the plan that a scenario compiles to.
///
/// The plan has resolved names, explicit defaults and a hash for each file. No guest is started.
#[derive(Debug, clap::Args)]
pub(super) struct PlanArgs {
    /// Scenario files (KDL or TOML), or directories to search for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Print each variant's plan as one line of canonical JSON, whose BLAKE3 hash identifies it.
    #[arg(long)]
    json: bool,
    /// Print only the hash of each variant's plan.
    #[arg(long, conflicts_with = "json")]
    hash: bool,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl PlanArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut exit = Exit::Passed;
        for checked in self.build.check_all(&self.files, false)? {
            if self.messages.show(&checked).is_err() {
                return Ok(Exit::Internal);
            }
            let is_valid = checked.count(DiagSeverity::Error) == 0;
            // Keep machine-readable stdout clean: the host access list goes to stderr instead.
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
