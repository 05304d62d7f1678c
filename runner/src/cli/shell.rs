//! `chaosrun shell RUN NODE`: a shell on a node at any moment of a run.

use std::io::{BufRead, IsTerminal};

use rustyline::DefaultEditor;

use super::color::ColorChoice;
use super::outputs::style;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit, debug, print, terminal_width};
use crate::debug::session::DebugSession;

/// Open a shell on a node at a moment of a run, with the cluster going on beside it.
///
/// What is done there stays until the shell is left, and the run itself stays as it is. Lines on stdin are as
/// good as a terminal. Runs that don't pass leave a recording, and others with `--record`.
#[derive(Debug, clap::Args)]
pub(super) struct ShellArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The node. It needs a shell, as nodes with packages, a tree or an image have.
    node: String,
    /// The moment: `4.2s` since power-on, `start`, `ready`, `failure` or `end`; by default the first
    /// failure, or the end.
    #[arg(long, value_name = "MOMENT")]
    at: Option<String>,
}

impl ShellArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let variable = |name: &str| std::env::var(name).ok();
        let style = style(ColorChoice::Never, terminal_width(), variable);
        let mut session = debug::start_session(&opened, style, &|_| None)?;
        if let Some(time) = &self.at {
            debug::execute(&mut session, &format!("goto {time}")).or_exit(Exit::Usage)?;
        }
        if !std::io::stdin().is_terminal() {
            let lines = std::io::stdin().lock().lines().map_while(Result::ok);
            return self.run_lines(&mut session, lines);
        }
        let mut editor = DefaultEditor::new().ok();
        print(&session.position().text);
        say("`exit` leaves");
        let lines = std::iter::from_fn(|| {
            let editor = editor.as_mut()?;
            let line = editor.readline(&format!("{}# ", self.node)).ok()?;
            // Without room for it there is no history.
            let _ = editor.add_history_entry(&line);
            Some(line)
        });
        self.run_lines(&mut session, lines)
    }

    /// Has the shell do what all lines say, up to the one that leaves it.
    fn run_lines(
        &self,
        session: &mut DebugSession<'_>,
        lines: impl Iterator<Item = String>,
    ) -> Result<Exit, Failure> {
        for line in lines.take_while(|line| line.trim() != "exit") {
            if !line.trim().is_empty() {
                let output = session
                    .shell(&self.node, &line)
                    .map_err(|source| debug::command_failed(&line, source));
                print(&output.or_exit(Exit::Usage)?.text);
            }
        }
        Ok(Exit::Passed)
    }
}
