//! A second process that can repeat the command with further arguments.
//!
//! A process in the sandbox can neither build images nor start a program. So the successor starts before, and
//! waits for its arguments on its standard input. Usually none come, and it exits.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::process::{Child, Command, Stdio};

use super::Exit;

/// The first argument of a successor. Those of the command follow.
pub(super) const SUCCESSOR_ARGUMENT: &str = "--sandbox-successor";

pub(super) struct Successor(Child);

impl Successor {
    pub fn start() -> io::Result<Self> {
        let arguments = std::env::args_os()
            .skip(1)
            .filter(|it| it != SUCCESSOR_ARGUMENT);
        let mut command = Command::new("/proc/self/exe");
        command
            .arg(SUCCESSOR_ARGUMENT)
            .args(arguments)
            .args(added_arguments());
        command.stdin(Stdio::piped()).spawn().map(Self)
    }

    /// Lets it run the command, and waits for its exit code.
    pub fn run(mut self, arguments: impl Iterator<Item = String>) -> Exit {
        // The terminal also sends Ctrl-C to the successor, which gets SIGTERM when this process ends.
        // SAFETY: neither disposition is a handler.
        unsafe {
            libc::signal(libc::SIGINT, libc::SIG_IGN);
            libc::signal(libc::SIGTERM, libc::SIG_DFL);
        }
        if let Some(mut input) = self.0.stdin.take() {
            // If it has died, its status says so.
            _ = input.write_all(Vec::from_iter(arguments).join("\0").as_bytes());
        }
        let code = self.0.wait().ok().and_then(|status| status.code());
        let mut known = Exit::ALL.into_iter();
        known
            .find(|exit| Some(*exit as i32) == code)
            .unwrap_or(Exit::Internal)
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        // This closes its input first.
        _ = self.0.wait();
    }
}

static ADDED: std::sync::OnceLock<Vec<OsString>> = std::sync::OnceLock::new();

/// The arguments that this process has received as a successor.
fn added_arguments() -> &'static [OsString] {
    ADDED.get().map_or(&[], Vec::as_slice)
}

/// Waits in a successor until it is needed, and returns its whole command line in that case.
pub(super) fn wait_for_arguments(mut args: Vec<OsString>) -> Option<Vec<OsString>> {
    // SAFETY: this request takes only integers.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) };
    let mut text = Vec::new();
    io::stdin()
        .read_to_end(&mut text)
        .ok()
        .filter(|length| *length > 0)?;
    let added = text
        .split(|byte| *byte == 0)
        .map(|it| OsString::from_vec(it.to_vec()));
    args.remove(1);
    args.extend_from_slice(ADDED.get_or_init(|| added.collect()));
    Some(args)
}
