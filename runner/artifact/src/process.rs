//! Child processes on the host, each in its own process group so that an interrupt can kill them
//! all.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::{ArtifactError, tail};

/// Whether a program of this name is in `PATH`.
pub(super) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// A command with no standard input and the C locale, so that its messages are in English.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("LC_ALL", "C").stdin(Stdio::null());
    command
}

/// The library directory of a package tree.
pub(super) const LIBRARIES: &str = "usr/lib/x86_64-linux-gnu";

/// The command for a program of a package tree, such as `usr/bin/flex`.
pub(super) fn command_in(tree: &Path, program: &str) -> Command {
    // `lib64` has an absolute link to the loader, which would resolve to the host's.
    let libraries = tree.join(LIBRARIES);
    let mut command = command(libraries.join("ld-linux-x86-64.so.2"));
    command.arg("--library-path").arg(libraries);
    command.arg(tree.join(program));
    command
}

/// The process groups of the running children.
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn running() -> MutexGuard<'static, BTreeSet<u32>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers a child's process group in [`RUNNING`] until it is dropped.
#[derive(Debug)]
pub(super) struct ProcessGroup(u32);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        running().remove(&self.0);
    }
}

/// Starts a program in its own process group, so that it can be killed with its descendants.
///
/// # Errors
/// The program cannot be started.
pub(super) fn start(command: &mut Command) -> io::Result<(Child, ProcessGroup)> {
    // Hold the lock while spawning, so that `end_programs` cannot miss this child.
    let mut running = running();
    tracing::debug!(program = ?command.get_program(), "starting host program");
    let child = command.process_group(0).spawn()?;
    running.insert(child.id());
    let group = ProcessGroup(child.id());
    Ok((child, group))
}

/// Sends SIGTERM to all running build tools and their descendants, and blocks further ones from
/// starting. Call it only when the process is about to exit.
pub fn end_programs() {
    let running = running();
    for group in running.iter() {
        let mut kill = Command::new("sh");
        kill.args(["-c", "kill -s TERM -- \"-$0\"", &group.to_string()]);
        // The group may have just exited.
        let _ = kill.stderr(Stdio::null()).status();
    }
    std::mem::forget(running);
}

/// Runs a program to completion and returns its output, whatever its exit status.
///
/// # Errors
/// The program cannot be started.
pub(super) fn output(command: &mut Command) -> io::Result<Output> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let (child, _group) = start(command)?;
    child.wait_with_output()
}

/// Runs a program to completion, with its output in the file `log`.
///
/// # Errors
/// The program cannot be started or fails. The error includes the last lines of its output.
pub(super) fn run_logged(
    what: &str,
    command: &mut Command,
    log: &Path,
) -> Result<(), ArtifactError> {
    let mut run = || -> io::Result<_> {
        let log = File::create(log)?;
        let both = log.try_clone()?;
        let (mut child, _group) = start(command.stdout(log).stderr(both))?;
        child.wait()
    };
    let status = run().map_err(ArtifactError::io("write the output of a program to", log))?;
    if status.success() {
        return Ok(());
    }
    let said = fs::read(log).unwrap_or_default();
    Err(ArtifactError::Build {
        step: format!("{what} ({status})"),
        output: tail(&String::from_utf8_lossy(&said)),
        log: log.to_owned(),
    })
}
