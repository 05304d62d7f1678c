//! What the host asks of a guest's init, over the console device `/dev/hvc0`: one JSON object per line.
//! Init answers with [`InitReport`](crate::InitReport)s that carry the command's number.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The longest line, in bytes, with its newline.
pub const MAX_LINE: usize = 4096;

/// A command: `{"id":7,"action":{"process_kill":{"process":"raft","restart_after_ns":100000000}}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The number that the answer carries, from 1.
    pub id: u64,
    /// What is to be done.
    pub action: Action,
}

/// What is to be done. `process` is the name of a workload; none means each of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// SIGKILL to the program and to all that it started.
    ProcessKill {
        /// Which workload.
        #[serde(default)]
        process: Option<String>,
        /// The time from the death to the restart; none leaves it to the workload's policy.
        #[serde(default)]
        restart_after_ns: Option<u64>,
    },
    /// SIGSTOP to the program and to all that it started, until [`Action::ProcessResume`].
    ProcessPause {
        /// Which workload.
        #[serde(default)]
        process: Option<String>,
    },
    /// SIGCONT to what a pause stopped, unless another pause holds it.
    ProcessResume {
        /// The number of the command that paused it.
        of: u64,
    },
    /// What was killed by a command and waits for its restart starts at once.
    ProcessStart {
        /// The number of the command that killed it.
        of: u64,
    },
    /// SIGKILL to the program, if it runs, and to all that it started, and a new start.
    ProcessRestart {
        /// Which workload.
        #[serde(default)]
        process: Option<String>,
        /// The time from the death to the start.
        #[serde(default)]
        restart_after_ns: u64,
        /// How long the program may take to end by itself, after the signal, before it is killed.
        #[serde(default)]
        grace_ns: u64,
        /// The number of the signal that asks it to end; without a grace there is none.
        #[serde(default)]
        signal: i32,
    },
    /// Faults have moved the date: CLOCK_REALTIME takes the step that it has not taken yet. How far the date
    /// is moved is asked for at the SDK's port, see [`Op::DateMoved`](crate::port::Op::DateMoved).
    ClockFollow {},
    /// Takes memory away from the workloads, until [`Action::MemoryRelease`].
    MemoryTake {
        /// How much.
        bytes: u64,
    },
    /// Gives memory back.
    MemoryRelease {
        /// The number of the command that took it.
        of: u64,
    },
    /// Starts one more program, beside the workloads. What it says is on the console, each line behind its
    /// name.
    Run {
        /// The name by which reports refer to it.
        process: String,
        /// The program: a path, or a name that is looked for where programs are.
        program: String,
        /// Its arguments, without the program's name.
        #[serde(default)]
        args: Vec<String>,
        /// The workload whose user, environment and directory it has, instead of root's.
        #[serde(default)]
        like: Option<String>,
    },
    /// From now on the file systems of these disks are full, and no others.
    DisksFull {
        /// The serial numbers of disks that init has mounted.
        disks: Vec<String>,
    },
}

/// A line that is not a [`Command`] and gets no answer: init reseeds the kernel's random number generator.
/// It fits into one read of the console driver, so it arrives without delay.
pub const RESEED_LINE: &str = "{\"reseed\":{}}\n";

/// What a test command is for, as the beginning of its name says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// One of them runs before all others.
    First,
    /// Makes load, beside others.
    Parallel,
    /// Makes load, alone.
    Serial,
    /// The only one that makes load in a run.
    Singleton,
    /// Looks whether something holds, at any time.
    Anytime,
    /// Runs when nothing goes wrong any more. All others are killed before.
    Eventually,
    /// Runs when nothing goes wrong any more, and all others have ended.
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

    /// The role of a file of this name; none if it is no test command.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        let mut names = Self::NAMES.into_iter();
        names
            .find(|(start, _)| name.starts_with(start))
            .map(|(_, role)| role)
    }
}

/// The test commands of a node, which it tells by an event called [`TestCommands::EVENT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestCommands {
    /// The workload whose user, environment and directory they have.
    pub like: String,
    /// The paths of the commands of each test. Those of a test without a name belong to all.
    pub tests: BTreeMap<String, Vec<String>>,
}

impl TestCommands {
    /// The name of the event.
    pub const EVENT: &str = "test commands";
}

/// The details of the event [`TestCommands::EVENT`]: the commands, and what else is in their directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TestListing {
    /// The commands.
    #[serde(flatten)]
    pub commands: TestCommands,
    /// The paths of the commands that lack the permission to be executed.
    #[serde(default)]
    pub not_executable: Vec<String>,
    /// The paths of programs whose names start with neither a role nor `helper_`.
    #[serde(default)]
    pub unrecognized: Vec<String>,
    /// Why there are no commands.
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
    /// The line, with its newline.
    #[must_use]
    pub fn to_line(&self) -> String {
        let mut line = serde_json::to_string(self).unwrap_or_default();
        line.push('\n');
        line
    }

    /// The command of a line, with or without its newline.
    ///
    /// # Errors
    /// If the line is no command.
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
