//! The SDK's JSON lines interface, for programs that use an Antithesis SDK or no SDK at all.
//!
//! Each service has a named pipe and an output [file](files), whose paths are in its environment. Input
//! that cannot be decoded is reported to the host, because it may have been a violated assertion.

mod files;
mod frame;
mod repair;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;

use chaosrun_protocol::input::InputStatus;
use chaosrun_protocol::node::Workload;
use chaosrun_protocol::port::MARKER;
use chaosrun_protocol::setup::STOP_FAULTS;
use chaosrun_protocol::{Kind, Message};
use chaosrun_sdk::__private::{messages, send};

use crate::{report, sys};
use frame::{Framer, JsonFrame};
use repair::repair;

pub use files::OutputFiles;

/// The name of the output file in a service's directory.
const FILE_NAME: &str = "sdk.jsonl";
/// The output file of programs that have lost their environment. It belongs to the first service.
const DEFAULT_FILE: &str = "/run/chaosrun/sdk.jsonl";

/// The largest capacity of a pipe unless root raises `fs.pipe-max-size`, in bytes. Reading this
/// much drains a pipe, and the bound keeps an endless writer from starving init's other work.
pub const PIPE_CAPACITY: usize = 1 << 20;

/// A service's named pipe for JSON lines.
#[derive(Debug)]
pub struct JsonLinesPipe {
    directory: String,
    /// The ID of the output file. Without one, that is a link to the pipe.
    file: Option<u64>,
    pipe: File,
    decoder: JsonLinesDecoder,
}

impl JsonLinesPipe {
    /// Creates the pipe for the service of this name.
    ///
    /// # Errors
    /// The pipe cannot be created. This is also reported to the host, as lost input.
    pub fn open(workload: &str) -> io::Result<Self> {
        let directory = Path::new(MARKER).parent().unwrap_or(Path::new("/run"));
        let directory = format!("{}/{workload}.output", directory.display());
        let decoder = JsonLinesDecoder::new(workload);
        let (pipe, file) = create(&directory).inspect_err(|error| {
            send(decoder.unreadable(1, format!("its pipe could not be created: {error}")));
        })?;
        Ok(Self {
            directory,
            file,
            pipe,
            decoder,
        })
    }

    /// The environment variables through which programs find the pipe and the file.
    pub fn variables(&self) -> [(&str, String); 4] {
        let directory = &self.directory;
        [
            ("CHAOSRUN_SDK_LOCAL_OUTPUT", format!("{directory}/pipe")),
            (
                "ANTITHESIS_SDK_LOCAL_OUTPUT",
                format!("{directory}/{FILE_NAME}"),
            ),
            ("ANTITHESIS_OUTPUT_DIR", directory.clone()),
            ("ANTITHESIS_STOP_FAULTS", STOP_FAULTS.to_owned()),
        ]
    }

    /// Whether this is the ID of the service's output file.
    pub fn has_file(&self, id: u64) -> bool {
        self.file == Some(id)
    }

    /// Decodes data that was written to the output file.
    pub fn push(&mut self, data: &[u8]) -> Vec<Message> {
        self.decoder.push(data)
    }

    /// The descriptor to poll for input.
    pub fn fd(&self) -> RawFd {
        self.pipe.as_raw_fd()
    }

    /// Drains the pipe and decodes its messages.
    pub fn read(&mut self) -> Vec<Message> {
        let mut bytes = Vec::new();
        // An empty pipe ends this with `WouldBlock`.
        let _ = (&self.pipe)
            .take(PIPE_CAPACITY as u64)
            .read_to_end(&mut bytes);
        self.decoder.push(&bytes)
    }

    /// Decodes the remaining input after all writers have exited. If the host `killed` them, a
    /// partial last line is expected and not reported as an error.
    pub fn finish(&mut self, killed: bool) -> Vec<Message> {
        let mut messages = self.read();
        messages.extend(self.decoder.finish(killed));
        messages
    }
}

impl Drop for JsonLinesPipe {
    fn drop(&mut self) {
        // Clean up, because a run may have thousands of one-shot commands.
        let _ = fs::remove_dir_all(&self.directory);
        // A daemon that the command started in a container may still open the file.
        if self.file.is_some() {
            let _ = symlink(".", &self.directory);
        }
    }
}

/// Reports the assertions in Antithesis's catalog directory, if the node has one.
pub fn report_catalog(workloads: &[Workload], upgrade: &str) {
    let Some(first) = workloads.first() else {
        return;
    };
    // Scanning jars is slow, so a node with a persistent root does it only once.
    let marker = format!("/.chaosrun/catalog-{upgrade}");
    if Path::new("/opt/antithesis/catalog").exists() && !Path::new(&marker).exists() {
        let mut command = std::process::Command::new("/usr/bin/chaosrun-guest");
        if !command
            .arg("catalog")
            .envs(&first.env)
            .status()
            .is_ok_and(|status| status.success())
        {
            let reason = "the assertion catalog could not be read".to_owned();
            report::send_for(0, JsonLinesDecoder::new(&first.name).unreadable(1, reason));
        }
        let _ = fs::write(marker, "");
    }
}

/// Creates a service's pipe and output file.
fn create(directory: &str) -> io::Result<(File, Option<u64>)> {
    let pipe = open_pipe(directory, &Path::new(directory).join("pipe"))?;
    let path = format!("{directory}/{FILE_NAME}");
    let file = files::create(&path)?;
    if file.is_none() {
        symlink("pipe", &path)?;
    }
    let _ = symlink(&path, DEFAULT_FILE);
    Ok((pipe, file))
}

fn open_pipe(directory: &str, path: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    // Any user may put files there, and only root may remove the pipe.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o1777))?;
    match sys::make_pipe(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Open it for writing too, so that reads do not return EOF when the last writer closes.
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK);
    options.open(path)
}

/// Turns the bytes of one pipe into messages, including those that report unreadable input.
#[derive(Debug)]
struct JsonLinesDecoder {
    source: String,
    framer: Framer,
}

impl JsonLinesDecoder {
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
        // Report partial input now, because the run may end before the rest arrives.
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

    fn decode(&self, frames: &[JsonFrame], reports_errors: bool) -> Vec<Message> {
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

fn decode_frame(frame: &JsonFrame) -> Result<Vec<Message>, String> {
    match frame {
        JsonFrame::Object(text) => messages(&repair(text)),
        // A violation counts, whatever the missing part would have been.
        JsonFrame::Truncated(text) => match messages(&repair(text)) {
            Ok(messages) if messages.iter().any(is_violation) => Ok(messages),
            _ => Err("the JSON object ends before its closing brace".to_owned()),
        },
        JsonFrame::Stray(text) => {
            let text = String::from_utf8_lossy(text);
            Err(format!("`{}` is not a JSON object", text.trim_end()))
        }
    }
}

fn is_violation(message: &Message) -> bool {
    matches!(message, Message::Assert(hit) if !hit.condition && hit.site.kind != Kind::Sometimes)
}
