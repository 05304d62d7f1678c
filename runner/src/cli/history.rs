//! `chaosrun history check`: checks a history file, such as one from Jepsen, without running anything.

use std::path::PathBuf;

use chaosrun_checkers::property::history_file::{HistoryFile, HistoryFileError};
use chaosrun_judge::report::terminal;
use chaosrun_language::plan::history::{CheckedModel, HistoryCheck, ToleratedAnomaly};
use chaosrun_language::plan::property::ConsistencyLevel;
use chaosrun_language::scenario::vocab::{HISTORY_MODELS, ISOLATION_LEVELS, TOLERATED_ANOMALIES};
use chaosrun_outcome::outcome::Verdict;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use miette::Diagnostic;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::color::ColorChoice;
use super::{Exit, Failure, OrExit, outputs, stdio};

/// Check a history of client operations from a file.
#[derive(Debug, clap::Args)]
pub(super) struct HistoryArgs {
    #[command(subcommand)]
    action: HistoryCommand,
}

#[derive(Debug, clap::Subcommand)]
enum HistoryCommand {
    /// Check a history against a model. Exits with 1 on a violation, and 5 if inconclusive.
    Check(HistoryCheckArgs),
}

#[derive(Debug, clap::Args)]
struct HistoryCheckArgs {
    /// A Jepsen history (EDN, JSON or log), a history that a run wrote, or an SDK's local output.
    file: PathBuf,
    /// The data type or guarantee to check.
    #[arg(long, value_parser = keyword::<CheckedModel>(HISTORY_MODELS))]
    model: CheckedModel,
    /// The isolation level of transactions [default: strict-serializable].
    #[arg(long, value_parser = keyword::<ConsistencyLevel>(ISOLATION_LEVELS))]
    level: Option<ConsistencyLevel>,
    /// The sum of a bank's accounts [default: that of the first read].
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    total: Option<i64>,
    /// Behaviors that do not count as violations.
    #[arg(long, value_name = "BEHAVIOR", value_delimiter = ',',
          value_parser = keyword::<ToleratedAnomaly>(TOLERATED_ANOMALIES))]
    allow: Vec<ToleratedAnomaly>,
    /// Pass a history in which no operation succeeded or tested an invariant, as Jepsen does.
    #[arg(long)]
    allow_vacuous: bool,
    /// The history to check, if the file has several.
    #[arg(long)]
    name: Option<String>,
    /// Print the result as JSON, like a property in report.json.
    #[arg(long)]
    json: bool,
}

/// A parser for the keywords of a scenario key.
fn keyword<T>(words: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(words).try_map(|word| serde_json::from_value::<T>(word.into()))
}

#[derive(Debug, Error, Diagnostic)]
enum HistoryCommandError {
    #[error("cannot read the history `{}`", path.display())]
    #[diagnostic(code(chaosrun::history::unreadable))]
    Unreadable {
        path: PathBuf,
        source: HistoryFileError,
        #[help]
        help: Option<&'static str>,
    },
    #[error("{message}")]
    #[diagnostic(
        code(chaosrun::history::unused_option),
        help("remove `--{option}`, or choose another model")
    )]
    UnusedOption {
        option: &'static str,
        message: &'static str,
    },
}

impl HistoryArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let HistoryCommand::Check(args) = self.action;
        let mut check = HistoryCheck::new(args.model);
        (check.level, check.total, check.allow) = (args.level, args.total, args.allow);
        if let Some((option, message)) = check.unused_option() {
            return Err(HistoryCommandError::UnusedOption { option, message }).or_exit(Exit::Usage);
        }
        let file = HistoryFile::open(&args.file, args.name.as_deref()).map_err(|source| {
            let help = match source {
                HistoryFileError::Ambiguous(_) => Some("use `--name NAME`"),
                HistoryFileError::Empty => {
                    Some("expected EDN or JSON maps with `type`, `process`, `f` and `value`")
                }
                _ => None,
            };
            HistoryCommandError::Unreadable {
                path: args.file.clone(),
                source,
                help,
            }
        });
        let mut result = file
            .or_exit(Exit::Usage)?
            .check(&check, args.allow_vacuous)
            .to_property(None);
        result.name = args.file.display().to_string();
        // A file has neither nodes nor virtual time.
        result.at = None;
        if args.json {
            let json = serde_json::to_string_pretty(&result).expect("a result is valid JSON");
            stdio::print(&format!("{json}\n"));
        } else {
            let style = outputs::style(ColorChoice::Auto, super::terminal_width(), |name| {
                std::env::var(name).ok()
            });
            stdio::print_colored(&terminal::property(&result, style));
        }
        Ok(match result.verdict {
            Verdict::Pass => Exit::Passed,
            Verdict::Fail => Exit::PropertyFailed,
            Verdict::Inconclusive => Exit::Inconclusive,
        })
    }
}
