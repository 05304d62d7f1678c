//! The errors of recording and reading traces.

use std::io;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

/// A trace cannot be recorded, read or written.
#[derive(Debug, Error, Diagnostic)]
pub enum KvmTraceError {
    /// The kernel denied the named step.
    #[error("tracing KVM needs privileges: not permitted to {0}")]
    #[diagnostic(
        code(chaosrun::trace::privilege),
        help(
            "run it as the host's root, or with CAP_BPF, CAP_PERFMON and a readable /sys/kernel/tracing"
        )
    )]
    Privilege(String),
    /// The kernel lacks the described feature.
    #[error("this host cannot trace KVM: {0}")]
    #[diagnostic(
        code(chaosrun::trace::unsupported),
        help(
            "tracing needs Linux 5.11 or later with CONFIG_BPF_EVENTS, and the kvm module loaded"
        )
    )]
    Unsupported(String),
    /// The process does not exist, or the command does not start.
    #[error("cannot trace {0}")]
    #[diagnostic(code(chaosrun::trace::target))]
    Target(String),
    /// The options are invalid for the given reason.
    #[error("{0}")]
    #[diagnostic(code(chaosrun::trace::options))]
    Options(String),
    /// The file is missing or malformed.
    #[error("cannot read the KVM trace `{}`: {}", .0.display(), .1)]
    #[diagnostic(
        code(chaosrun::trace::unreadable),
        help("give an unmodified file from `chaosrun kvm-trace live --out FILE`")
    )]
    Unreadable(PathBuf, String),
    /// The output cannot be written.
    #[error("cannot write `{}`", .0.display())]
    #[diagnostic(code(chaosrun::trace::unwritable))]
    Unwritable(PathBuf, #[source] io::Error),
}

impl KvmTraceError {
    /// Whether the host is at fault rather than the user's input.
    pub fn is_host_error(&self) -> bool {
        matches!(self, Self::Privilege(_) | Self::Unsupported(_))
    }

    /// Classifies a failed system call. `step` completes the phrase "cannot …".
    pub(crate) fn host(step: &str, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        match error.kind() {
            io::ErrorKind::PermissionDenied => Self::Privilege(step.to_owned()),
            _ => Self::Unsupported(format!("cannot {step}: {error}")),
        }
    }

    pub(crate) fn unwritable(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Unwritable(path.to_owned(), error)
    }
}
