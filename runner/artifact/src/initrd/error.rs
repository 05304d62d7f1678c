//! The errors of building an initrd.

use std::io;
use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

/// Why an initrd cannot be built.
#[derive(Debug, Error, Diagnostic)]
pub enum InitrdError {
    /// A path or link target is malformed.
    #[error("`{path}` is not a valid path in an initrd: {reason}")]
    #[diagnostic(
        code(chaosrun::initrd::bad_path),
        help("paths are relative to the root, at most 4095 bytes long, without `.` and `..`")
    )]
    BadPath {
        /// The path, converted lossily to UTF-8.
        path: String,
        /// The reason why it is invalid.
        reason: &'static str,
    },
    /// A path is used both as a directory and as another file type.
    #[error("`{path}` cannot be both a directory and a file")]
    #[diagnostic(
        code(chaosrun::initrd::conflict),
        help("remove or rename one of the two")
    )]
    Conflict {
        /// The conflicting path.
        path: String,
    },
    /// A hard link's target is missing, a directory or a symbolic link.
    #[error("`{path}` cannot be a hard link to `{target}`")]
    #[diagnostic(
        code(chaosrun::initrd::bad_link),
        help("add the target first; directories and symbolic links cannot have hard links")
    )]
    BadLink {
        /// The path of the link.
        path: String,
        /// The link's target.
        target: String,
    },
    /// The archive is too large.
    #[error("adding `{path}` makes the initrd larger than {limit} bytes")]
    #[diagnostic(
        code(chaosrun::initrd::too_large),
        help("the initrd is unpacked into the guest's memory; put large files on a disk instead")
    )]
    TooLarge {
        /// The entry that went over the limit.
        path: String,
        /// The limit in bytes.
        limit: u64,
    },
    /// A host directory contains an unsupported file type, such as a socket.
    #[error("`{}` is neither a file, a directory, a link, a device nor a pipe", path.display())]
    #[diagnostic(code(chaosrun::initrd::bad_kind), help("remove it from the directory"))]
    BadKind {
        /// The file's path on the host.
        path: PathBuf,
    },
    /// Reading from the host failed.
    #[error("cannot read `{}`", path.display())]
    #[diagnostic(code(chaosrun::initrd::io), help("check the path and its permissions"))]
    Io {
        /// The file's path on the host.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}
