//! Commands from the host to a guest's init, sent over the console device `/dev/hvc0` as one JSON
//! object per line. Init replies with an [`InitReport`](crate::InitReport) that carries the
//! command's ID.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The maximum length of a line in bytes, including the newline.
pub const MAX_LINE: usize = 4096;

/// A `program` of [`Action::Run`] that init implements itself. The arguments are a glob pattern, and either
/// the number of bytes to cut off, or the number of bytes to invert and their offset.
pub const DAMAGE_FILE: &str = "chaosrun:damage-file";

/// A command: `{"id":7,"action":{"process_kill":{"process":"raft","restart_after_ns":100000000}}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The ID that the reply carries, starting at 1.
    pub id: u64,
    /// The action to perform.
    pub action: Action,
}

/// An action for init to perform. `process` names a workload, and `None` selects all workloads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// Sends SIGKILL to the program and all its descendants.
    ProcessKill {
        /// The workload to kill.
        #[serde(default)]
        process: Option<String>,
        /// The delay from the exit to the restart. With `None`, the workload's restart policy
        /// applies.
        #[serde(default)]
        restart_after_ns: Option<u64>,
    },
    /// Sends SIGSTOP to the program and all its descendants. [`Action::ProcessResume`] undoes it.
    ProcessPause {
        /// The workload to pause.
        #[serde(default)]
        process: Option<String>,
    },
    /// Sends SIGCONT to the processes that a pause stopped, unless another pause still applies to
    /// them.
    ProcessResume {
        /// The ID of the pause command.
        of: u64,
    },
    /// Immediately starts a workload that a command killed and that is waiting for its restart.
    ProcessStart {
        /// The ID of the command that killed the workload.
        of: u64,
    },
    /// Kills the program, if it is running, and all its descendants, and starts it again.
    ProcessRestart {
        /// The workload to restart.
        #[serde(default)]
        process: Option<String>,
        /// The delay from the exit to the restart.
        #[serde(default)]
        restart_after_ns: u64,
        /// How long the program has to exit after `signal`, before it gets SIGKILL.
        #[serde(default)]
        grace_ns: u64,
        /// The signal that asks the program to exit. 0 is its stop signal. Unused if `grace_ns` is 0.
        #[serde(default)]
        signal: i32,
    },
    /// Steps CLOCK_REALTIME by the part of the clock faults that it has not applied yet. Init reads
    /// their total offset through the SDK port, see [`Op::DateMoved`](crate::port::Op::DateMoved).
    ClockFollow {},
    /// Allocates and locks memory, so that workloads cannot use it until [`Action::MemoryRelease`].
    MemoryTake {
        /// The amount of memory.
        bytes: u64,
    },
    /// Releases the memory of an [`Action::MemoryTake`].
    MemoryRelease {
        /// The ID of the command that allocated the memory.
        of: u64,
    },
    /// Starts a program alongside the workloads. Its output goes to the console, with its name
    /// before each line.
    Run {
        /// The name that reports use for the program.
        process: String,
        /// A path, or a name to look up in `PATH`.
        program: String,
        /// The arguments, excluding the program's name.
        #[serde(default)]
        args: Vec<String>,
        /// The workload whose user, environment and working directory to use. By default the
        /// program runs as root.
        #[serde(default)]
        like: Option<String>,
    },
    /// Makes the file systems on exactly these disks appear full, and restores all others.
    DisksFull {
        /// The serial numbers of disks that init has mounted.
        disks: Vec<String>,
    },
}

/// A line that makes init reseed the kernel's random number generator. It is not a [`Command`] and
/// gets no reply. It fits into one read of the console driver, so it arrives without delay.
pub const RESEED_LINE: &str = "{\"reseed\":{}}\n";

/// The role of a test command, given by the prefix of its file name, as in Antithesis's test
/// composer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Setup: one such command runs before all other commands.
    First,
    /// A driver that generates load concurrently with other drivers.
    Parallel,
    /// A driver that generates load while no other driver runs.
    Serial,
    /// A driver that is the only one in its run.
    Singleton,
    /// A check that can run at any time.
    Anytime,
    /// A check that runs after faults have stopped and all other commands have been killed.
    Eventually,
    /// A check that runs after faults have stopped and all other commands have finished.
    Finally,
}

impl Role {
    const NAMES: [(&str, Self); 7] = [
        ("first_", Self::First),
        ("parallel_driver_", Self::Parallel),
        ("serial_driver_", Self::Serial),
        ("singleton_driver_", Self::Singleton),
        ("anytime_", Self::Anytime),
        ("eventually_", Self::Eventually),
        ("finally_", Self::Finally),
    ];

    /// The prefixes of all roles, such as `first_`.
    pub fn prefixes() -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().map(|(prefix, _)| prefix)
    }

    /// Returns the role of a file name, or `None` if it is not a test command.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        let mut names = Self::NAMES.into_iter();
        names
            .find(|(start, _)| name.starts_with(start))
            .map(|(_, role)| role)
    }
}

/// A node's test commands, which it reports in the event [`TestCommands::EVENT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestCommands {
    /// The workload whose user, environment and working directory the commands use.
    pub like: String,
    /// The paths of the commands of each test. Commands under the empty name belong to every test.
    pub tests: BTreeMap<String, Vec<String>>,
}

impl TestCommands {
    /// The name of the event.
    pub const EVENT: &str = "test commands";
}

/// The details of the event [`TestCommands::EVENT`]: the commands, and problems found in their
/// directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TestListing {
    /// The commands.
    #[serde(flatten)]
    pub commands: TestCommands,
    /// The paths of commands that lack execute permission.
    #[serde(default)]
    pub not_executable: Vec<String>,
    /// The paths of programs whose names start with neither a role nor `helper_`.
    #[serde(default)]
    pub unrecognized: Vec<String>,
    /// The reason why no commands were found.
    #[serde(default)]
    pub error: Option<String>,
}

impl From<TestCommands> for TestListing {
    fn from(commands: TestCommands) -> Self {
        Self {
            commands,
            not_executable: Vec::new(),
            unrecognized: Vec::new(),
            error: None,
        }
    }
}

#[cfg(feature = "std")]
impl Command {
    /// Serializes the command as a line, including the newline.
    #[must_use]
    pub fn to_line(&self) -> String {
        let mut line = serde_json::to_string(self).unwrap_or_default();
        line.push('\n');
        line
    }

    /// Parses a line, with or without its newline.
    ///
    /// # Errors
    /// If the line is not a valid command.
    pub fn from_line(line: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(line)
    }
}

#[cfg(all(test, feature = "std"))]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn commands_are_lines_of_json() {
        let command = Command {
            id: 7,
            action: Action::ProcessKill {
                process: Some("raft".to_string()),
                restart_after_ns: Some(100),
            },
        };
        let line = command.to_line();
        assert_eq!(
            line,
            "{\"id\":7,\"action\":{\"process_kill\":{\"process\":\"raft\",\"restart_after_ns\":100}}}\n"
        );
        assert_eq!(Command::from_line(&line).unwrap(), command);
    }

    #[test]
    fn the_commands_of_the_documentation_are_commands() {
        let text = include_str!("../../../schemas/sdk-protocol.md");
        let examples = text.lines().filter(|line| line.starts_with("{\"id\""));
        let actions: Vec<_> = examples
            .map(|line| Command::from_line(line).expect(line).action)
            .collect();
        assert_eq!(actions.len(), 10);
        assert!(matches!(actions[9], Action::Run { .. }));
    }

    #[test]
    fn optional_fields_may_be_left_out_and_unknown_ones_are_errors() {
        let command = Command::from_line(r#"{"id":1,"action":{"process_pause":{}}}"#).unwrap();
        assert_eq!(command.action, Action::ProcessPause { process: None });
        let command = Command::from_line(r#"{"id":1,"action":{"clock_follow":{}}}"#).unwrap();
        assert_eq!(command.action, Action::ClockFollow {});
        let command =
            Command::from_line(r#"{"id":2,"action":{"memory_release":{"of":1}}}"#).unwrap();
        assert_eq!(command.action, Action::MemoryRelease { of: 1 });
        assert!(Command::from_line(r#"{"id":1,"action":{"process_pause":{"x":1}}}"#).is_err());
        assert!(Command::from_line(r#"{"id":1,"action":{"halt":{}}}"#).is_err());
    }
}
