//! `chaosrun debug RECORDING`: any moment of a recorded run, at a prompt.

use std::io::{BufRead, IsTerminal};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::Ordering;

use miette::Diagnostic;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;
use thiserror::Error;

use super::color::ColorChoice;
use super::outputs::style;
use super::progress::say;
use super::recorded::{OpenRecording, RecordingArgs};
use super::reproduce::{check_prefix, run_label};
use super::stdio::print_colored;
use super::{Exit, Failure, OrExit, engines, interrupt, print, terminal_width};
use crate::artifact::node_image::GuestSymbols;
use crate::debug::session::{DebugError, DebugOutput, DebugSession, ProgramLookup};
use crate::outcome::text::shell_line;
use crate::report::terminal::TerminalStyle;
use crate::run::cluster::{self, ClusterError, HostResources};
use crate::run::{RunError, RunObserver, RunProgress, RunSetup};

/// Look into any moment of a recording: events, consoles, values, registers, memory; and run programs there.
///
/// The run itself stays as it is, whatever is done. `help` at the prompt lists what there is.
#[derive(Debug, clap::Args)]
pub(super) struct DebugArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Do this instead of asking, as in `-c 'goto 4.2s' -c nodes`. Lines on stdin are as good.
    #[arg(short, long = "command", value_name = "LINE")]
    commands: Vec<String>,
    /// Print a line of JSON for each command.
    #[arg(long)]
    json: bool,
    /// Wait for gdb at this address, by default 127.0.0.1:1234, and speak with it about one node.
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, require_equals = true,
          default_missing_value = "127.0.0.1:1234", conflicts_with = "commands")]
    gdb: Option<SocketAddr>,
    /// The node for gdb; by default the one on which a property was violated first, or the first one.
    #[arg(long, value_name = "NAME", requires = "gdb")]
    node: Option<String>,
    /// When to use colours.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    color: ColorChoice,
}

/// The session can't begin, or a script can't go on.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum DebugCliError {
    #[error("the recording could not be run")]
    #[diagnostic(code(chaosrun::debug::failed))]
    Run { source: RunError },
    #[error("the cluster could not be made")]
    #[diagnostic(code(chaosrun::debug::cluster))]
    Cluster { source: ClusterError },
    #[error("{address} can't be listened at")]
    #[diagnostic(
        code(chaosrun::debug::address),
        help("`--gdb=127.0.0.1:0` takes any port that is free")
    )]
    Address {
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error("`{line}` can't be done")]
    #[diagnostic(code(chaosrun::debug::refused))]
    Refused { line: String, source: DebugError },
    #[error("`{line}` is not understood\n{why}")]
    #[diagnostic(
        code(chaosrun::debug::unknown),
        help("`-c help` lists what can be said")
    )]
    Unknown { line: String, why: String },
}

/// Ends the first run when the user says so.
struct InterruptWatch;

impl RunObserver for InterruptWatch {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        let interrupted = interrupt::watch().load(Ordering::Relaxed);
        interrupted.then(|| "it was interrupted".to_owned())
    }
}

impl DebugArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let variable = |name: &str| std::env::var(name).ok();
        let style = style(self.color, terminal_width(), variable);
        let programs = |guest: &str| opened.program(guest);
        let mut session = start_session(&opened, style, &programs)?;
        if let Some(address) = self.gdb {
            let node = self.node.unwrap_or_else(|| session.failing_node());
            let symbols = opened.symbols(&node);
            return serve_gdb(&mut session, address, &node, symbols).or_exit(Exit::HostCannot);
        }
        if !self.commands.is_empty() {
            return run_script(&mut session, self.commands.into_iter(), self.json);
        }
        if !std::io::stdin().is_terminal() {
            let lines = std::io::stdin().lock().lines().map_while(Result::ok);
            return run_script(&mut session, lines, self.json);
        }
        print_output(&session.position(), self.json);
        say("`help` lists what can be said, `quit` leaves");
        run_prompt(&mut session, self.json);
        Ok(Exit::Passed)
    }
}

/// Runs a recording once, to look into it from then on.
pub(super) fn start_session<'a>(
    opened: &'a OpenRecording,
    style: TerminalStyle,
    programs: ProgramLookup<'a>,
) -> Result<DebugSession<'a>, Failure> {
    let recording = &opened.recording;
    let resources = HostResources {
        engine_options: engines::EngineArgs::default().options(),
        boots: opened.boots.clone(),
        ..HostResources::default()
    };
    say(&format!("chaosrun: running {} once", run_label(recording)));
    let world = cluster::world(
        &recording.plan,
        &opened.inputs.images,
        &recording.tape,
        resources,
    );
    let mut world = world
        .map_err(|source| DebugCliError::Cluster { source })
        .or_exit(Exit::HostCannot)?;
    world.set_jobs(opened.jobs());
    let setup = RunSetup {
        plan: &recording.plan,
        tape: &recording.tape,
        world,
    };
    let session = DebugSession::new(setup, style, programs, &mut InterruptWatch)
        .map_err(|source| DebugCliError::Run { source })
        .or_exit(Exit::HostCannot)?;
    if !interrupt::take() {
        check_prefix(recording, session.outcome())?;
    }
    Ok(session)
}

/// Waits for gdb, and speaks with it until it goes.
fn serve_gdb(
    session: &mut DebugSession<'_>,
    address: SocketAddr,
    node: &str,
    symbols: Option<&GuestSymbols>,
) -> Result<Exit, DebugCliError> {
    let refused = |source| command_failed("gdb", source);
    let program = symbols.map(|symbols| &*symbols.program);
    let base = program.map(|program| session.load_address(node, program));
    let base = base.transpose().map_err(refused)?.flatten();
    let listen_failed = |source| DebugCliError::Address { address, source };
    let listener = TcpListener::bind(address).map_err(listen_failed)?;
    let local_address = listener.local_addr().map_err(listen_failed)?;
    print_output(&session.position(), false);
    let command = gdb_command_line(&format!("target remote {local_address}"), symbols);
    say(&format!(
        "chaosrun: waiting for gdb, which sees {node}, forwards and backwards:\n  {command}"
    ));
    let (connection, _) = listener.accept().map_err(listen_failed)?;
    let gdb = session.serve_gdb(node, symbols.is_some(), base, connection);
    gdb.map_err(refused)?;
    Ok(Exit::Passed)
}

/// The command that starts gdb.
fn gdb_command_line(target: &str, symbols: Option<&GuestSymbols>) -> String {
    // Only what was used is in the guest's memory, and code does not change.
    let mut words = ["gdb", "-ex", "set trust-readonly-sections on"]
        .map(str::to_owned)
        .to_vec();
    if let Some(symbols) = symbols {
        words.push(symbols.path.display().to_string());
        if let Some(sources) = &symbols.sources {
            let here = format!("set substitute-path /src {}", sources.display());
            words.extend(["-ex".to_owned(), here]);
        }
    }
    words.extend(["-ex".to_owned(), target.to_owned()]);
    shell_line(&words)
}

/// Prints what a command led to.
fn print_output(output: &DebugOutput, json: bool) {
    match json {
        true => print(&format!("{}\n", output.data)),
        false => print_colored(&output.text),
    }
}

/// Does what lines say, up to the first that can't be done.
fn run_script(
    session: &mut DebugSession<'_>,
    lines: impl Iterator<Item = String>,
    json: bool,
) -> Result<Exit, Failure> {
    for line in lines {
        match execute(session, &line).or_exit(Exit::Usage)? {
            Some(output) => print_output(&output, json),
            None => break,
        }
    }
    Ok(Exit::Passed)
}

/// Asks what to do until the user leaves.
fn run_prompt(session: &mut DebugSession<'_>, json: bool) {
    let mut editor = match DefaultEditor::new() {
        Ok(editor) => editor,
        Err(error) => {
            say(&format!(
                "chaosrun: this terminal can't be read from: {error}"
            ));
            return;
        }
    };
    loop {
        let line = match editor.readline("debug> ") {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(_) => return,
        };
        // Without room for it there is no history.
        let _ = editor.add_history_entry(&line);
        match execute(session, &line) {
            Ok(Some(output)) => print_output(&output, json),
            Ok(None) => return,
            Err(DebugCliError::Unknown { why, .. }) => print(&why),
            Err(DebugCliError::Refused { source, .. }) => print(&format!("{source}\n")),
            Err(error) => print(&format!("{error}\n")),
        }
    }
}

/// What a line says can't be done.
pub(super) fn command_failed(line: &str, source: DebugError) -> DebugCliError {
    let line = line.to_owned();
    DebugCliError::Refused { line, source }
}

/// Does what a line says. None ends the session.
pub(super) fn execute(
    session: &mut DebugSession<'_>,
    line: &str,
) -> Result<Option<DebugOutput>, DebugCliError> {
    let line = line.to_owned();
    session.execute_line(&line).map_err(|error| match error {
        DebugError::Unknown(why) => DebugCliError::Unknown { line, why },
        source => DebugCliError::Refused { line, source },
    })
}
