//! Stubs for the host's programs that were not copied. A run that starts one shows that the test needs it.
//!
//! A stub creates a file outside all disks, so the run reports it and cannot pass.

use std::collections::BTreeSet;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::{fs, io};

use super::programs::is_executable;
use super::root::StagedRoot;

/// The script that all stubs link to.
pub(crate) const STUB: &str = "/chaosrun-stub";
/// The path of the file that it creates, without the program's name.
const MARKER_PREFIX: &str = "/chaosrun-needs-";

/// Adds a stub to `/usr/bin` for each name in the host's `PATH` that is missing there.
pub(super) fn add(root: &StagedRoot) -> io::Result<()> {
    let script = root.place(Path::new(STUB));
    let text = format!("#!/bin/sh\n: >\"{MARKER_PREFIX}${{0##*/}}\"\nexit 127\n");
    fs::write(&script, text)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).filter(|it| it.is_absolute());
    let entries = directories.flat_map(|it| it.read_dir()).flatten().flatten();
    let programs = entries.filter(|it| is_executable(&it.path()));
    let directory = root.place(Path::new("/usr/bin"));
    fs::create_dir_all(&directory)?;
    for name in BTreeSet::from_iter(programs.filter_map(|it| it.file_name().into_string().ok())) {
        match symlink(format!("../..{STUB}"), directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// The name of the program whose stub has created this file, if one has.
pub(crate) fn needed_program(file: &str) -> Option<&str> {
    file.strip_prefix(MARKER_PREFIX)
        .filter(|name| !name.contains('/'))
}
