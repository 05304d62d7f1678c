//! `chaosrun boot KERNEL [INITRD]`: boots a single VM without a scenario and prints its console.

use std::path::{Path, PathBuf};

use chaosrun_outcome::outcome::time::seconds_nanos;
use chaosrun_vmm::machine::{MachineStop, StateHash};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use miette::Diagnostic;
use thiserror::Error;

use super::common::{ExecutionArgs, SandboxArgs};
use super::guest::MachineArgs;
use super::progress::say;
use super::stdio::ConsoleWriter;
use super::{Exit, Failure, campaign, units};
use crate::boot::{
    BootOutputs, BootResult, MachineEnd, MachineLimits, MachineListener, MachineSummary, boot,
};
use crate::campaign::{BootMode, CampaignOptions};
use crate::export::ExportKind;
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
    save: Option<PathBuf>,
    /// Whether to resume from a cached snapshot of an identical boot. Does not affect results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    boot: BootMode,
    #[command(flatten)]
    sandbox: SandboxArgs,
    /// Set by `snapshot take`: fail instead of saving if the guest stops before the time limit.
    #[arg(skip)]
    must_reach_limit: bool,
}

/// The ids of the options that configure a new machine. A snapshot already fixes their values.
const NEW_MACHINE_OPTIONS: [&str; 9] = [
    "initrd",
    "memory",
    "vcpus",
    "cmdline",
    "seed",
    "interleave",
    "engine",
    "avx2",
    "model",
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

/// The guest did not end as expected.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum GuestEndError {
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
    #[error("the console did not print `{text}`: {end}")]
    #[diagnostic(
        code(chaosrun::boot::not_found),
        help("allow more time with `--for`, or wait for different text")
    )]
    NotFound { text: String, end: MachineEnd },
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
    /// The arguments for `boot --for AT --save FILE`, as `snapshot take` uses them. `at_ns` is
    /// virtual time since power-on.
    pub(super) fn for_snapshot(
        guest: MachineArgs,
        at_ns: u64,
        file: PathBuf,
        execution: &ExecutionArgs,
    ) -> Self {
        Self {
            guest,
            limit: Some(at_ns),
            save: Some(file),
            boot: execution.boot,
            sandbox: execution.sandbox,
            must_reach_limit: true,
            ..super::default_args()
        }
    }

    pub(super) fn run(self) -> Result<Exit, Failure> {
        let limits = MachineLimits {
            until: self.until,
            end: self.limit,
            hash_every: Some(self.hash_every),
        };
        let outputs = BootOutputs {
            dlog: self.dlog,
            snapshot: self.save,
            snapshot_needs_time_limit: self.must_reach_limit,
        };
        let options = CampaignOptions {
            boot: self.boot,
            engine: self.guest.engine_options(),
            exports: ExportKind::Recording.file(outputs.snapshot.as_ref()),
            ..CampaignOptions::default()
        };
        let campaign = campaign::create(options, self.sandbox);
        let mut terminal = TerminalListener {
            chain: None,
            console: ConsoleWriter::new(),
        };
        let result = boot(
            &campaign,
            self.guest.into_options(),
            &limits,
            &outputs,
            &mut terminal,
        );
        terminal.console.flush();
        let result = result?;
        for caveat in &result.caveats {
            say(&format!("chaosrun: not deterministic by design: {caveat}"));
        }
        say(&summary_line(&result, terminal.chain));
        match result.unwritten {
            Some(error) => Err(error.into()),
            None => exit_for(result.summary, limits.until),
        }
    }
}

/// Maps the end of the run to an exit code or an error.
fn exit_for(summary: MachineSummary, until: Option<String>) -> Result<Exit, Failure> {
    let fail = |error| Err(Failure::new(Exit::PropertyFailed, error));
    match (summary.end, until) {
        (MachineEnd::Stopped(stop @ MachineStop::Unimplemented(_)), _) => Err(Failure::new(
            Exit::Internal,
            GuestEndError::Unimplemented { stop },
        )),
        (MachineEnd::Found, _) => Ok(Exit::Passed),
        (MachineEnd::Interrupted, _) => Ok(Exit::Inconclusive),
        _ if summary.panicked => fail(GuestEndError::Panicked),
        (
            MachineEnd::Stopped(
                stop @ (MachineStop::TripleFault { .. } | MachineStop::HaltedForever { .. }),
            ),
            _,
        ) => fail(GuestEndError::Died { stop }),
        (end, Some(text)) => fail(GuestEndError::NotFound { text, end }),
        (_, None) => Ok(Exit::Passed),
    }
}

/// The summary line: outcome, virtual time, instructions, wall time and speed. Instructions that were
/// restored from a snapshot do not count towards the speed.
fn summary_line(result: &BootResult, chain: Option<u128>) -> String {
    let (retired, restored) = (result.instructions, result.restored_instructions);
    let seconds = result.wall_time.as_secs_f64();
    let mut line = format!(
        "chaosrun: {}; virtual time {} s, {retired} instructions",
        result.summary.end,
        seconds_nanos(result.virtual_time_ns),
    );
    if restored > 0 {
        line += &format!(", {restored} of them restored from a snapshot");
    }
    line += &format!(", wall time {seconds:.3} s");
    if retired > restored {
        let executed = (retired - restored) as f64;
        line += &format!(", {:.1} MIPS", executed / seconds.max(1e-9) / 1e6);
    }
    if let Some(chain) = chain {
        line += &format!(", state hash {chain:032x}");
    }
    if result.console_bytes_lost > 0 {
        line += &format!(
            ", {} bytes of console output lost",
            result.console_bytes_lost
        );
    }
    line
}
