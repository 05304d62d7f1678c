//! The grammar and help texts of the debugger's commands, parsed with clap.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use syscalls::Sysno;

/// One line typed at the debugger's prompt.
#[derive(Debug, Parser)]
#[command(multicall = true, help_template = "{subcommands}")]
pub struct PromptLine {
    #[command(subcommand)]
    pub command: DebugCommand,
}

/// A debugger command.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Seek to a time: `4.2s` since power-on, `+10ms`, `-1s`, `start`, `ready`, `failure`, `call` or `end`.
    #[command(visible_alias = "g")]
    Goto {
        /// The target time.
        #[arg(allow_hyphen_values = true)]
        time: String,
    },
    /// Seek to the next event, or to the next one that contains the text.
    #[command(visible_alias = "n")]
    Next {
        /// Text to search for (case-insensitive).
        text: Vec<String>,
    },
    /// Seek to the previous event, or to the previous one that contains the text.
    #[command(visible_alias = "b")]
    Back {
        /// Text to search for (case-insensitive).
        text: Vec<String>,
    },
    /// Show the current time.
    Where,
    /// List the most recent events.
    #[command(visible_alias = "e")]
    Events {
        /// The number of events.
        #[arg(short = 'n', long, default_value_t = 20)]
        count: usize,
        /// Include published values and passing assertions.
        #[arg(short, long)]
        all: bool,
        /// List only events that contain this text (case-insensitive).
        text: Vec<String>,
    },
    /// List the nodes and their status.
    Nodes,
    /// List the latest values that programs have published.
    Values {
        /// List only this node's values.
        node: Option<String>,
    },
    /// List the active faults.
    Faults,
    /// List the network frames in flight.
    Frames,
    /// Seek to the next arrival of a network frame.
    Frame {
        /// Seek to the previous arrival instead.
        #[arg(short, long)]
        back: bool,
    },
    /// Show what a node's disks would lose in a power failure now.
    Disks {
        /// The node's name.
        node: String,
    },
    /// Show the last lines of a node's console.
    #[command(visible_alias = "c")]
    Console {
        /// The node's name.
        node: String,
        /// The number of lines.
        #[arg(short = 'n', long, default_value_t = 20)]
        count: usize,
    },
    /// List a node's user threads and what each is waiting for.
    #[command(visible_alias = "t")]
    Threads {
        /// The node's name.
        node: String,
    },
    /// Show a thread's call stack with source locations.
    #[command(visible_alias = "bt")]
    Backtrace {
        /// The node's name.
        node: String,
        /// A thread id from `threads` (default: the thread that is running).
        thread: Option<u32>,
    },
    /// Show the registers of a node's vCPUs.
    #[command(visible_alias = "regs")]
    Registers {
        /// The node's name.
        node: String,
    },
    /// Dump memory.
    #[command(visible_alias = "mem")]
    Memory {
        /// The node's name.
        node: String,
        /// A virtual address in hexadecimal, or the name of a function or variable.
        address: String,
        /// The number of bytes.
        #[arg(default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=65_536))]
        length: u64,
        /// The process whose address it is (default: the running one, or else the first that maps it).
        #[arg(short, long, value_name = "PID")]
        process: Option<u32>,
    },
    /// Disassemble instructions, by default those that the node executes next.
    #[command(visible_alias = "dis")]
    Disassemble {
        /// The node's name.
        node: String,
        /// A virtual address in hexadecimal, or the name of a function.
        address: Option<String>,
        /// The number of instructions.
        #[arg(short = 'n', long, default_value_t = 10)]
        count: usize,
    },
    /// Single-step a node. The rest of the cluster moves with it.
    #[command(visible_alias = "s")]
    Step {
        /// The node's name.
        node: String,
        /// The number of instructions.
        #[arg(short = 'n', long, default_value_t = 1)]
        count: usize,
        /// Step backwards.
        #[arg(short, long)]
        back: bool,
    },
    /// Run until a node executes the instruction at an address.
    Until {
        /// The node's name.
        node: String,
        /// A virtual address in hexadecimal, or the name of a function or variable.
        address: String,
    },
    /// Seek back to the last write to an address, by any process, the kernel or a device.
    Written {
        /// The node's name.
        node: String,
        /// A virtual address in hexadecimal, or the name of a function or variable.
        address: String,
        /// The number of bytes to watch.
        #[arg(default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=65_536))]
        size: u64,
        /// The process whose address it is (default: the running one, or else the first that maps it).
        #[arg(short, long, value_name = "PID")]
        process: Option<u32>,
    },
    /// List a directory of a node, also of one that is down.
    Ls {
        /// The node's name.
        node: String,
        /// The directory or file.
        path: PathBuf,
    },
    /// List the system calls of a node's programs in an interval.
    Strace(StraceOptions),
    /// Run a program in a copy of a node and show its output. The recorded run is unchanged.
    Run {
        /// The node's name.
        node: String,
        /// The program and its arguments.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Show the cluster's state hash, which does not depend on how this time was reached.
    State {
        /// Also show the hash of each component.
        #[arg(short, long)]
        parts: bool,
    },
    /// Exit the debugger.
    #[command(visible_aliases = ["q", "exit"])]
    Quit,
}

/// Selects the calls that `strace` lists.
#[derive(Debug, Clone, Args)]
pub struct StraceOptions {
    /// The node's name.
    pub node: String,
    /// The start of the interval, as for `goto`.
    #[arg(long, default_value = "-100ms", allow_hyphen_values = true)]
    pub from: String,
    /// The end of the interval.
    #[arg(
        long = "until",
        alias = "to",
        value_name = "UNTIL",
        default_value = "+0s",
        allow_hyphen_values = true
    )]
    pub to: String,
    /// A process ID, a thread ID or the file name of a program.
    #[arg(short, long)]
    pub process: Option<String>,
    /// List only these calls, such as `fsync,rename`.
    #[arg(short = 'e', long, value_delimiter = ',', value_parser = parse_call)]
    pub calls: Vec<Sysno>,
    /// The maximum number of calls.
    #[arg(short = 'n', long, default_value_t = 1000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub count: u64,
    /// The number of bytes shown of data that is read or written.
    #[arg(short, long, default_value_t = 48)]
    pub string_limit: u16,
}

fn parse_call(name: &str) -> Result<Sysno, &'static str> {
    name.parse()
        .map_err(|()| "not a system call of x86-64 Linux")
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
        assert!(matches!(line.command, DebugCommand::Goto { time } if time == "-1s"));
        let line = PromptLine::try_parse_from(["run", "n1", "ps", "-ef"]).unwrap();
        assert!(
            matches!(line.command, DebugCommand::Run { command, .. } if command == ["ps", "-ef"])
        );
    }
}
