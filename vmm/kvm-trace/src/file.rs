//! The trace file: JSON Lines with a header, one array per event, and a footer.
//!
//! Only the footer shows that a trace is whole, so a file that is cut anywhere is recognized as truncated.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::event::KvmEventKind;
use crate::{KvmEvent, KvmEventFilter, KvmTraceError};

const FORMAT: &str = "chaosrun-kvm-trace";
const VERSION: u64 = 1;

/// The longest line in bytes. A header has about 10 KiB.
const MAX_LINE: usize = 1 << 20;
/// The maximum number of kinds, of fields in a kind, and of bytes in a name.
const MAX_SCHEMA: usize = 128;

/// The part of the header that every version has.
#[derive(Deserialize)]
struct KvmTraceSignature {
    format: String,
    version: u64,
}

/// The first line. `Kind` is a [`KvmEventKind`] or a reference to one.
#[derive(Serialize, Deserialize)]
struct KvmTraceHeader<Kind> {
    format: String,
    version: u64,
    scope: KvmTraceScope,
    kinds: Vec<Kind>,
}

/// The processes that a trace covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KvmTraceScope {
    RunningProcess,
    Command,
    CommandAndChildren,
}

/// The last line.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct KvmTraceFooter {
    pub events: u64,
    pub lost: u64,
    pub end: KvmTraceEnd,
}

/// Why a recording ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KvmTraceEnd {
    /// The command succeeded, or the attached process ended in any way.
    Exited,
    /// The command exited with this code.
    Failed(i32),
    /// This signal killed the command.
    Killed(i32),
    /// The time limit passed.
    TimeLimit,
    /// The user interrupted the recording.
    Interrupted,
}

impl fmt::Display for KvmTraceEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited => write!(f, "the process exited"),
            Self::Failed(code) => write!(f, "the command failed with exit code {code}"),
            Self::Killed(signal) => write!(f, "the command was killed by signal {signal}"),
            Self::TimeLimit => write!(f, "the time limit was reached"),
            Self::Interrupted => write!(f, "the recording was interrupted"),
        }
    }
}

pub(crate) fn write_header(
    out: &mut impl Write,
    scope: KvmTraceScope,
    kinds: &[Arc<KvmEventKind>],
) -> io::Result<()> {
    let header = KvmTraceHeader {
        format: FORMAT.to_owned(),
        version: VERSION,
        scope,
        kinds: kinds.iter().map(Arc::as_ref).collect(),
    };
    write_line(out, &header)
}

pub(crate) fn write_event(out: &mut impl Write, event: &KvmEvent) -> io::Result<()> {
    write_line(
        out,
        &(
            event.time,
            event.process,
            event.thread,
            &event.kind.name,
            &event.values,
        ),
    )
}

pub(crate) fn write_footer(out: &mut impl Write, footer: &KvmTraceFooter) -> io::Result<()> {
    write_line(out, footer)?;
    out.flush()
}

fn write_line(out: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Reads the selected events of a trace, one line at a time.
pub struct KvmTraceReader {
    input: Box<dyn BufRead>,
    line: Vec<u8>,
    line_number: u64,
    /// The number of events so far, selected or not.
    events: u64,
    pub(crate) path: PathBuf,
    pub(crate) filter: KvmEventFilter,
    /// `None` if the file is truncated within its header.
    pub(crate) scope: Option<KvmTraceScope>,
    pub(crate) kinds: Vec<Arc<KvmEventKind>>,
    pub(crate) footer: Option<KvmTraceFooter>,
}

impl KvmTraceReader {
    /// Opens a trace and reads its header.
    ///
    /// # Errors
    /// The file is unreadable, is not a trace, or has an unknown version.
    pub fn open(path: &Path, filter: KvmEventFilter) -> Result<Self, KvmTraceError> {
        let file = File::open(path)
            .map_err(|error| KvmTraceError::Unreadable(path.to_owned(), error.to_string()))?;
        Self::new(Box::new(BufReader::new(file)), path, filter)
    }

    pub(crate) fn new(
        input: Box<dyn BufRead>,
        path: &Path,
        filter: KvmEventFilter,
    ) -> Result<Self, KvmTraceError> {
        let mut reader = Self {
            input,
            line: Vec::new(),
            line_number: 0,
            events: 0,
            path: path.to_owned(),
            filter,
            scope: None,
            kinds: Vec::new(),
            footer: None,
        };
        reader
            .read_header()
            .map_err(|why| KvmTraceError::Unreadable(path.to_owned(), why))?;
        Ok(reader)
    }

    /// Returns the next selected event, or `None` at the end of the file.
    ///
    /// # Errors
    /// A line is malformed. Truncation is not an error, but a [gap](Self::gap).
    pub fn next_event(&mut self) -> Result<Option<KvmEvent>, KvmTraceError> {
        self.read_event().map_err(|why| {
            KvmTraceError::Unreadable(
                self.path.clone(),
                format!("line {}: {why}", self.line_number),
            )
        })
    }

    /// Describes why selected events may be missing. Call it after reading all events.
    pub fn gap(&self) -> Option<String> {
        let (path, events) = (self.path.display(), self.events);
        match self.footer {
            None => Some(format!("`{path}` is truncated after {events} events")),
            Some(footer) if footer.events != events => Some(format!(
                "`{path}` has {events} events, but {} were recorded",
                footer.events
            )),
            Some(footer) if footer.lost > 0 => Some(format!(
                "`{path}` lost {} events; record with a larger --buffer or fewer --events",
                footer.lost
            )),
            Some(_) => {
                let recorded: Vec<&str> =
                    self.kinds.iter().map(|kind| kind.name.as_str()).collect();
                let missing = self.filter.kinds.first_missing(&recorded)?;
                Some(format!("`{path}` was recorded without `{missing}` events"))
            }
        }
    }

    fn read_header(&mut self) -> Result<(), String> {
        if !self.read_line()? {
            return Ok(());
        }
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = self.line[..] {
            return Err("it is encoded as UTF-16; convert it to UTF-8".to_owned());
        }
        match self.parse::<KvmTraceSignature>() {
            Ok(None) => return Ok(()),
            Ok(Some(KvmTraceSignature { format, version })) if format == FORMAT => {
                if version != VERSION {
                    return Err(format!(
                        "it has format version {version}, but this build reads {VERSION}"
                    ));
                }
            }
            Ok(_) => return Err(format!("its first line is not a `{FORMAT}` header")),
            Err(why) => return Err(format!("its first line is not a `{FORMAT}` header: {why}")),
        }
        let header = self.parse::<KvmTraceHeader<KvmEventKind>>();
        if let Some(header) = header.map_err(|why| format!("invalid header: {why}"))? {
            if header.kinds.len() > MAX_SCHEMA || !header.kinds.iter().all(is_valid) {
                return Err(
                    "its header has an invalid name or size, or too many entries".to_owned(),
                );
            }
            self.scope = Some(header.scope);
            self.kinds = header.kinds.into_iter().map(Arc::new).collect();
        }
        Ok(())
    }

    fn read_event(&mut self) -> Result<Option<KvmEvent>, String> {
        while self.read_line()? {
            if self.footer.is_some() {
                return Err("there is data after the footer".to_owned());
            }
            if self.line.trim_ascii_start().starts_with(b"{") {
                self.footer = self.parse()?;
                continue;
            }
            let Some((time, process, thread, name, values)) =
                self.parse::<(_, _, _, String, Vec<u64>)>()?
            else {
                break;
            };
            let kind = self.kinds.iter().find(|kind| kind.name == name).cloned();
            let kind = kind.ok_or_else(|| format!("the header has no kind `{name:.40}`"))?;
            let (expected, found) = (kind.fields.len(), values.len());
            if found != expected {
                return Err(format!(
                    "`{name}` has {expected} fields, but the event has {found}"
                ));
            }
            self.events += 1;
            let event = KvmEvent {
                number: self.events,
                time,
                process,
                thread,
                kind,
                values,
            };
            if self.filter.selects(&event) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Reads the next line that is not blank. Returns whether there is one.
    fn read_line(&mut self) -> Result<bool, String> {
        loop {
            self.line.clear();
            self.line_number += 1;
            let mut limited = self.input.by_ref().take(MAX_LINE as u64 + 1);
            let length = limited
                .read_until(b'\n', &mut self.line)
                .map_err(|error| error.to_string())?;
            if length > MAX_LINE {
                return Err(format!("a line is longer than {} MiB", MAX_LINE >> 20));
            }
            if length == 0 || !self.line.trim_ascii().is_empty() {
                return Ok(length > 0);
            }
        }
    }

    /// Parses the current line. Returns `None` if the file ends in the middle of it.
    fn parse<T: DeserializeOwned>(&self) -> Result<Option<T>, String> {
        let json = self
            .line
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&self.line);
        match serde_json::from_slice(json.trim_ascii_end()) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_eof() && !json.ends_with(b"\n") => Ok(None),
            Err(error) => Err(format!(
                "{:.200}",
                error.to_string().replace(" at line 1 ", " at ")
            )),
        }
    }
}

fn is_valid(kind: &KvmEventKind) -> bool {
    let is_name = |name: &String| {
        name.len() <= MAX_SCHEMA && name.bytes().all(|byte| byte.is_ascii_graphic())
    };
    is_name(&kind.name)
        && kind.fields.len() <= MAX_SCHEMA
        && kind.fields.iter().all(|field| {
            let mut symbols = field.symbols.iter().flat_map(|table| table.values());
            is_name(&field.name) && [1, 2, 4, 8].contains(&field.size) && symbols.all(is_name)
        })
}
