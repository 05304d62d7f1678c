//! `chaosrun kvm-trace live|diff|stats|dump|export`: eBPF traces of the host's KVM.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaosrun_kvm_trace::{
    KvmEventFilter, KvmKindFilter, KvmRecordOptions, KvmTraceEnd, KvmTraceError, KvmTraceReader,
    KvmTraceStats, KvmTraceTarget, KvmVerdict, compare, export_perfetto, kind_names, record,
};
use chaosrun_outcome::outcome::text::inert;
use clap::builder::PossibleValuesParser;

use super::progress::say;
use super::{Exit, Failure, interrupt, print, units};

/// Record and compare the host's KVM events with eBPF.
#[derive(Debug, clap::Args)]
pub(super) struct TraceArgs {
    #[command(subcommand)]
    action: TraceCommand,
}

/// The subcommands of `chaosrun kvm-trace`.
#[derive(Debug, clap::Subcommand)]
enum TraceCommand {
    /// Record the KVM events of a process or a command. Needs root.
    Live(TraceLiveArgs),
    /// Find the first difference between two traces. Exits with 6 if there is one.
    #[command(name = "diff")]
    Verify(TraceVerifyArgs),
    /// Count the events of each kind, and the exits by reason.
    Stats {
        #[command(flatten)]
        input: TraceInputArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print every event as a line of text.
    Dump(TraceInputArgs),
    /// Convert a trace for ui.perfetto.dev.
    Export {
        #[command(flatten)]
        input: TraceInputArgs,
        /// The JSON file to write.
        #[arg(short, long = "out", value_name = "FILE")]
        output: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").args(["pid", "command"]).required(true))]
struct TraceLiveArgs {
    /// The command to start and trace, with its arguments.
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
    /// Trace this running process instead of a command.
    #[arg(short, long)]
    pid: Option<u32>,
    /// The trace file to write.
    #[arg(short, long = "out", value_name = "FILE")]
    output: PathBuf,
    /// Stop after this much time, such as `10s`, and terminate the command.
    #[arg(long, value_parser = units::duration)]
    duration: Option<u64>,
    /// Do not trace the command's child processes.
    #[arg(long, conflicts_with = "pid")]
    no_children: bool,
    /// The size of the kernel's event buffer. Events are lost while it is full.
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = units::size)]
    buffer: u64,
    #[command(flatten)]
    kinds: TraceKindArgs,
}

#[derive(Debug, clap::Args)]
struct TraceVerifyArgs {
    /// The first trace; its events are marked `-`.
    #[arg(required_unless_present = "trace_a", conflicts_with = "trace_a")]
    a: Option<PathBuf>,
    /// The second trace; its events are marked `+`.
    #[arg(required_unless_present = "trace_b", conflicts_with = "trace_b")]
    b: Option<PathBuf>,
    /// The first trace, instead of A.
    #[arg(long, value_name = "FILE")]
    trace_a: Option<PathBuf>,
    /// The second trace, instead of B.
    #[arg(long, value_name = "FILE")]
    trace_b: Option<PathBuf>,
    /// Compare operations and their addresses, but not the data that they carry.
    #[arg(long)]
    ignore_payloads: bool,
    /// The number of events to show before and after the difference.
    #[arg(long, value_name = "N", default_value_t = 3)]
    context: u16,
    #[command(flatten)]
    filter: TraceFilterArgs,
}

#[derive(Debug, clap::Args)]
struct TraceInputArgs {
    /// A file written by `chaosrun kvm-trace live`.
    trace: PathBuf,
    #[command(flatten)]
    filter: TraceFilterArgs,
}

#[derive(Debug, clap::Args)]
struct TraceKindArgs {
    /// Select only these kinds of events, separated by commas.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(kind_names()))]
    events: Vec<String>,
    /// Leave out these kinds of events.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(kind_names()), hide_possible_values = true)]
    exclude: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct TraceFilterArgs {
    #[command(flatten)]
    kinds: TraceKindArgs,
    /// Select one thread. Threads are numbered from 1 in the order of their first events.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    thread: Option<u32>,
    /// Leave out events that depend on the host's interrupts, signals and paging.
    #[arg(long)]
    ignore_host_exits: bool,
}

impl TraceArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let result = match self.action {
            TraceCommand::Live(args) => args.run(),
            TraceCommand::Verify(args) => args.run(),
            TraceCommand::Stats { input, json } => input.read(|trace| print_stats(trace, json)),
            TraceCommand::Dump(input) => input.read(dump),
            TraceCommand::Export { input, output } => {
                input.read(|trace| export_perfetto(trace, &output))
            }
        };
        result.map_err(|error| match error.is_host_error() {
            true => Failure::new(Exit::HostCannot, error),
            false => Failure::new(Exit::Usage, error),
        })
    }
}

impl TraceLiveArgs {
    fn run(self) -> Result<Exit, KvmTraceError> {
        let command = KvmTraceTarget::Command {
            words: self.command,
            children: !self.no_children,
        };
        let options = KvmRecordOptions {
            target: self.pid.map_or(command, KvmTraceTarget::Process),
            output: self.output,
            kinds: self.kinds.filter(),
            duration: self.duration.map(Duration::from_nanos),
            buffer: self.buffer,
        };
        // The command shares the terminal, so a progress bar would overwrite its output.
        let mut shown = String::new();
        let stats = record(&options, interrupt::watch(), &mut |stats| {
            let line = format!("tracing: {}", stats.one_line());
            if line != shown {
                say(&line);
                shown = line;
            }
        })?;
        say(&format!("{stats}\nwrote `{}`", options.output.display()));
        let mut exit = Exit::Inconclusive;
        if stats.lost > 0 {
            say("warning: events were lost; use a larger --buffer or fewer --events");
        } else if stats.events == 0 {
            say("warning: no events were recorded; chaosrun uses KVM only with `--engine kvm`");
        } else {
            exit = Exit::Passed;
        }
        Ok(match stats.end {
            Some(KvmTraceEnd::Failed(_) | KvmTraceEnd::Killed(_)) => Exit::PropertyFailed,
            _ => exit,
        })
    }
}

impl TraceVerifyArgs {
    fn run(self) -> Result<Exit, KvmTraceError> {
        let (Some(a), Some(b)) = (self.a.or(self.trace_a), self.b.or(self.trace_b)) else {
            return Err(KvmTraceError::Options("give two traces".to_owned()));
        };
        let traces = [self.filter.open(&a)?, self.filter.open(&b)?];
        let comparison = compare(traces, self.ignore_payloads, self.context.into())?;
        print(&comparison.report);
        Ok(match comparison.verdict {
            KvmVerdict::Equal => Exit::Passed,
            KvmVerdict::Different => Exit::Nondeterminism,
            KvmVerdict::Inconclusive => Exit::Inconclusive,
        })
    }
}

impl TraceInputArgs {
    /// Passes the trace to `consume`, and warns if events are missing from it.
    fn read(
        &self,
        consume: impl FnOnce(&mut KvmTraceReader) -> Result<(), KvmTraceError>,
    ) -> Result<Exit, KvmTraceError> {
        let mut trace = self.filter.open(&self.trace)?;
        match consume(&mut trace) {
            // As in `kvm-trace dump | head`.
            Err(KvmTraceError::Unwritable(_, error))
                if error.kind() == io::ErrorKind::BrokenPipe => {}
            Err(error) => return Err(error),
            Ok(()) => {
                if let Some(gap) = trace.gap() {
                    say(&format!("warning: {gap}"));
                }
            }
        }
        Ok(Exit::Passed)
    }
}

impl TraceKindArgs {
    fn filter(&self) -> KvmKindFilter {
        KvmKindFilter {
            include: self.events.clone(),
            exclude: self.exclude.clone(),
        }
    }
}

impl TraceFilterArgs {
    fn open(&self, path: &Path) -> Result<KvmTraceReader, KvmTraceError> {
        let mut filter = KvmEventFilter::default();
        filter.kinds = self.kinds.filter();
        filter.thread = self.thread;
        filter.ignore_host_exits = self.ignore_host_exits;
        KvmTraceReader::open(path, filter)
    }
}

fn print_stats(trace: &mut KvmTraceReader, json: bool) -> Result<(), KvmTraceError> {
    let stats = KvmTraceStats::of(trace)?;
    match json {
        true => print(&format!("{:#}\n", serde_json::json!(stats))),
        false => print(&format!("{stats}\n")),
    }
    Ok(())
}

fn dump(trace: &mut KvmTraceReader) -> Result<(), KvmTraceError> {
    let unwritable = |error| KvmTraceError::Unwritable("stdout".into(), error);
    let mut out = BufWriter::new(io::stdout().lock());
    while let Some(event) = trace.next_event()? {
        writeln!(out, "{}", inert(&event.to_string())).map_err(unwritable)?;
    }
    out.flush().map_err(unwritable)
}
