//! Status reports from a guest's init to the host.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// A report from init about boot progress, a workload's process, or the result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InitReport {
    /// A boot stage has finished: `mounts`, `modules`, `disks`, `network`, `mounted` or
    /// `workloads`. After `mounted`, init briefly waits for disk commands.
    Stage {
        /// The stage's name.
        name: String,
    },
    /// A setup step failed, and the guest continues without it.
    Trouble {
        /// A description of the failure and its consequences.
        text: String,
    },
    /// A workload's process was started.
    ProcessStarted {
        /// The workload's name.
        process: String,
        /// The process ID, which is also the ID of its process group.
        pid: u32,
        /// 1 for the first start, and one more for each restart.
        attempt: u32,
    },
    /// A workload's process could not be started.
    ProcessNotStarted {
        /// The workload's name.
        process: String,
        /// The cause of the failure.
        reason: String,
    },
    /// A workload's process exited. Exactly one of `code` and `signal` is set.
    ProcessExited {
        /// The workload's name.
        process: String,
        /// The process ID.
        pid: u32,
        /// The exit code.
        code: Option<i32>,
        /// The signal that killed the process.
        signal: Option<i32>,
        /// Whether a command from the host ended the process.
        asked: bool,
        /// Whether the workload will be restarted, by its policy or by a command.
        restarts: bool,
    },
    /// No workload is running, and none will be restarted.
    AllEnded,
    /// A command succeeded.
    CommandDone {
        /// The command's ID.
        id: u64,
    },
    /// A command failed.
    CommandFailed {
        /// The command's ID, or 0 if the command could not be parsed.
        id: u64,
        /// The cause of the failure.
        reason: String,
    },
    /// No workload is running or will be restarted, no other process is left, and all output has
    /// reached the console. It is sent once each time this state is reached, and only by nodes that
    /// have workloads.
    NothingLeft,
}

impl InitReport {
    /// Returns the report's strings, so that their length can be limited.
    pub(crate) fn texts(&mut self) -> [Option<&mut String>; 2] {
        match self {
            Self::Stage { name: text } | Self::Trouble { text } => [Some(text), None],
            Self::ProcessStarted { process, .. } | Self::ProcessExited { process, .. } => {
                [Some(process), None]
            }
            Self::ProcessNotStarted { process, reason } => [Some(process), Some(reason)],
            Self::AllEnded | Self::NothingLeft | Self::CommandDone { .. } => [None, None],
            Self::CommandFailed { reason, .. } => [Some(reason), None],
        }
    }
}
