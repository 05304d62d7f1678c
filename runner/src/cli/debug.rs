//! `chaosrun debug RECORDING`: the prompt, script mode and gdb server of the time-travel debugger.

use std::io::{BufRead, IsTerminal};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use chaosrun_artifact::node_image::GuestSymbols;
use chaosrun_outcome::outcome::text::shell_line;
use miette::Diagnostic;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;
use thiserror::Error;

use super::color::ColorChoice;
use super::outputs::style;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::stdio::{print_colored, print_json};
use super::{Exit, Failure, OrExit, interrupt, print, terminal_width};
use crate::campaign::OpenRecording;
use crate::debug::session::{DebugError, DebugOutput, DebugSession};
use crate::export::ExportKind;

/// Step through a recording forwards and backwards, or attach gdb.
///
/// Shows events, consoles, published values, threads, registers and memory at any virtual time, and
/// runs commands in a copy of a node. Nothing changes the recorded run. Type `help` at the prompt
/// for the commands.
#[derive(Debug, clap::Args)]
pub(super) struct DebugArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Run this debugger command instead of prompting, as in `-c 'goto 4.2s' -c nodes`. Commands
    /// can also be piped to stdin.
    #[arg(short, long = "command", value_name = "LINE")]
    commands: Vec<String>,
    /// Print each command's result as one line of JSON.
    #[arg(long)]
    json: bool,
    /// Serve one node to gdb at this address [default: 127.0.0.1:1234].
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, require_equals = true,
          default_missing_value = "127.0.0.1:1234", conflicts_with = "commands")]
    gdb: Option<SocketAddr>,
    /// The node to serve to gdb [default: the node of the first failure, or else the first node].
    #[arg(long, value_name = "NAME", requires = "gdb")]
    node: Option<String>,
    /// When to use color.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    color: ColorChoice,
}

/// A debugger command failed, or gdb cannot be served.
#[derive(Debug, Error, Diagnostic)]
pub(super) enum DebugCliError {
    #[error("cannot listen on {address}")]
    #[diagnostic(
        code(chaosrun::debug::address),
        help("`--gdb=127.0.0.1:0` picks a free port")
    )]
    Address {
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error("`{line}` failed")]
    #[diagnostic(code(chaosrun::debug::refused))]
    Refused { line: String, source: DebugError },
    #[error("invalid command `{line}`\n{why}")]
    #[diagnostic(code(chaosrun::debug::unknown), help("`-c help` lists the commands"))]
    Unknown { line: String, why: String },
    #[error("cannot write `{}`", path.display())]
    #[diagnostic(code(chaosrun::debug::unwritable))]
    Unwritable {
        path: PathBuf,
        source: std::io::Error,
    },
}

impl DebugArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        // The sandbox, which opening the recording enters, allows no new sockets.
        let listener = self.gdb.map(listen).transpose().or_exit(Exit::HostCannot)?;
        let reads_commands = self.gdb.is_none() && self.commands.is_empty();
        let may_run = reads_commands
            || self
                .commands
                .iter()
                .any(|line| line.trim_start().starts_with("run"));
        let opened = self.recorded.open_with_shell(may_run)?;
        let variable = |name: &str| std::env::var(name).ok();
        let style = style(self.color, terminal_width(), variable);
        let mut session = opened.debug(style)?;
        // At the prompt, Ctrl-C only cuts the replay short, and the session covers the part that has run.
        let is_interactive = reads_commands && std::io::stdin().is_terminal();
        if !is_interactive {
            interrupt::exit_on_signal();
        }
        if interrupt::take() && !is_interactive {
            return Ok(Exit::Inconclusive);
        }
        if let Some(listener) = listener {
            let node = self.node.unwrap_or_else(|| session.failing_node());
            print_output(&session.position(), false);
            if node == session.failing_node() && session.execute_line("goto call").is_ok() {
                say("chaosrun: moved back to the instruction that caused this failure");
            }
            let symbols = match session.failing_guest(&node) {
                Some(guest) => opened.symbols_of(&guest),
                None => opened.symbols(&node),
            };
            return serve_gdb(&mut session, listener, &node, symbols).or_exit(Exit::HostCannot);
        }
        if !self.commands.is_empty() {
            return Ok(run_script(
                &mut session,
                self.commands.into_iter(),
                self.json,
            ));
        }
        if !std::io::stdin().is_terminal() {
            let lines = std::io::stdin().lock().lines().map_while(Result::ok);
            return Ok(run_script(&mut session, lines, self.json));
        }
        print_output(&session.position(), self.json);
        say("Type `help` for a list of commands, or `quit` to exit.");
        run_prompt(&mut session, self.json);
        Ok(Exit::Passed)
    }
}

/// Replays a recording, and returns a session at `time` or else at its first failure.
pub(super) fn session_at<'a>(
    opened: &'a OpenRecording,
    time: Option<&str>,
) -> Result<DebugSession<'a>, Failure> {
    let mut session = opened.debug(style(ColorChoice::Never, terminal_width(), |name: &str| {
        std::env::var(name).ok()
    }))?;
    opened.campaign.require_finished(session.outcome())?;
    if let Some(time) = time {
        execute(&mut session, &format!("goto {time}")).or_exit(Exit::Usage)?;
    }
    Ok(session)
}

/// Writes a file that the command has declared as a report.
pub(super) fn export(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    ExportKind::Report
        .write(path, bytes)
        .map_err(|source| DebugCliError::Unwritable {
            path: path.to_owned(),
            source,
        })
        .or_exit(Exit::HostCannot)
}

/// Returns the listener and its actual address.
fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), DebugCliError> {
    let failed = |source| DebugCliError::Address { address, source };
    let listener = TcpListener::bind(address).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Accepts one connection from gdb and serves it until gdb disconnects.
fn serve_gdb(
    session: &mut DebugSession<'_>,
    (listener, address): (TcpListener, SocketAddr),
    node: &str,
    symbols: Option<&GuestSymbols>,
) -> Result<Exit, DebugCliError> {
    let refused = |source| command_failed("gdb", source);
    let program = symbols.map(|symbols| &*symbols.program);
    let base = program.map(|program| session.load_address(node, program));
    let base = base.transpose().map_err(refused)?.flatten();
    let listen_failed = |source| DebugCliError::Address { address, source };
    let command = gdb_command_line(&format!("target remote {address}"), symbols);
    say(&format!(
        "chaosrun: waiting for gdb on {address} (node {node}, reverse execution \
         enabled):\n  {command}"
    ));
    let (connection, _) = listener.accept().map_err(listen_failed)?;
    let gdb = session.serve_gdb(node, symbols.is_some(), base, connection);
    gdb.map_err(refused)?;
    Ok(Exit::Passed)
}

/// The shell command that starts gdb with the program's symbols and connects it to `target`.
fn gdb_command_line(target: &str, symbols: Option<&GuestSymbols>) -> String {
    // Have gdb read code from the file: the guest has only paged in the parts that it has used.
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
    // A reply can require a replay, which takes longer than gdb's default of two seconds.
    words.extend(["-ex", "set remotetimeout 600", "-ex", target].map(str::to_owned));
    shell_line(&words)
}

/// Prints a command's result as text or JSON.
pub(super) fn print_output(output: &DebugOutput, json: bool) {
    match json {
        true => print_json(&output.data),
        false => print_colored(&output.text),
    }
}

/// Runs commands in order. One that fails is reported, and makes the exit status a usage error.
fn run_script(
    session: &mut DebugSession<'_>,
    lines: impl Iterator<Item = String>,
    json: bool,
) -> Exit {
    let mut exit = Exit::Passed;
    for line in lines {
        match execute(session, &line) {
            Ok(Some(output)) => print_output(&output, json),
            Ok(None) => break,
            Err(error) => {
                super::stdio::print_error(&miette::Report::new(error));
                exit = Exit::Usage;
            }
        }
    }
    exit
}

/// Reads and runs commands until `quit` or end of input.
fn run_prompt(session: &mut DebugSession<'_>, json: bool) {
    let mut editor = match DefaultEditor::new() {
        Ok(editor) => editor,
        Err(error) => {
            say(&format!(
                "chaosrun: cannot read from this terminal: {error}"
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
        // The history is optional.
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

/// Wraps the error of a command together with its text.
pub(super) fn command_failed(line: &str, source: DebugError) -> DebugCliError {
    let line = line.to_owned();
    DebugCliError::Refused { line, source }
}

/// Runs one command. Returns `None` for `quit`.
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
