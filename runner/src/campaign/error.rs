//! The error type of the high-level API: a diagnostic with a stable code, plus a class that says
//! whose fault it is.

use std::fmt;

use chaosrun_simulator::executor::TaskError;
use chaosrun_vmm::engine::EngineError;
use miette::{Diagnostic, LabeledSpan, SourceCode};

/// The category of a [`CampaignError`]. Each one corresponds to an exit code of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// An option is invalid, or names a file that cannot be used.
    Usage,
    /// A scenario does not compile, or cannot be used for this operation.
    InvalidScenario,
    /// The paths and filters select nothing.
    NothingSelected,
    /// The operation was cancelled or reached a limit before it had a result.
    Interrupted,
    /// Two runs with the same inputs differed.
    Nondeterminism,
    /// The host lacks something, such as a package, memory or a writable directory.
    Host,
    /// A bug or limitation in chaosrun.
    Internal,
}

impl ErrorClass {
    /// The class of a run that produced no outcome.
    pub(crate) fn of_task(error: &TaskError) -> Self {
        match error {
            TaskError::Panicked(_) => Self::Internal,
            _ => error.engine().map_or(Self::Host, Self::of_engine),
        }
    }

    /// The class of an execution engine's failure.
    pub(crate) fn of_engine(error: &EngineError) -> Self {
        match error {
            EngineError::Unavailable { .. }
            | EngineError::Lacks { .. }
            | EngineError::NotMade { .. } => Self::Host,
            EngineError::NotDeterministic { .. } => Self::Nondeterminism,
            EngineError::Host { .. } | EngineError::Poisoned => Self::Internal,
        }
    }
}

/// Why an operation of a [`Campaign`](super::Campaign) failed.
///
/// Match on [`class`](Self::class) for the category and on [`Diagnostic::code`] for the exact cause.
#[derive(Debug)]
pub struct CampaignError {
    class: ErrorClass,
    report: miette::Report,
}

impl CampaignError {
    pub(crate) fn new(class: ErrorClass, error: impl Diagnostic + Send + Sync + 'static) -> Self {
        let report = miette::Report::new(error);
        Self { class, report }
    }

    /// The category of the error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        self.class
    }

    /// The underlying error, if it has the type `E`, such as [`OutputError`](super::OutputError).
    #[must_use]
    pub fn downcast_ref<E: Diagnostic + Send + Sync + 'static>(&self) -> Option<&E> {
        self.report.downcast_ref()
    }

    pub(crate) fn into_report(self) -> miette::Report {
        self.report
    }

    /// The error for an empty selection. Emit a note with a hint first.
    pub(crate) fn nothing_selected() -> Self {
        Self::new(ErrorClass::NothingSelected, ReportedError::NothingSelected)
    }
}

impl fmt::Display for CampaignError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&*self.report, f)
    }
}

impl std::error::Error for CampaignError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.report.source()
    }
}

impl Diagnostic for CampaignError {
    fn code(&self) -> Option<Box<dyn fmt::Display + '_>> {
        self.report.code()
    }

    fn help(&self) -> Option<Box<dyn fmt::Display + '_>> {
        self.report.help()
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        self.report.source_code()
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        self.report.labels()
    }
}

/// An error whose details were already emitted as events, so the command line does not print it again.
#[derive(Debug, thiserror::Error, Diagnostic)]
pub(crate) enum ReportedError {
    /// Holds the rendered diagnostics of all invalid files.
    #[error("invalid scenario\n{0}")]
    #[diagnostic(code(chaosrun::run::invalid_scenario))]
    InvalidScenario(String),
    #[error("no scenario is selected")]
    #[diagnostic(code(chaosrun::run::nothing_selected))]
    NothingSelected,
    #[error("the run was stopped before it produced a result: {0}")]
    #[diagnostic(code(chaosrun::run::stopped))]
    Stopped(String),
}

/// Converts the error of a `Result` into a [`CampaignError`].
pub(crate) trait Classify<T> {
    fn classify(self, class: ErrorClass) -> Result<T, CampaignError>;
}

impl<T, E: Diagnostic + Send + Sync + 'static> Classify<T> for Result<T, E> {
    fn classify(self, class: ErrorClass) -> Result<T, CampaignError> {
        self.map_err(|error| CampaignError::new(class, error))
    }
}
