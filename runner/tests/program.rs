//! Starts the `chaosrun` binary under test, in an environment that does not depend on who runs the tests.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The path of the binary.
pub const BINARY: &str = env!("CARGO_BIN_EXE_chaosrun");

/// The variables that change what chaosrun prints to a pipe. A test of one of them sets it again.
const OUTPUT_VARIABLES: [&str; 5] = [
    "CHAOSRUN_LOG",
    "CLICOLOR_FORCE",
    "FORCE_COLOR",
    "GITHUB_ACTIONS",
    "GITHUB_STEP_SUMMARY",
];

/// Returns a command that runs the binary, with an empty stdin and without [`OUTPUT_VARIABLES`].
pub fn command() -> Command {
    command_of(BINARY)
}

/// Like [`command`], for a program that starts the binary, or for another release of it.
pub fn command_of(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null());
    for name in OUTPUT_VARIABLES {
        command.env_remove(name);
    }
    command
}

/// Like [`command`], for an `sh` that has the binary's directory first on its `PATH`.
pub fn shell() -> Command {
    let directory = Path::new(BINARY).parent().expect("the path has a parent");
    let inherited = std::env::var("PATH").expect("PATH is set");
    let mut shell = command_of("sh");
    shell.env("PATH", format!("{}:{inherited}", directory.display()));
    shell
}

/// Returns stdout, followed by stderr.
pub fn output_text(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}
