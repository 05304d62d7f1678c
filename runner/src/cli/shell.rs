//! `chaosrun shell RECORDING NODE`: a shell in a guest at any virtual time of a recorded run.

use std::io::{BufRead, IsTerminal};

use rustyline::DefaultEditor;

use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, debug, print};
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
    /// The node. One without `sh` gets that of busybox.
    node: String,
    /// A virtual time since power-on such as `4.2s`, or `start`, `ready`, `failure` or `end`
    /// [default: the first failure, or else the end].
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Print each command's output and exit code as one line of JSON.
    #[arg(long)]
    json: bool,
}

impl ShellArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open_with_shell(true)?;
        let mut session = debug::session_at(&opened, self.at.as_deref())?;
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
        let mut exit = Exit::Passed;
        for line in lines.take_while(|line| line.trim() != "exit") {
            if !line.trim().is_empty() {
                match session.shell(&self.node, &line) {
                    Ok(output) => debug::print_output(&output, self.json),
                    Err(why) => {
                        say(&format!("chaosrun: {why}"));
                        exit = Exit::Usage;
                    }
                }
            }
        }
        Ok(exit)
    }
}
