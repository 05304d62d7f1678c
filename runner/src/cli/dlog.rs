//! `chaosrun dlog dump|stats|diff`: tools for the determinism logs that `boot --dlog` writes.

use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use chaosrun_outcome::outcome::text::inert;
use chaosrun_vmm::dlog::{self, DlogError, DlogIgnore, DlogReader, DlogStats};
use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit};
use crate::debug::dlog_diff;

/// Print and compare determinism logs.
#[derive(Debug, clap::Args)]
pub(super) struct DlogArgs {
    #[command(subcommand)]
    action: DlogCommand,
}

/// The subcommands of `chaosrun dlog`.
#[derive(Debug, clap::Subcommand)]
enum DlogCommand {
    /// Print every record as a line of text.
    Dump {
        /// A log written by `--dlog`.
        log: PathBuf,
    },
    /// Count the records of each kind.
    Stats {
        /// A log written by `--dlog`.
        log: PathBuf,
    },
    /// Find the first record at which two logs diverge. Exits with 6 if there is one.
    Diff {
        /// The first log; its record is marked `-`.
        left: PathBuf,
        /// The second log; its record is marked `+`.
        right: PathBuf,
        /// Compare only the sequence of events, not their values, bytes, registers and hashes.
        #[arg(long)]
        ignore_payloads: bool,
        /// Do not compare virtual times and instruction counts.
        #[arg(long)]
        ignore_times: bool,
    },
}

/// A determinism log cannot be opened or parsed.
#[derive(Debug, Error, Diagnostic)]
#[error("cannot read the determinism log `{}`", path.display())]
#[diagnostic(
    code(chaosrun::dlog::unreadable),
    help("write one with `chaosrun boot KERNEL --dlog FILE`")
)]
struct UnreadableLog {
    path: PathBuf,
    source: DlogError,
}

type LogFileReader = DlogReader<BufReader<File>>;

impl DlogArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        match self.action {
            DlogCommand::Dump { log } => dump(&log),
            DlogCommand::Stats { log } => {
                let stats = DlogStats::of(open(&log)?).map_err(unreadable(&log))?;
                super::print(&stats.to_string());
                Ok(Exit::Passed)
            }
            DlogCommand::Diff {
                left,
                right,
                ignore_payloads,
                ignore_times,
            } => {
                let ignore = DlogIgnore {
                    payloads: ignore_payloads,
                    times: ignore_times,
                };
                diff(&left, &right, ignore)
            }
        }
    }
}

fn open(path: &Path) -> Result<LogFileReader, Failure> {
    let file = File::open(path).map_err(|error| unreadable(path)(error.into()))?;
    DlogReader::new(BufReader::new(file)).map_err(unreadable(path))
}

fn unreadable(path: &Path) -> impl FnOnce(DlogError) -> Failure {
    let path = path.to_owned();
    move |source| Failure::new(Exit::Usage, UnreadableLog { path, source })
}

fn dump(path: &Path) -> Result<Exit, Failure> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    for record in open(path)? {
        let record = record.map_err(unreadable(path))?;
        // Stop when stdout is closed, as in `dlog dump | head`.
        if writeln!(out, "{}", inert(&record.to_string())).is_err() {
            break;
        }
    }
    let _ = out.flush();
    Ok(Exit::Passed)
}

fn diff(left: &Path, right: &Path, ignore: DlogIgnore) -> Result<Exit, Failure> {
    // The error does not say which log is at fault, so name both.
    let both = PathBuf::from(format!("{}` or `{}", left.display(), right.display()));
    let found = dlog::diff(open(left)?, open(right)?, ignore)
        .map_err(|source| UnreadableLog { path: both, source })
        .or_exit(Exit::Usage)?;
    let Some(divergence) = found else {
        super::print("equal\n");
        return Ok(Exit::Passed);
    };
    super::print(&dlog_diff::describe(&divergence));
    Ok(Exit::Nondeterminism)
}
