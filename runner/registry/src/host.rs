//! The host's environment variables, programs and small files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

/// The size limit of manifests, other metadata and settings files.
pub(crate) const MAX_DOCUMENT_BYTES: usize = 4 << 20;
/// How long a credential helper or an engine may take to answer a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// A copy of the environment. It decides which files and programs are used, so that tests can replace them.
pub(crate) struct HostVariables(pub BTreeMap<OsString, OsString>);

impl HostVariables {
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        self.0
            .get(&OsString::from(name))
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.path(name).map(|value| value.display().to_string())
    }

    /// The executable `name` in an absolute directory of `PATH`.
    pub fn find_program(&self, name: &str) -> Option<PathBuf> {
        let executable =
            |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
        std::env::split_paths(&self.path("PATH")?)
            .map(|directory| directory.join(name))
            .find(|path| path.is_absolute() && path.metadata().is_ok_and(executable))
    }

    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(&self.0).stdin(Stdio::null());
        command
    }
}

/// Runs a command that should answer quickly, and kills it if it does not. `input` must fit in a pipe.
pub(crate) fn query(command: &mut Command, input: &str) -> io::Result<Output> {
    const POLL: Duration = Duration::from_millis(5);
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(input.as_bytes())?;
    drop(writer);
    let mut child = command
        .stdin(reader)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let outputs = [
        child.stdout.take().map(drain),
        child.stderr.take().map(drain),
    ];
    for _ in 0..QUERY_TIMEOUT.as_millis() / POLL.as_millis() {
        if let Some(status) = child.try_wait()? {
            // A daemon that the program started may keep a pipe open.
            let [stdout, stderr] = outputs.map(|output| {
                output
                    .and_then(|output| output.recv_timeout(Duration::from_secs(10)).ok())
                    .unwrap_or_default()
            });
            return Ok(Output {
                status,
                stdout,
                stderr,
            });
        }
        thread::sleep(POLL);
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::other(format!(
        "no answer within {QUERY_TIMEOUT:?}"
    )))
}

fn drain(pipe: impl Read + Send + 'static) -> Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = pipe.take(MAX_DOCUMENT_BYTES as u64).read_to_end(&mut bytes);
        let _ = sender.send(bytes);
    });
    receiver
}

/// The text of a settings file, or `None` if it is missing or blank.
pub(crate) fn read_settings(path: &Path) -> io::Result<Option<String>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    let metadata = match path.metadata() {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(None),
        other => other?,
    };
    if !metadata.is_file() || metadata.len() > MAX_DOCUMENT_BYTES as u64 {
        return Err(io::Error::other(
            "it is not a regular file of at most 4 MiB",
        ));
    }
    let bytes = fs::read(path)?;
    let text = chaosrun_files::decode(&bytes)?;
    Ok((!text.trim().is_empty()).then(|| text.into_owned()))
}
