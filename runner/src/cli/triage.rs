//! `chaosrun triage RECORDING`: prints a bug report for a recorded failure.

use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit, print};

/// Write a bug report for a recorded failure.
#[derive(Debug, clap::Args)]
pub(super) struct TriageArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The property to report [default: the first that failed].
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    format: TriageFormat,
    /// Short for `--format json`.
    #[arg(long, conflicts_with = "format")]
    json: bool,
}

/// The output formats of `chaosrun triage`.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum TriageFormat {
    /// For pasting into an issue tracker.
    #[default]
    Markdown,
    /// For scripts.
    Json,
    /// A self-contained page with the run's timeline.
    Html,
}

/// The HTML page cannot be written.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot write the HTML page: {0}")]
#[diagnostic(code(chaosrun::triage::unwritable))]
struct TriageWriteError(#[from] std::io::Error);

impl TriageArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let Some(report) = opened.triage(self.property.as_deref())? else {
            say("chaosrun: no matching property failed in this recording");
            return Ok(Exit::NothingSelected);
        };
        let format = if self.json {
            TriageFormat::Json
        } else {
            self.format
        };
        match format {
            TriageFormat::Markdown => print(&report.into_markdown()),
            TriageFormat::Json => print(&report.into_json()),
            TriageFormat::Html => {
                let written = report.write_html(std::io::stdout().lock());
                written
                    .map_err(TriageWriteError)
                    .or_exit(Exit::HostCannot)?;
            }
        }
        Ok(Exit::Passed)
    }
}
