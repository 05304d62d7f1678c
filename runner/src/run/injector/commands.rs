//! Programs that nodes were told to run once, and how they end.

use std::collections::BTreeSet;

use chaosrun_protocol::control::Role;
use serde_json::{Value, json};

use super::kinds::{process_name, shell_line};
use super::{FaultAction, FaultInjector};
use crate::plan::fault::{FaultEffect, ProcessAction};
use crate::property::observation::{InitObservation, ProcessExitStatus};
use crate::scenario::vocab::Family;

/// Linux's number of the signal (signal(7)).
const SIGKILL: i32 = 9;

/// A program that runs, or is about to.
#[derive(Debug, Clone)]
pub(super) struct OneShotCommand {
    pub node: usize,
    /// What the node's init calls it, and maybe others.
    pub process: String,
    /// The number of the command to the node's init, once it is given.
    pub request_id: Option<u64>,
    /// Its number, once it has started.
    pid: Option<u32>,
    /// When it started.
    pub started_ns: Option<u64>,
    /// What is asserted when it ends, if it has to end well.
    message: Option<String>,
    /// What it is for, if it is a test command.
    pub role: Option<Role>,
}

/// How a program has ended.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandResult {
    /// Whether that is as it has to be.
    pub well: bool,
    /// More about it.
    pub details: Value,
}

impl FaultInjector<'_> {
    /// A node has been told to run a program.
    pub(super) fn track_command(
        &mut self,
        node: usize,
        process: &str,
        message: Option<String>,
        role: Option<Role>,
    ) {
        self.commands.push(OneShotCommand {
            node,
            process: process.to_owned(),
            request_id: None,
            pid: None,
            started_ns: None,
            message,
            role,
        });
    }

    /// A fault begins; if it is a command that has to end well, it is waited for.
    pub(super) fn track_exec_fault(&mut self, action: &FaultEffect, nodes: &BTreeSet<usize>) {
        if let FaultEffect::Process(ProcessAction::Exec {
            command,
            may_fail: false,
            ..
        }) = action
        {
            // As it is written, so that it is one property on all nodes.
            let message = format!("`{}` ends with code 0", shell_line(command));
            for node in nodes {
                self.track_command(*node, &process_name(command), Some(message.clone()), None);
            }
        }
    }

    /// A node is about to be told to run this program by the command of this number.
    pub(super) fn assign_request_id(&mut self, node: usize, process: &str, command: u64) {
        let mut commands = self.commands.iter_mut();
        let new =
            |errand: &&mut OneShotCommand| errand.request_id.is_none() && errand.is(node, process);
        if let Some(errand) = commands.find(new) {
            errand.request_id = Some(command);
        }
    }

    /// A node's init could not do what the command of this number asks.
    pub(super) fn on_request_failed(&mut self, now: u64, node: usize, command: u64, why: &str) {
        let mut commands = self.commands.iter();
        let of =
            |errand: &OneShotCommand| errand.node == node && errand.request_id == Some(command);
        if let Some(process) = commands
            .find(|errand| of(errand))
            .map(|e| e.process.clone())
        {
            let reason = why.to_owned();
            self.on_process_report(now, node, &InitObservation::NotStarted { process, reason });
        }
    }

    /// What a node's init says about a program.
    pub fn on_process_report(&mut self, now: u64, node: usize, report: &InitObservation) {
        // Those of one name start in the order in which they were sent.
        let (process, pid) = match report {
            InitObservation::Started { process, pid } => {
                let mut commands = self.commands.iter_mut();
                let new = |command: &&mut OneShotCommand| {
                    command.pid.is_none() && command.is(node, process)
                };
                if let Some(command) = commands.find(new) {
                    (command.pid, command.started_ns) = (Some(*pid), Some(now));
                }
                return;
            }
            InitObservation::Ended { process, pid, .. } => (process, Some(*pid)),
            InitObservation::NotStarted { process, .. } => (process, None),
            _ => return,
        };
        let mut commands = self.commands.iter();
        let ended = commands.position(|command| command.is(node, process) && command.pid == pid);
        let Some(command) = ended.map(|index| self.commands.remove(index)) else {
            return;
        };
        let ended = command_result(report).filter(|_| !self.is_killed_for_memory(node, report));
        self.composer.count_end(&command, ended.is_some());
        if let (Some(message), Some(ended)) = (command.message, ended) {
            self.actions.push(FaultAction::Assert {
                node,
                message,
                ended: Some(ended),
            });
        }
        if command.role.is_some() {
            self.step_ended(now);
        }
    }

    /// A node's machine is no more, and with it all that ran there.
    pub(super) fn drop_node_commands(&mut self, node: usize) {
        let lost = self.commands.extract_if(.., |command| command.node == node);
        let lost: Vec<OneShotCommand> = lost.filter(|command| command.role.is_some()).collect();
        for command in &lost {
            self.composer.count_end(command, false);
        }
        if !lost.is_empty() {
            self.step_ended(self.now);
        }
    }

    /// Whether the kernel killed a program while a fault took the node's memory.
    fn is_killed_for_memory(&self, node: usize, report: &InitObservation) -> bool {
        let name = &self.plan.nodes[node].name;
        let mut faults = self.active.values().map(|active| &active.event);
        matches!(
            report,
            InitObservation::Ended {
                status: ProcessExitStatus::Signal(SIGKILL),
                ..
            }
        ) && faults.any(|fault| {
            fault.class == Family::Memory.name() && fault.affected_nodes.contains(name)
        })
    }
}

impl OneShotCommand {
    fn is(&self, node: usize, process: &str) -> bool {
        self.node == node && self.process == process
    }
}

/// How a program ended, unless a fault did that.
fn command_result(report: &InitObservation) -> Option<CommandResult> {
    let (well, details) = match report {
        InitObservation::Ended { by_fault: true, .. } => return None,
        InitObservation::Ended { status, .. } => match status {
            ProcessExitStatus::Code(code) => (*code == 0, json!({ "code": code })),
            ProcessExitStatus::Signal(signal) => (false, json!({ "signal": signal })),
        },
        InitObservation::NotStarted { reason, .. } => (false, json!({ "error": reason })),
        _ => return None,
    };
    Some(CommandResult { well, details })
}
