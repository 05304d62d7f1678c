//! `chaosrun boot KERNEL [INITRD]`: boots a single VM without a scenario and prints its console.

pub(super) mod start;

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chaosrun_vmm::dlog::DlogError;
use chaosrun_vmm::engine::EngineError;
use chaosrun_vmm::machine::{Machine, MachineStop, StateHash};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use miette::Diagnostic;
use start::BootSession;
use thiserror::Error;

use super::boots::BootMode;
use super::guest::{MachineArgs, exit_of_engine};
use super::progress::{now, say};
use super::session::{self, MachineEnd, MachineLimits, MachineListener, MachineSummary};
use super::stdio::ConsoleWriter;
use super::{Exit, Failure, OrExit, interrupt, units};
use crate::outcome::time::seconds_nanos;
use crate::recording::MachineSnapshot;

/// Boot a single machine and print its console.
#[derive(Debug, clap::Args)]
pub(super) struct BootArgs {
    #[command(flatten)]
    guest: MachineArgs,
    /// Stop when the console prints this text, and fail if it never does.
    #[arg(long, value_name = "TEXT")]
    until: Option<String>,
    /// Stop at this virtual time since power-on.
    #[arg(long = "for", value_name = "TIME", value_parser = units::duration)]
    limit: Option<u64>,
    /// Interval between state hashes, in virtual time.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = units::duration)]
    hash_every: u64,
    /// Write a determinism log for `chaosrun dlog`.
    #[arg(long, value_name = "FILE")]
    dlog: Option<PathBuf>,
    /// Save a snapshot of the machine at the end. `chaosrun boot FILE` resumes it.
    #[arg(long, value_name = "FILE")]
    keep: Option<PathBuf>,
    /// Whether to resume from a cached snapshot of an identical boot. Does not affect results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    boot: BootMode,
    /// Set by `snapshot take`: fail instead of saving if the guest stops before the time limit.
    #[arg(skip)]
    has_to_last: bool,
}

/// The ids of the options that configure a new machine. A snapshot already fixes their values.
const NEW_MACHINE_OPTIONS: [&str; 8] = [
    "initrd",
    "memory",
    "vcpus",
    "cmdline",
    "seed",
    "interleave",
    "engine",
    "avx2",
];

/// Rejects machine configuration options when the `KERNEL` argument is a machine snapshot.
///
/// # Errors
/// A usage error that names the first such option.
pub(super) fn check_options(command: &mut Command, given: &ArgMatches) -> Result<(), clap::Error> {
    let is_snapshot =
        |path: &String| matches!(MachineSnapshot::has_magic(Path::new(path)), Ok(true));
    if !given.get_one::<String>("kernel").is_some_and(is_snapshot) {
        return Ok(());
    }
    let is_ignored = |option: &&Arg| {
        let name = option.get_id().as_str();
        let from = given.value_source(name);
        NEW_MACHINE_OPTIONS.contains(&name) && from == Some(ValueSource::CommandLine)
    };
    let Some(option) = command.get_arguments().find(is_ignored) else {
        return Ok(());
    };
    let message = format!("`{option}` configures a new machine and cannot be used with a snapshot");
    Err(command.error(ErrorKind::ArgumentConflict, message))
}

/// A boot that failed, or that ended other than by the guest's normal shutdown.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum BootError {
    /// The guest triple-faulted or halted with no way to wake up.
    #[error("the guest crashed: {stop}")]
    #[diagnostic(
        code(chaosrun::boot::guest_died),
        help("the console shows its last output; `--dlog FILE` records every VM exit")
    )]
    Died { stop: MachineStop },
    /// The guest executed an instruction that the emulator does not implement.
    #[error("the guest cannot continue: {stop}")]
    #[diagnostic(
        code(chaosrun::boot::unimplemented),
        help("this is a limitation of chaosrun; please report the line above")
    )]
    Unimplemented { stop: MachineStop },
    /// The guest kernel panicked.
    #[error("the guest kernel panicked")]
    #[diagnostic(code(chaosrun::boot::panic), help("the console shows the reason"))]
    Panicked,
    /// The console never printed the text of `--until`.
    #[error("the console did not print `{text}`: {why}")]
    #[diagnostic(
        code(chaosrun::boot::not_found),
        help("allow more time with `--for`, or wait for different text")
    )]
    NotFound {
        text: String,
        /// Why the run ended.
        why: String,
    },
    /// The guest stopped before the time of the requested snapshot.
    #[error("the run ended before the snapshot could be taken: {why}")]
    #[diagnostic(
        code(chaosrun::snapshot::over),
        help("choose an earlier time; `--at` counts from power-on")
    )]
    Over {
        /// Why the run ended.
        why: String,
    },
    /// The execution engine returned an error.
    #[error("the engine failed to run the machine")]
    #[diagnostic(
        code(chaosrun::boot::engine),
        help(
            "this is a bug in chaosrun or a limitation of this host; try `--engine exact`, \
             or `--allow-nondeterminism` for a guest that runs too long without a VM exit"
        )
    )]
    Engine { source: EngineError },
    /// The determinism log cannot be written.
    #[error("cannot write the determinism log `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::dlog::unwritable),
        help("check the path and the free space")
    )]
    Log { path: PathBuf, source: DlogError },
}

/// Copies the guest's console to stdout and remembers the latest state hash.
struct TerminalListener {
    chain: Option<u128>,
    console: ConsoleWriter,
}

impl MachineListener for TerminalListener {
    fn console(&mut self, bytes: &[u8]) {
        self.console.write(bytes);
    }

    fn hash(&mut self, hash: StateHash) -> bool {
        self.chain = Some(hash.chain);
        true
    }
}

impl BootArgs {
    /// The arguments for `boot --for AT --keep FILE`, as `snapshot take` uses them. `at_ns` is
    /// virtual time since power-on.
    pub(super) fn for_snapshot(
        guest: MachineArgs,
        at_ns: u64,
        file: PathBuf,
        boot: BootMode,
    ) -> Self {
        Self {
            guest,
            limit: Some(at_ns),
            keep: Some(file),
            boot,
            has_to_last: true,
            ..super::default_args()
        }
    }

    pub(super) fn run(self) -> Result<Exit, Failure> {
        let limits = MachineLimits {
            until: self.until,
            end: self.limit,
            hash_every: Some(self.hash_every),
        };
        // A determinism log has to cover every instruction, so it cannot start from a cached
        // snapshot.
        let cached = self.boot == BootMode::Once && self.dlog.is_none();
        let mut start = BootSession::new(self.guest, &limits, cached)?;
        if let Some(path) = &self.dlog {
            start_log(&mut start.machine, path, &start.hardware.title()).or_exit(Exit::Usage)?;
        }
        let mut terminal = TerminalListener {
            chain: None,
            console: ConsoleWriter::new(),
        };
        let before = start.machine.retired();
        let (result, wall) = run_timed(&mut start, &limits, &mut terminal);
        terminal.console.flush();
        let saved = match &result {
            Ok(summary) if self.has_to_last && !matches!(summary.end, MachineEnd::TimeUp) => {
                let why = describe_end(&summary.end);
                Err(Failure::new(Exit::Usage, BootError::Over { why }))
            }
            Ok(_) => {
                let executed = start.machine.retired() - before;
                start.save(self.keep.as_deref(), executed)
            }
            Err(_) => Ok(()),
        };
        let BootSession {
            machine,
            course: log_state,
            ..
        } = &mut start;
        let result = result.and_then(|summary| {
            session::hash_last(machine, log_state, &limits, &mut terminal)?;
            Ok(summary)
        });
        let log = machine.finish_log();
        let summary = result.map_err(|source| {
            Failure::new(exit_of_engine(&source), BootError::Engine { source })
        })?;
        for caveat in machine.caveats() {
            say(&format!("chaosrun: not deterministic by design: {caveat}"));
        }
        let line = summary_line(machine, &summary, before, terminal.chain, wall);
        say(&line);
        saved?;
        if let (Err(source), Some(path)) = (log, self.dlog) {
            return Err(Failure::new(
                Exit::HostCannot,
                BootError::Log { path, source },
            ));
        }
        exit_for(summary, limits.until)
    }
}

/// Runs the machine and measures the wall time.
fn run_timed(
    start: &mut BootSession,
    limits: &MachineLimits,
    terminal: &mut TerminalListener,
) -> (Result<MachineSummary, EngineError>, Duration) {
    let started = now();
    let (machine, log_state) = (&mut start.machine, &mut start.course);
    let result = session::resume(machine, log_state, limits, interrupt::watch(), terminal);
    (result, started.elapsed())
}

/// Starts a determinism log in a new file.
pub(super) fn start_log(machine: &mut Machine, path: &Path, title: &str) -> Result<(), BootError> {
    let failed = |source| BootError::Log {
        path: path.to_owned(),
        source,
    };
    let file = File::create(path).map_err(|error| failed(error.into()))?;
    machine
        .start_log(Box::new(BufWriter::new(file)), title)
        .map_err(failed)
}

/// Maps the end of the run to an exit code or an error.
fn exit_for(summary: MachineSummary, until: Option<String>) -> Result<Exit, Failure> {
    let fail = |error| Err(Failure::new(Exit::PropertyFailed, error));
    match (summary.end, until) {
        (MachineEnd::Stopped(stop @ MachineStop::Unimplemented(_)), _) => Err(Failure::new(
            Exit::Internal,
            BootError::Unimplemented { stop },
        )),
        (MachineEnd::Found, _) => Ok(Exit::Passed),
        (MachineEnd::Interrupted, _) => Ok(Exit::Inconclusive),
        _ if summary.panicked => fail(BootError::Panicked),
        (
            MachineEnd::Stopped(
                stop @ (MachineStop::TripleFault { .. } | MachineStop::HaltedForever { .. }),
            ),
            _,
        ) => fail(BootError::Died { stop }),
        (end, Some(text)) => fail(BootError::NotFound {
            text,
            why: describe_end(&end),
        }),
        (_, None) => Ok(Exit::Passed),
    }
}

/// Describes why a run ended.
pub(super) fn describe_end(end: &MachineEnd) -> String {
    match end {
        MachineEnd::Found => "the text was found".to_owned(),
        MachineEnd::TimeUp => "time limit reached".to_owned(),
        MachineEnd::Interrupted => "interrupted".to_owned(),
        MachineEnd::Stopped(MachineStop::PowerOff) => "powered off".to_owned(),
        MachineEnd::Stopped(MachineStop::Reset) => "reset".to_owned(),
        MachineEnd::Stopped(MachineStop::TripleFault { .. }) => "triple fault".to_owned(),
        MachineEnd::Stopped(MachineStop::HaltedForever { .. }) => "halted forever".to_owned(),
        MachineEnd::Stopped(MachineStop::Unimplemented(_)) => {
            "unimplemented instruction".to_owned()
        }
        MachineEnd::Stopped(MachineStop::Reached) => "stopped".to_owned(),
    }
}

/// The summary line: outcome, virtual time, instructions, wall time and speed. The first `before`
/// instructions were restored from a snapshot and do not count towards the speed.
fn summary_line(
    machine: &Machine,
    summary: &MachineSummary,
    before: u64,
    chain: Option<u128>,
    wall: Duration,
) -> String {
    let now = machine.now().as_nanos();
    let retired = machine.retired();
    let mut line = format!(
        "chaosrun: {}; virtual time {} s, {retired} instructions",
        describe_end(&summary.end),
        seconds_nanos(now),
    );
    if before > 0 {
        line += &format!(", {before} of them restored from a snapshot");
    }
    line += &format!(", wall time {:.3} s", wall.as_secs_f64());
    if retired > before {
        let executed = (retired - before) as f64;
        line += &format!(
            ", {:.1} MIPS",
            executed / wall.as_secs_f64().max(1e-9) / 1e6
        );
    }
    if let Some(chain) = chain {
        line += &format!(", state hash {chain:032x}");
    }
    if machine.console_lost() > 0 {
        line += &format!(", {} bytes of console output lost", machine.console_lost());
    }
    line
}
