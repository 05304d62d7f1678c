//! Multiplexing of several services' output onto one console, line by line.

use std::io::{self, PipeReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::json_lines::PIPE_CAPACITY;
use crate::sys;

/// The most bytes of a line that are buffered. A longer line is written in pieces, without added
/// newlines, which could split a pattern that the host looks for.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// The size of one read.
const READ_BYTES: usize = 4096;
/// How long an incomplete line is buffered. Programs write lines in pieces, but a prompt without a
/// newline must still appear.
const IDLE_FLUSH_NS: u64 = 20_000_000;

/// So many bytes from the end of the output are kept, for the report of a command that fails.
const TAIL_BYTES: usize = 4096;

/// The number of the output whose incomplete line is on the console, or 0 for none.
static OPEN_LINE_OWNER: AtomicU32 = AtomicU32::new(0);
/// The number of outputs created so far.
static OUTPUTS: AtomicU32 = AtomicU32::new(0);

/// The stdout and stderr of a service that shares the console. Each line is prefixed with the
/// service's name, unless that is empty.
#[derive(Debug)]
pub struct ConsoleOutput {
    pipe: PipeReader,
    number: u32,
    lines: LinePrefixer,
    /// When the last byte arrived.
    since_ns: u64,
    tail: Vec<u8>,
}

impl ConsoleOutput {
    /// Creates a pipe. Returns the output that reads from it, and the write end for the service.
    ///
    /// # Errors
    /// The pipe cannot be created.
    pub fn new(name: &str) -> io::Result<(Self, io::PipeWriter)> {
        let (pipe, writer) = io::pipe()?;
        let file = std::fs::File::from(OwnedFd::from(pipe.try_clone()?));
        sys::make_nonblocking(&file)?;
        // Programs of any user open it again as `/dev/stdout`.
        file.set_permissions(std::fs::Permissions::from_mode(0o666))?;
        let output = Self {
            pipe,
            number: OUTPUTS.fetch_add(1, Ordering::Relaxed) + 1,
            lines: LinePrefixer::new(name),
            since_ns: 0,
            tail: Vec::new(),
        };
        Ok((output, writer))
    }

    /// The descriptor to poll for output.
    pub fn fd(&self) -> RawFd {
        self.pipe.as_raw_fd()
    }

    /// The end of all that has been read.
    pub fn tail(&self) -> &[u8] {
        &self.tail
    }

    /// Forwards one read to the console. Returns false once all writers have closed the pipe.
    pub fn forward(&mut self) -> bool {
        self.forward_reads(1)
    }

    /// Forwards everything in the pipe. Returns false once all writers have closed it.
    pub fn drain(&mut self) -> bool {
        self.forward_reads(PIPE_CAPACITY / READ_BYTES + 1)
    }

    fn forward_reads(&mut self, reads: usize) -> bool {
        let mut buffer = [0; READ_BYTES];
        for _ in 0..reads {
            let length = match self.pipe.read(&mut buffer) {
                Ok(length) => length,
                Err(error) => {
                    let kind = error.kind();
                    return matches!(kind, io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted);
                }
            };
            self.restart_if_interrupted();
            if length == 0 {
                let rest = self.lines.finish();
                self.write(&rest);
                return false;
            }
            self.tail.extend(&buffer[..length]);
            self.tail
                .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
            let lines = self.lines.push(&buffer[..length]);
            self.write(&lines);
            self.since_ns = sys::now_ns();
        }
        true
    }

    /// When the buffered incomplete line must be flushed, if there is one.
    pub fn flush_deadline(&self) -> Option<u64> {
        let holds = !self.lines.line.is_empty();
        holds.then(|| self.since_ns.saturating_add(IDLE_FLUSH_NS))
    }

    /// Flushes the buffered incomplete line if its deadline has passed.
    pub fn flush_if_due(&mut self, now_ns: u64) {
        if self.flush_deadline().is_some_and(|at| at <= now_ns) {
            self.restart_if_interrupted();
            let held = self.lines.flush();
            self.write(&held);
        }
    }

    /// If another output has ended this one's incomplete line on the console, the rest needs the
    /// prefix again.
    fn restart_if_interrupted(&mut self) {
        if OPEN_LINE_OWNER.load(Ordering::Relaxed) != self.number {
            self.lines.begun = false;
        }
    }

    /// Writes to the console, after ending another output's incomplete line.
    fn write(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let open = if self.lines.begun { self.number } else { 0 };
        let before = OPEN_LINE_OWNER.swap(open, Ordering::Relaxed);
        let mut console = io::stdout();
        if before != 0 && before != self.number {
            let _ = console.write_all(b"\n");
        }
        let _ = console.write_all(bytes);
        let _ = console.flush();
    }
}

/// Prefixes each line with a name. A line is buffered until it is complete or flushed, so that the
/// lines of several services do not mix.
#[derive(Debug)]
struct LinePrefixer {
    prefix: String,
    line: Vec<u8>,
    /// Whether the start of the current line is already on the console.
    begun: bool,
}

impl LinePrefixer {
    fn new(name: &str) -> Self {
        Self {
            prefix: if name.is_empty() {
                String::new()
            } else {
                format!("{name}: ")
            },
            line: Vec::new(),
            begun: false,
        }
    }

    /// Adds bytes, and returns the output that is ready for the console.
    fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut emitted = Vec::new();
        for &byte in bytes {
            if byte == b'\n' {
                self.end_line(&mut emitted);
                continue;
            }
            self.line.push(byte);
            if self.line.len() >= LINE_BYTES_MAX {
                self.emit_line(&mut emitted);
            }
        }
        emitted
    }

    /// Returns the buffered part of the current line.
    fn flush(&mut self) -> Vec<u8> {
        let mut emitted = Vec::new();
        self.emit_line(&mut emitted);
        emitted
    }

    /// Returns the last line, with a newline, at the end of input.
    fn finish(&mut self) -> Vec<u8> {
        let mut emitted = Vec::new();
        if !self.line.is_empty() || self.begun {
            self.end_line(&mut emitted);
        }
        emitted
    }

    fn end_line(&mut self, emitted: &mut Vec<u8>) {
        self.emit_line(emitted);
        emitted.push(b'\n');
        self.begun = false;
    }

    fn emit_line(&mut self, emitted: &mut Vec<u8>) {
        if !self.begun {
            emitted.extend(self.prefix.as_bytes());
        }
        emitted.append(&mut self.line);
        self.begun = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_lines_carry_the_name() {
        let mut lines = LinePrefixer::new("db");
        assert_eq!(lines.push(b"one\ntw"), b"db: one\n");
        assert_eq!(lines.push(b"o\n\n"), b"db: two\ndb: \n");
        assert_eq!(lines.push(b"rest"), b"");
        assert_eq!(lines.finish(), b"db: rest\n");
        assert_eq!(lines.finish(), b"");
    }

    #[test]
    fn a_flushed_line_continues_without_the_prefix() {
        let mut lines = LinePrefixer::new("db");
        assert_eq!(lines.push(b"log"), b"");
        assert_eq!(lines.flush(), b"db: log");
        assert_eq!(lines.push(b"in: "), b"");
        assert_eq!(lines.flush(), b"in: ");
        assert_eq!(lines.push(b"me\nnext"), b"me\n");
        assert_eq!(lines.flush(), b"db: next");
        // Another output interrupted the line.
        lines.begun = false;
        assert_eq!(lines.push(b"!\n"), b"db: !\n");
        assert_eq!(lines.finish(), b"");
    }

    #[test]
    fn an_endless_line_is_shown_without_breaks() {
        let mut lines = LinePrefixer::new("db");
        let emitted = lines.push(&[b'x'; 10 * LINE_BYTES_MAX]);
        assert!(emitted == [b"db: ", &[b'x'; 10 * LINE_BYTES_MAX][..]].concat());
        assert!(lines.line.is_empty());
    }
}
