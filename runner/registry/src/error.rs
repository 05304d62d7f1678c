//! The errors of this crate.

use std::io;
use std::path::{Path, PathBuf};

/// Why an image is not available. Each message is one line and has no credentials.
#[derive(Debug, thiserror::Error)]
#[allow(
    missing_docs,
    reason = "the messages describe the variants and their fields"
)]
pub enum RegistryError {
    #[error("`{reference}` is not an image reference: {why}")]
    Reference { reference: String, why: String },
    #[error("cannot pull {image}: {why}")]
    Pull {
        image: String,
        why: String,
        help: String,
    },
    #[error("no local container engine has {image}, and its pull policy is `never`")]
    NotLocal { image: String },
    #[error("cannot read the lock file {path}: {why}")]
    Lock { path: PathBuf, why: String },
    #[error("cannot use a container engine: {why}")]
    Engine { why: String },
    #[error("cannot {action}: {why}")]
    Command {
        action: String,
        why: String,
        log: String,
    },
    #[error("cannot access {path}: {cause}")]
    File { path: PathBuf, cause: io::Error },
}

impl RegistryError {
    /// What the user can do about it. For a failed build, this is the last lines of the log.
    pub fn help(&self) -> String {
        match self {
            Self::Reference { .. } => "write [REGISTRY/]NAME[:TAG][@sha256:DIGEST], with NAME in lowercase",
            Self::Pull { help, .. } => help,
            Self::NotLocal { .. } => "build or load the image first, or change the pull policy",
            Self::Lock { .. } => "correct the file, or delete it to pin every image again",
            Self::Engine { .. } => {
                "install Docker, podman or buildah; CHAOSRUN_CONTAINER_ENGINE selects one by name, or `none`"
            }
            Self::Command { log, .. } if log.is_empty() => "check that the container engine works",
            Self::Command { log, .. } => return format!("the output ends with:\n{log}"),
            Self::File { .. } => "check the path, its permissions and the free disk space",
        }
        .to_owned()
    }

    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |cause| Self::File {
            path: path.to_owned(),
            cause,
        }
    }
}

/// Outside text as one line of bounded length, without control characters.
pub(crate) fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c.is_whitespace());
    let line = words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ");
    match line.char_indices().nth(400) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}
