//! What can be said at the prompt.

use clap::{Parser, Subcommand};

/// A line of the prompt.
#[derive(Debug, Parser)]
#[command(multicall = true, help_template = "{subcommands}")]
pub struct PromptLine {
    /// What it says.
    #[command(subcommand)]
    pub command: DebugCommand,
}

/// See the module.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Go to a moment: `4.2s` since power-on, `+10ms`, `-1s`, `start`, `ready`, `failure`, `end`.
    #[command(visible_alias = "g")]
    Goto {
        /// The moment.
        #[arg(allow_hyphen_values = true)]
        moment: String,
    },
    /// Go to the next event, or to the next one with this text in it.
    #[command(visible_alias = "n")]
    Next {
        /// A part of its line.
        text: Vec<String>,
    },
    /// Go to the last event before now, or to the last one with this text in it.
    #[command(visible_alias = "b")]
    Back {
        /// A part of its line.
        text: Vec<String>,
    },
    /// Say what the present moment is.
    Where,
    /// List the last events up to now.
    #[command(visible_alias = "e")]
    Events {
        /// How many.
        #[arg(short = 'n', long, default_value_t = 20)]
        count: usize,
        /// Also published values, and assertions that hold.
        #[arg(short, long)]
        all: bool,
        /// Only those with this text in them.
        text: Vec<String>,
    },
    /// List the nodes, with what each is doing.
    Nodes,
    /// List what programs have published last.
    Values {
        /// Only those of this node.
        node: Option<String>,
    },
    /// List the faults that go on.
    Faults,
    /// List the frames that were sent and have not arrived yet.
    Frames,
    /// Go to where the next frame arrives, or the last one did.
    Frame {
        /// The last one before now.
        #[arg(short, long)]
        back: bool,
    },
    /// Show what the disks of a node would lose if its power went now.
    Disks {
        /// The node.
        node: String,
    },
    /// Show the last lines of a node's console.
    #[command(visible_alias = "c")]
    Console {
        /// The node.
        node: String,
        /// How many.
        #[arg(short = 'n', long, default_value_t = 20)]
        count: usize,
    },
    /// List the threads of a node's programs, with what each waits for.
    #[command(visible_alias = "t")]
    Threads {
        /// The node.
        node: String,
    },
    /// Show the functions that a thread is in, with their places in the source.
    #[command(visible_alias = "bt")]
    Backtrace {
        /// The node.
        node: String,
        /// The thread, as `threads` lists it; by default the one that a processor is at.
        thread: Option<u32>,
    },
    /// Show the registers of a node's processors.
    #[command(visible_alias = "regs")]
    Registers {
        /// The node.
        node: String,
    },
    /// Show memory as the processor of a node sees it that runs, or else the first one.
    #[command(visible_alias = "mem")]
    Memory {
        /// The node.
        node: String,
        /// The linear address in hexadecimal digits, or a function or variable.
        address: String,
        /// How many bytes.
        #[arg(default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=65_536))]
        length: u64,
    },
    /// Show instructions, by default those that the node executes next.
    #[command(visible_alias = "dis")]
    Disassemble {
        /// The node.
        node: String,
        /// The linear address in hexadecimal digits, or a function.
        address: Option<String>,
        /// How many.
        #[arg(short = 'n', long, default_value_t = 10)]
        count: usize,
    },
    /// Have a node execute one more instruction, or one fewer, with all others beside it.
    #[command(visible_alias = "s")]
    Step {
        /// The node.
        node: String,
        /// How many.
        #[arg(short = 'n', long, default_value_t = 1)]
        count: usize,
        /// Backwards.
        #[arg(short, long)]
        back: bool,
    },
    /// Go to where a node executes the instruction at this address next.
    Until {
        /// The node.
        node: String,
        /// The linear address in hexadecimal digits, or a function or variable.
        address: String,
    },
    /// Go back to the last write to this address.
    Written {
        /// The node.
        node: String,
        /// The linear address in hexadecimal digits, or a function or variable.
        address: String,
        /// How many bytes.
        #[arg(default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=32))]
        size: u64,
    },
    /// Run a program on a node as it is now, and show what it says. The run itself stays as it is.
    Run {
        /// The node.
        node: String,
        /// The program, with its arguments.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Show the hash of the whole state, which is the same whatever the way to the moment was.
    State {
        /// Also those of its parts.
        #[arg(short, long)]
        parts: bool,
    },
    /// Leave.
    #[command(visible_aliases = ["q", "exit"])]
    Quit,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_prompt_is_consistent() {
        PromptLine::command().debug_assert();
    }

    #[test]
    fn negative_times_and_program_options_are_not_parsed_as_flags() {
        let line = PromptLine::try_parse_from(["goto", "-1s"]).unwrap();
        assert!(matches!(line.command, DebugCommand::Goto { moment: time } if time == "-1s"));
        let line = PromptLine::try_parse_from(["run", "n1", "ps", "-ef"]).unwrap();
        assert!(
            matches!(line.command, DebugCommand::Run { command, .. } if command == ["ps", "-ef"])
        );
    }
}
