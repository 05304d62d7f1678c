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
use super::recorded::{Opened, Recorded};
use super::reproduce::{followed, name};
use super::stdio::print_colored;
use super::{Exit, Failure, OrExit, engines, interrupt, print, terminal_width};
use crate::artifact::node_image::Symbols;
use crate::debug::session::{Answer, Programs, Refusal, Session};
use crate::outcome::text::shell_line;
use crate::report::terminal::Style;
use crate::run::cluster::{self, ClusterError, Means};
use crate::run::{Progress, RunError, Setup, Watch};

/// Look into any moment of a recording: events, consoles, values, registers, memory; and run programs there.
///
/// The run itself stays as it is, whatever is done. `help` at the prompt lists what there is.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    recorded: Recorded,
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
pub(super) enum DebugError {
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
    Refused { line: String, source: Refusal },
    #[error("`{line}` is not understood\n{why}")]
    #[diagnostic(
        code(chaosrun::debug::unknown),
        help("`-c help` lists what can be said")
    )]
    Unknown { line: String, why: String },
}

/// Ends the first run when the user says so.
struct Interrupted;

impl Watch for Interrupted {
    fn look(&mut self, _: Progress) -> Option<String> {
        let interrupted = interrupt::watch().load(Ordering::Relaxed);
        interrupted.then(|| "it was interrupted".to_owned())
    }
}

impl Args {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let variable = |name: &str| std::env::var(name).ok();
        let style = style(self.color, terminal_width(), variable);
        let programs = |guest: &str| opened.program(guest);
        let mut session = begin(&opened, style, &programs)?;
        if let Some(address) = self.gdb {
            let node = self.node.unwrap_or_else(|| session.trouble());
            let symbols = opened.symbols(&node);
            return serve(&mut session, address, &node, symbols).or_exit(Exit::HostCannot);
        }
        if !self.commands.is_empty() {
            return script(&mut session, self.commands.into_iter(), self.json);
        }
        if !std::io::stdin().is_terminal() {
            let lines = std::io::stdin().lock().lines().map_while(Result::ok);
            return script(&mut session, lines, self.json);
        }
        show(&session.here(), self.json);
        say("`help` lists what can be said, `quit` leaves");
        prompt(&mut session, self.json);
        Ok(Exit::Passed)
    }
}

/// Runs a recording once, to look into it from then on.
pub(super) fn begin<'a>(
    opened: &'a Opened,
    style: Style,
    programs: Programs<'a>,
) -> Result<Session<'a>, Failure> {
    let recording = &opened.recording;
    let means = Means {
        engine_options: engines::StoppingArgs::default().options(),
        boots: opened.boots.clone(),
        ..Means::default()
    };
    say(&format!("chaosrun: running {} once", name(recording)));
    let world = cluster::world(
        &recording.plan,
        &opened.inputs.images,
        &recording.tape,
        means,
    );
    let mut world = world
        .map_err(|source| DebugError::Cluster { source })
        .or_exit(Exit::HostCannot)?;
    world.set_jobs(opened.jobs());
    let setup = Setup {
        plan: &recording.plan,
        tape: &recording.tape,
        world,
    };
    let session = Session::new(setup, style, programs, &mut Interrupted)
        .map_err(|source| DebugError::Run { source })
        .or_exit(Exit::HostCannot)?;
    if !interrupt::take() {
        followed(recording, session.outcome())?;
    }
    Ok(session)
}

/// Waits for gdb, and speaks with it until it goes.
fn serve(
    session: &mut Session<'_>,
    address: SocketAddr,
    node: &str,
    symbols: Option<&Symbols>,
) -> Result<Exit, DebugError> {
    let refused = |source| refused("gdb", source);
    let program = symbols.map(|symbols| &*symbols.program);
    let base = program.map(|program| session.base(node, program));
    let base = base.transpose().map_err(refused)?.flatten();
    let unheard = |source| DebugError::Address { address, source };
    let listener = TcpListener::bind(address).map_err(unheard)?;
    let own = listener.local_addr().map_err(unheard)?;
    show(&session.here(), false);
    let command = gdb(&format!("target remote {own}"), symbols);
    say(&format!(
        "chaosrun: waiting for gdb, which sees {node}, forwards and backwards:\n  {command}"
    ));
    let (connection, _) = listener.accept().map_err(unheard)?;
    let gdb = session.gdb(node, symbols.is_some(), base, connection);
    gdb.map_err(refused)?;
    Ok(Exit::Passed)
}

/// The command that starts gdb.
fn gdb(target: &str, symbols: Option<&Symbols>) -> String {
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
fn show(answer: &Answer, json: bool) {
    match json {
        true => print(&format!("{}\n", answer.data)),
        false => print_colored(&answer.text),
    }
}

/// Does what lines say, up to the first that can't be done.
fn script(
    session: &mut Session<'_>,
    lines: impl Iterator<Item = String>,
    json: bool,
) -> Result<Exit, Failure> {
    for line in lines {
        match obey(session, &line).or_exit(Exit::Usage)? {
            Some(answer) => show(&answer, json),
            None => break,
        }
    }
    Ok(Exit::Passed)
}

/// Asks what to do until the user leaves.
fn prompt(session: &mut Session<'_>, json: bool) {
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
        match obey(session, &line) {
            Ok(Some(answer)) => show(&answer, json),
            Ok(None) => return,
            Err(DebugError::Unknown { why, .. }) => print(&why),
            Err(DebugError::Refused { source, .. }) => print(&format!("{source}\n")),
            Err(error) => print(&format!("{error}\n")),
        }
    }
}

/// What a line says can't be done.
pub(super) fn refused(line: &str, source: Refusal) -> DebugError {
    let line = line.to_owned();
    DebugError::Refused { line, source }
}

/// Does what a line says. None ends the session.
pub(super) fn obey(session: &mut Session<'_>, line: &str) -> Result<Option<Answer>, DebugError> {
    let line = line.to_owned();
    session.say(&line).map_err(|refusal| match refusal {
        Refusal::Unknown(why) => DebugError::Unknown { line, why },
        source => DebugError::Refused { line, source },
    })
}
