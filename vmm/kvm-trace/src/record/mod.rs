//! Recording: eBPF programs copy the target's KVM events to a ring buffer, which is drained into a file.

mod assembler;
mod bpf;
mod programs;
mod target;
mod tracefs;
mod tracer;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use self::target::TargetProcess;
use self::tracer::KvmTracer;
use crate::file::{KvmTraceFooter, KvmTraceScope, write_event, write_footer, write_header};
use crate::filter::all_kinds;
use crate::{KvmKindFilter, KvmTraceEnd, KvmTraceError, KvmTraceStats};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The number of events between checks for the end, so that a busy guest cannot delay it.
const BATCH: usize = 4096;

/// The process to trace.
#[derive(Debug)]
pub enum KvmTraceTarget {
    /// All threads of a running process, given by its id in the caller's PID namespace.
    Process(u32),
    /// A command to start. Anything else that the caller starts meanwhile is traced too.
    Command {
        /// The program and its arguments.
        words: Vec<OsString>,
        /// Whether to trace its descendants.
        children: bool,
    },
}

/// The options of [`record`].
#[derive(Debug)]
pub struct KvmRecordOptions {
    /// The process to trace.
    pub target: KvmTraceTarget,
    /// The file to write.
    pub output: PathBuf,
    /// The kinds to record.
    pub kinds: KvmKindFilter,
    /// The time limit.
    pub duration: Option<Duration>,
    /// The size of the kernel's buffer in bytes, which is rounded up to a power of two.
    pub buffer: u64,
}

/// Records until the target ends, the time limit passes or `interrupted` is set, and then terminates a
/// command that is still running. Calls `progress` once recording has begun, and then every second.
///
/// # Errors
/// The options or the target are invalid, the host cannot trace, or the file cannot be written.
pub fn record(
    options: &KvmRecordOptions,
    interrupted: &AtomicBool,
    progress: &mut dyn FnMut(&KvmTraceStats),
) -> Result<KvmTraceStats, KvmTraceError> {
    if !all_kinds().any(|kind| options.kinds.selects(kind)) {
        return Err(KvmTraceError::Options(
            "every selected kind of event is excluded".to_owned(),
        ));
    }
    let buffer = ring_size(options.buffer)?;
    let (root, scope) = match options.target {
        KvmTraceTarget::Process(pid) => (pid, KvmTraceScope::RunningProcess),
        KvmTraceTarget::Command { children: true, .. } => {
            (std::process::id(), KvmTraceScope::CommandAndChildren)
        }
        KvmTraceTarget::Command { .. } => (std::process::id(), KvmTraceScope::Command),
    };
    let root = TargetProcess::open(root)?;
    let mut tracer = KvmTracer::start(&root, scope, &options.kinds, buffer)?;
    let unwritable = KvmTraceError::unwritable(&options.output);
    let (mut process, file) = match &options.target {
        KvmTraceTarget::Process(_) => (root, File::create(&options.output).map_err(unwritable)?),
        KvmTraceTarget::Command { words, .. } => spawn_with_output(words, &options.output)?,
    };
    let mut out = BufWriter::with_capacity(1 << 16, file);
    write_header(&mut out, scope, &tracer.kinds).map_err(unwritable)?;

    #[allow(
        clippy::disallowed_methods,
        reason = "only for progress and the time limit"
    )]
    let started = Instant::now();
    let mut next_progress = Duration::ZERO;
    let mut stats = KvmTraceStats::default();
    let end = loop {
        let has_more = write_batch(&mut tracer, &mut out, &mut stats).map_err(unwritable)?;
        if started.elapsed() >= next_progress {
            stats.lost = tracer.lost()?;
            progress(&stats);
            next_progress = started.elapsed() + PROGRESS_INTERVAL;
        }
        if let Some(end) = process.wait(if has_more {
            Duration::ZERO
        } else {
            POLL_INTERVAL
        }) {
            break end;
        } else if interrupted.load(Ordering::Relaxed) {
            break KvmTraceEnd::Interrupted;
        } else if options
            .duration
            .is_some_and(|limit| started.elapsed() >= limit)
        {
            break KvmTraceEnd::TimeLimit;
        }
    };
    stats.lost = tracer.stop()?;
    while write_batch(&mut tracer, &mut out, &mut stats).map_err(unwritable)? {}
    // Ctrl-C also reaches the command, which can end before the flag is set.
    let end = if interrupted.load(Ordering::Relaxed) {
        KvmTraceEnd::Interrupted
    } else {
        end
    };
    stats.end = Some(end);
    let footer = KvmTraceFooter {
        events: stats.events,
        lost: stats.lost,
        end,
    };
    write_footer(&mut out, &footer).map_err(unwritable)?;
    Ok(stats)
}

fn ring_size(bytes: u64) -> Result<u32, KvmTraceError> {
    if !(bpf::PAGE_SIZE as u64..=1 << 30).contains(&bytes) {
        let why = format!("a buffer of {bytes} bytes is out of range; give 4KiB to 1GiB");
        return Err(KvmTraceError::Options(why));
    }
    Ok(bytes.next_power_of_two() as u32)
}

/// Starts the command only if the output is writable, and replaces an earlier trace only if it starts.
fn spawn_with_output(
    words: &[OsString],
    path: &Path,
) -> Result<(TargetProcess, File), KvmTraceError> {
    let unwritable = KvmTraceError::unwritable(path);
    let is_new = path.symlink_metadata().is_err();
    let file = File::options()
        .append(true)
        .create(true)
        .open(path)
        .map_err(unwritable)?;
    let process = TargetProcess::spawn(words).inspect_err(|_| {
        if is_new {
            let _ = fs::remove_file(path);
        }
    })?;
    if file.metadata().map_err(unwritable)?.is_file() {
        file.set_len(0).map_err(unwritable)?;
    }
    Ok((process, file))
}

/// Moves buffered events to the file. Returns whether more may be waiting.
fn write_batch(
    tracer: &mut KvmTracer,
    out: &mut impl Write,
    stats: &mut KvmTraceStats,
) -> io::Result<bool> {
    for _ in 0..BATCH {
        let Some(event) = tracer.next_event() else {
            return out.flush().map(|()| false);
        };
        stats.add(&event);
        write_event(out, &event)?;
    }
    Ok(true)
}
