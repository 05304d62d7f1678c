//! JSON lines from programs that use an Antithesis SDK, or no SDK at all.
//!
//! Each workload has a named pipe for them, whose path is in its environment. Whatever does not become a
//! message is reported to the host, because it may have been a violated assertion.

mod frame;
mod repair;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use chaosrun_protocol::input::InputStatus;
use chaosrun_protocol::port::MARKER;
use chaosrun_protocol::{Kind, Message};
use chaosrun_sdk::__private::{messages, send};

use crate::sys;
use frame::{Frame, Framer};
use repair::repair;

/// The variables that name the pipe. The first is Antithesis's.
const VARIABLES: [&str; 2] = ["ANTITHESIS_SDK_LOCAL_OUTPUT", "CHAOSRUN_SDK_LOCAL_OUTPUT"];

/// The variable that names the pipe's directory, for programs that follow Antithesis's format without an SDK.
const DIRECTORY_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";
/// The pipe's name in that directory.
const FILE_NAME: &str = "sdk.jsonl";

/// The most that a pipe holds unless root raises `fs.pipe-max-size`, in bytes. Reading this much drains a
/// pipe, and a writer that never stops cannot keep init from its other work.
pub const PIPE_CAPACITY: usize = 1 << 20;

/// A workload's pipe.
#[derive(Debug)]
pub struct Lines {
    directory: String,
    path: String,
    pipe: File,
    decoder: Decoder,
}

impl Lines {
    /// The pipe of the workload of this name.
    ///
    /// # Errors
    /// If it can't be made. The host is told that the workload's lines are lost.
    pub fn open(workload: &str) -> io::Result<Self> {
        let directory = Path::new(MARKER).parent().unwrap_or(Path::new("/run"));
        let directory = format!("{}/{workload}.output", directory.display());
        let path = format!("{directory}/{FILE_NAME}");
        let decoder = Decoder::new(workload);
        let pipe = open_pipe(&directory, Path::new(&path)).inspect_err(|error| {
            send(decoder.unreadable(1, format!("its pipe could not be created: {error}")));
        })?;
        Ok(Self {
            directory,
            path,
            pipe,
            decoder,
        })
    }

    /// The environment through which programs find it.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        let paths = VARIABLES.into_iter().map(|name| (name, &*self.path));
        paths.chain([(DIRECTORY_VARIABLE, &*self.directory)])
    }

    /// What becomes readable when a program writes.
    pub fn file(&self) -> RawFd {
        self.pipe.as_raw_fd()
    }

    /// The messages of everything that is in the pipe.
    pub fn read(&mut self) -> Vec<Message> {
        let mut bytes = Vec::new();
        // An empty pipe ends this with `WouldBlock`.
        let _ = (&self.pipe)
            .take(PIPE_CAPACITY as u64)
            .read_to_end(&mut bytes);
        self.decoder.push(&bytes)
    }

    /// The last messages after all writers have ended. `killed` says whether the host ended them, in which
    /// case half a line is to be expected.
    pub fn finish(&mut self, killed: bool) -> Vec<Message> {
        let mut messages = self.read();
        messages.extend(self.decoder.finish(killed));
        messages
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        // There may be thousands of commands in a run.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn open_pipe(directory: &str, path: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    // Any user may put files there, and only root may remove the pipe.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o1777))?;
    match sys::make_pipe(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // As a writer, too, so that it does not end when all others have gone.
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK);
    options.open(path)
}

/// Turns the bytes of one pipe into messages, including those that report unreadable input.
#[derive(Debug)]
struct Decoder {
    source: String,
    framer: Framer,
}

impl Decoder {
    fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            framer: Framer::default(),
        }
    }

    fn push(&mut self, bytes: &[u8]) -> Vec<Message> {
        let was_partial = self.framer.is_partial();
        let mut frames = Vec::new();
        self.framer.push(bytes, &mut frames);
        let mut messages = self.decode(&frames, true);
        // The run may end before the rest comes, so the host has to know now.
        let source = self.source.clone();
        match (was_partial, self.framer.is_partial()) {
            (true, true) if frames.is_empty() => {}
            (_, true) => messages.push(InputStatus::Partial { source }.into()),
            (true, false) => messages.push(InputStatus::Complete { source }.into()),
            (false, false) => {}
        }
        messages
    }

    fn finish(&mut self, killed: bool) -> Vec<Message> {
        let Some(frame) = self.framer.finish() else {
            return Vec::new();
        };
        let mut messages = self.decode(&[frame], !killed);
        let source = self.source.clone();
        messages.push(InputStatus::Complete { source }.into());
        messages
    }

    fn decode(&self, frames: &[Frame], reports_errors: bool) -> Vec<Message> {
        let (mut all, mut count, mut first) = (Vec::new(), 0, None);
        for frame in frames {
            match decode_frame(frame) {
                Ok(messages) => all.extend(messages),
                Err(reason) => {
                    count += 1;
                    first.get_or_insert(reason);
                }
            }
        }
        let reason = first.filter(|_| reports_errors);
        all.extend(reason.map(|reason| self.unreadable(count, reason)));
        all
    }

    fn unreadable(&self, count: u64, reason: String) -> Message {
        let source = self.source.clone();
        InputStatus::Unreadable {
            source,
            count,
            reason,
        }
        .into()
    }
}

fn decode_frame(frame: &Frame) -> Result<Vec<Message>, String> {
    match frame {
        Frame::Object(text) => messages(&repair(text)),
        // A violation stands whatever the rest would have been.
        Frame::Truncated(text) => match messages(&repair(text)) {
            Ok(messages) if messages.iter().any(is_violation) => Ok(messages),
            _ => Err("the JSON object breaks off before its closing brace".to_owned()),
        },
        Frame::Stray(text) => {
            let text = String::from_utf8_lossy(text);
            Err(format!("`{}` is not a JSON object", text.trim_end()))
        }
    }
}

fn is_violation(message: &Message) -> bool {
    matches!(message, Message::Assert(hit) if !hit.condition && hit.site.kind != Kind::Sometimes)
}
