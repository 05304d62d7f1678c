//! What the executor and the test driver ask the run to do.

use chaosrun_outcome::outcome::event::InjectedFault as FaultEvent;
use chaosrun_vmm::world::WorldCommand;
use serde_json::Value;

/// An action that the executor asks the run to perform. Actions must be performed in order.
#[derive(Debug, Clone, PartialEq)]
pub enum FaultAction {
    /// Sends a command to the world.
    World(WorldCommand),
    /// Logs that a fault started, ended or was skipped.
    Record {
        /// The fault's ID, unique within the run.
        id: u64,
        /// The name of the fault or its generator in the plan.
        source: String,
        /// What happened to the fault.
        stage: FaultTransition,
        /// The fault's kind, targets and parameters.
        fault: FaultEvent,
    },
    /// Asserts that a guest command succeeded. The checkers treat this like an assertion made by
    /// the guest.
    Assert {
        /// The node's index in the plan.
        node: usize,
        /// The assertion's message, which is also the name of its property.
        message: String,
        /// The command's result. `None` declares the assertion when the command starts, so that it
        /// must finish.
        ended: Option<CommandResult>,
    },
    /// Announces the start of the quiet period.
    Quiet,
}

/// A change in the state of a fault, as logged by [`FaultAction::Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTransition {
    /// A fault with a duration starts.
    Begin,
    /// An instantaneous fault happens.
    Instant,
    /// A fault ends.
    End,
    /// A fault is skipped: the budget forbade it, it had no eligible target, or the tape suppressed
    /// it.
    Skipped,
    /// A target node did not apply the fault.
    WithoutEffect {
        /// Whether none of the targets applied it.
        entirely: bool,
    },
}

/// The result of a one-shot guest command.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandResult {
    /// Whether the command exited with code 0.
    pub succeeded: bool,
    /// The exit code, signal or start error, as the details of an assertion.
    pub details: Value,
}

impl CommandResult {
    /// Whether init or a shell could not execute the program.
    pub(crate) fn could_not_start(&self) -> bool {
        !self.details["error"].is_null() || matches!(self.details["code"].as_i64(), Some(126 | 127))
    }
}
