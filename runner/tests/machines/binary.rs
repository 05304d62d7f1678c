//! Runs the `chaosrun` binary as a child process, with a timeout.

use std::fs::File;
use std::io::{Read, Seek};
use std::process::Command;
use std::time::Duration;

use crate::program;

/// The polling interval for the child's exit. [`MAX_POLLS`] of them make two minutes, far more than
/// any test here needs.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLLS: u32 = 12_000;

/// The exit code and output of one invocation.
#[derive(Debug)]
pub struct Run {
    /// The exit code, or `None` if a signal killed the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Run {
    /// Asserts the exit code, that stderr contains `words`, and that the process did not panic.
    pub fn assert_exit(&self, code: i32, words: &str) {
        assert_eq!(self.code, Some(code), "{self:#?}");
        assert!(!self.stderr.contains("panicked at"), "{self:#?}");
        // Undo the line wrapping of error reports.
        let flat: Vec<&str> = self
            .stderr
            .split([' ', '\n', '│'])
            .filter(|word| !word.is_empty())
            .collect();
        assert!(
            flat.join(" ").contains(words),
            "`{words}` is not in {self:#?}"
        );
    }

    /// Returns the summary line, which says how the machine stopped.
    fn summary_line(&self) -> &str {
        let mut lines = self.stderr.lines();
        let line = lines.find_map(|line| line.strip_prefix("chaosrun: "));
        line.unwrap_or_else(|| panic!("no summary line in {self:#?}"))
    }

    /// Returns the value of the summary field labeled `name`.
    pub fn summary_field(&self, name: &str) -> &str {
        let mut parts = self.summary_line().split([',', ';']);
        let part = parts.find(|part| part.contains(name));
        let part = part.unwrap_or_else(|| panic!("no {name} in {self:#?}"));
        let (before, after) = part.split_once(name).expect("the field contains its name");
        if before.trim().is_empty() {
            after.trim()
        } else {
            before.trim()
        }
    }
}

/// Returns a command that runs the binary with `args`.
pub fn chaosrun<I: AsRef<std::ffi::OsStr>>(args: impl IntoIterator<Item = I>) -> Command {
    let mut command = program::command();
    command.args(args);
    command
}

/// Runs the command to completion. Panics on timeout.
pub fn run(command: &mut Command) -> Run {
    let (mut stdout, mut stderr) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
    command
        .stdout(stdout.try_clone().unwrap())
        .stderr(stderr.try_clone().unwrap());
    let mut child = command.spawn().expect("start chaosrun");
    for _ in 0..MAX_POLLS {
        if let Some(status) = child.try_wait().unwrap() {
            return Run {
                code: status.code(),
                stdout: text(&mut stdout),
                stderr: text(&mut stderr),
            };
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    child.kill().unwrap();
    child.wait().unwrap();
    panic!(
        "{command:?} timed out: {}{}",
        text(&mut stdout),
        text(&mut stderr)
    );
}

fn text(file: &mut File) -> String {
    let mut bytes = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}
