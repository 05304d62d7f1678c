//! `chaosrun completions SHELL`: generates shell completions from the clap definition.

use clap_complete::Shell;

use super::{Exit, Failure, help, print};

/// Print a shell completion script.
///
/// For bash: `chaosrun completions bash > ~/.local/share/bash-completion/completions/chaosrun`
#[derive(Debug, clap::Args)]
pub(super) struct CompletionsArgs {
    /// The shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut help::command(), "chaosrun", &mut script);
        print(&String::from_utf8_lossy(&script));
        Ok(Exit::Passed)
    }
}
