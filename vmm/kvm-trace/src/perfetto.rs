//! The export to Chrome's Trace Event Format, which Perfetto reads.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::{KvmEvent, KvmTraceError, KvmTraceReader};

/// The number of threads whose state is held at once.
const MAX_THREADS: usize = 1 << 16;

/// Perfetto expects processes and threads to share one range of ids, as in Linux.
const THREAD_ID_BASE: u64 = 10_000_000;

/// Writes each selected event as an instant on its thread's track, and the time from each entry to the next
/// exit as a slice named `guest`.
///
/// # Errors
/// The trace is malformed, or `output` is unwritable or is the trace itself.
pub fn export_perfetto(trace: &mut KvmTraceReader, output: &Path) -> Result<(), KvmTraceError> {
    let identity = |path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    if identity(output).is_some_and(|output| identity(&trace.path) == Some(output)) {
        let why = format!(
            "the output `{}` would overwrite the trace",
            output.display()
        );
        return Err(KvmTraceError::Options(why));
    }
    let unwritable = KvmTraceError::unwritable(output);
    let file = File::create(output).map_err(unwritable)?;
    let mut writer = PerfettoWriter::new(BufWriter::new(file)).map_err(unwritable)?;
    while let Some(event) = trace.next_event()? {
        writer.add(&event).map_err(unwritable)?;
    }
    writer.finish().map_err(unwritable)
}

pub(crate) struct PerfettoWriter<W> {
    out: W,
    separator: &'static str,
    /// The known threads, with the time of entry for those in guest mode.
    entered: BTreeMap<u32, Option<u64>>,
}

impl<W: Write> PerfettoWriter<W> {
    pub fn new(mut out: W) -> io::Result<Self> {
        write!(out, r#"{{"traceEvents":["#)?;
        Ok(Self {
            out,
            separator: "",
            entered: BTreeMap::new(),
        })
    }

    pub fn add(&mut self, event: &KvmEvent) -> io::Result<()> {
        let micros = |nanos: u64| nanos as f64 / 1000.0;
        if !self.entered.contains_key(&event.thread) {
            if self.entered.len() == MAX_THREADS {
                self.entered.pop_first();
            }
            let name = format!("thread {}", event.thread);
            self.write(
                event,
                json!({"ph": "M", "name": "thread_name", "args": {"name": name}}),
            )?;
        }
        let entered = self.entered.entry(event.thread).or_default();
        let kind = &event.kind.name;
        if kind == "entry" {
            *entered = Some(event.time);
        } else if kind == "exit"
            && let Some(start) = entered.take()
        {
            let duration = micros(event.time.saturating_sub(start));
            self.write(
                event,
                json!({"ph": "X", "name": "guest", "ts": micros(start), "dur": duration}),
            )?;
        }
        // Values are strings, because viewers round JSON numbers to 53 bits.
        let mut args = Map::from_iter([("event".to_owned(), event.number.into())]);
        for (field, value) in event.fields() {
            args.insert(field.name.clone(), event.format_value(field, value).into());
        }
        let name = event.reason().unwrap_or_else(|| kind.clone());
        let time = micros(event.time);
        self.write(
            event,
            json!({"ph": "i", "s": "t", "cat": kind, "name": name, "ts": time, "args": args}),
        )
    }

    pub fn finish(mut self) -> io::Result<()> {
        writeln!(self.out, "\n]}}")?;
        self.out.flush()
    }

    fn write(&mut self, event: &KvmEvent, mut entry: Value) -> io::Result<()> {
        entry["pid"] = event.process.into();
        entry["tid"] = (THREAD_ID_BASE + u64::from(event.thread)).into();
        writeln!(self.out, "{}", std::mem::replace(&mut self.separator, ","))?;
        Ok(serde_json::to_writer(&mut self.out, &entry)?)
    }
}
