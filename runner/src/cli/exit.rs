//! The process exit codes, which scripts and CI systems rely on, and the error type that carries
//! one.

use std::process::ExitCode;

use miette::{Diagnostic, Report};

use crate::campaign::error::ReportedError;
use crate::campaign::{CampaignError, ErrorClass};

/// The last section of `chaosrun --help`.
pub(super) const HELP: &str = "\
Exit codes:
  0   success
  1   a property failed, or a guest crashed
  2   invalid command line
  3   invalid scenario
  4   nothing was selected
  5   inconclusive: a property could not be checked, or the run was interrupted
  6   nondeterminism was detected
  69  the host lacks something that the command needs
  70  internal error";

/// The exit code of the `chaosrun` program. The numbers are a stable interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded and every property passed.
    Passed = 0,
    /// A property failed, or a guest panicked, triple-faulted or never printed the expected text.
    PropertyFailed = 1,
    /// The command line is invalid, or names a file that cannot be used.
    Usage = 2,
    /// A scenario is invalid.
    InvalidScenario = 3,
    /// The filters or paths selected nothing to run.
    NothingSelected = 4,
    /// chaosrun could not decide whether a property holds. This is not a pass.
    Inconclusive = 5,
    /// Two runs with the same inputs differed.
    Nondeterminism = 6,
    /// The host lacks something that the command needs, such as a package, network access or a CPU
    /// feature.
    HostCannot = 69,
    /// A bug or limitation in chaosrun itself, such as an unimplemented instruction.
    Internal = 70,
}

impl Exit {
    pub(super) const ALL: [Self; 9] = [
        Self::Passed,
        Self::PropertyFailed,
        Self::Usage,
        Self::InvalidScenario,
        Self::NothingSelected,
        Self::Inconclusive,
        Self::Nondeterminism,
        Self::HostCannot,
        Self::Internal,
    ];
}

impl From<ErrorClass> for Exit {
    fn from(class: ErrorClass) -> Self {
        match class {
            ErrorClass::Usage => Self::Usage,
            ErrorClass::InvalidScenario => Self::InvalidScenario,
            ErrorClass::NothingSelected => Self::NothingSelected,
            ErrorClass::Interrupted => Self::Inconclusive,
            ErrorClass::Nondeterminism => Self::Nondeterminism,
            ErrorClass::Host => Self::HostCannot,
            ErrorClass::Internal => Self::Internal,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// A command's error, together with the exit code that it causes.
#[derive(Debug)]
pub struct Failure {
    /// The exit code of the process.
    pub exit: Exit,
    /// The diagnostic to print on stderr.
    pub report: Report,
}

impl Failure {
    /// Wraps a diagnostic.
    pub fn new(exit: Exit, error: impl Diagnostic + Send + Sync + 'static) -> Self {
        Self {
            exit,
            report: Report::new(error),
        }
    }

    /// Whether the details were already printed, so that only the exit code remains to be set.
    pub(super) fn is_reported(&self) -> bool {
        self.report.downcast_ref::<ReportedError>().is_some()
    }
}

impl From<CampaignError> for Failure {
    fn from(error: CampaignError) -> Self {
        Self {
            exit: error.class().into(),
            report: error.into_report(),
        }
    }
}

/// Converts the error of a `Result` into a [`Failure`].
pub trait OrExit<T> {
    /// Attaches the exit code `exit` to the error, if there is one.
    ///
    /// # Errors
    /// Returns the original error as a [`Failure`].
    fn or_exit(self, exit: Exit) -> Result<T, Failure>;
}

impl<T, E: Diagnostic + Send + Sync + 'static> OrExit<T> for Result<T, E> {
    fn or_exit(self, exit: Exit) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(exit, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_names_every_exit_code() {
        let all = [
            Exit::Passed,
            Exit::PropertyFailed,
            Exit::Usage,
            Exit::InvalidScenario,
            Exit::NothingSelected,
            Exit::Inconclusive,
            Exit::Nondeterminism,
            Exit::HostCannot,
            Exit::Internal,
        ];
        for exit in all {
            let number = format!("\n  {:<4}", exit as u8);
            assert!(HELP.contains(&number), "{exit:?} is missing");
        }
    }
}
