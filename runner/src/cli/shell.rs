//! `chaosrun shell RECORDING NODE`: a shell in a guest at any virtual time of a recorded run.

use std::io::{BufRead, IsTerminal};

use rustyline::DefaultEditor;

use super::color::ColorChoice;
use super::outputs::style;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit, debug, print, terminal_width};
use crate::debug::session::DebugSession;

/// Open a shell on a node at any time of a recording.
///
/// The shell runs in a copy of the cluster, which keeps running while a command does. Changes last
/// until you exit and never affect the recording. Commands can also be piped to stdin. A run leaves
/// a recording if it does not pass, or with `--record`.
#[derive(Debug, clap::Args)]
pub(super) struct ShellArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The node. It must have `sh`, as nodes built from packages, a tree or an image do.
    node: String,
    /// A virtual time since power-on such as `4.2s`, or `start`, `ready`, `failure` or `end`
    /// [default: the first failure, or else the end].
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
}

impl ShellArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let variable = |name: &str| std::env::var(name).ok();
        let style = style(ColorChoice::Never, terminal_width(), variable);
        let mut session = debug::start_session(&opened, style)?;
        if let Some(time) = &self.at {
            debug::execute(&mut session, &format!("goto {time}")).or_exit(Exit::Usage)?;
        }
        if !std::io::stdin().is_terminal() {
            let lines = std::io::stdin().lock().lines().map_while(Result::ok);
            return self.run_lines(&mut session, lines);
        }
        let mut editor = DefaultEditor::new().ok();
        print(&session.position().text);
        say("Type `exit` to leave the shell.");
        let lines = std::iter::from_fn(|| {
            let editor = editor.as_mut()?;
            let line = editor.readline(&format!("{}# ", self.node)).ok()?;
            // The history is optional.
            let _ = editor.add_history_entry(&line);
            Some(line)
        });
        self.run_lines(&mut session, lines)
    }

    /// Runs each line in the guest's shell, until `exit`.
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
