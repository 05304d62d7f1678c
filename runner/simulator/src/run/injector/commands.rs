//! Tracking of one-shot guest commands, from the request to their exit: test commands, `exec`
//! faults and actions.

use std::collections::BTreeSet;

use chaosrun_protocol::control::Role;
use serde_json::{Value, json};

use super::kinds::{RunningAction, process_name};
use super::membership::CleanReboot;
use super::{FaultAction, FaultInjector};
use crate::plan::fault::{FaultEffect, ProcessAction};
use crate::property::observation::{InitObservation, ProcessExitStatus};
use crate::scenario::vocab::Family;

/// The signal's number on Linux; see signal(7).
const SIGKILL: i32 = 9;

/// A one-shot command that is running or about to start.
#[derive(Debug, Clone)]
pub(super) struct OneShotCommand {
    pub node: usize,
    /// The process name that the node's init reports. Several commands may share it.
    pub process: String,
    /// The ID of the request to init, once it has been sent.
    pub request_id: Option<u64>,
    /// The process ID, once the command has started.
    pid: Option<u32>,
    /// When the command started.
    pub started_ns: Option<u64>,
    /// The message of the assertion that the command succeeds, if it must.
    message: Option<String>,
    /// The command's role, if it is a test command.
    pub role: Option<Role>,
    pub action: Option<RunningAction>,
    /// Its index among the plan's `load` and `check` commands, if it is one.
    pub suite: Option<usize>,
    /// The end of what it printed, if it has failed.
    output: Option<String>,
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
    pub(super) fn could_not_start(&self) -> bool {
        !self.details["error"].is_null() || matches!(self.details["code"].as_i64(), Some(126 | 127))
    }
}

impl FaultInjector<'_> {
    /// Starts tracking a command that a node is about to run.
    pub(super) fn track_command(
        &mut self,
        node: usize,
        process: &str,
        message: Option<String>,
        role: Option<Role>,
    ) -> &mut OneShotCommand {
        self.commands.push_mut(OneShotCommand {
            node,
            process: process.to_owned(),
            request_id: None,
            pid: None,
            started_ns: None,
            message,
            role,
            action: None,
            suite: None,
            output: None,
        })
    }

    /// Tracks the command of an `exec` fault on each target, unless the command may fail.
    pub(super) fn track_exec_fault(&mut self, action: &FaultEffect, nodes: &BTreeSet<usize>) {
        if let FaultEffect::Process(ProcessAction::Exec {
            command,
            may_fail: false,
            ..
        }) = action
        {
            // Use the command before placeholders are filled in, so that all nodes share one
            // property.
            // Recordings store this name, so it cannot use the quoting of reports.
            let line = shlex::try_join(command.iter().map(String::as_str));
            let line = line.unwrap_or_else(|_| command.join(" "));
            let message = format!("`{line}` ends with code 0");
            for node in nodes {
                self.track_command(*node, &process_name(command), Some(message.clone()), None);
            }
        }
    }

    /// Associates a tracked command with the ID of the request that starts it.
    pub(super) fn assign_request_id(&mut self, node: usize, process: &str, command: u64) {
        let mut commands = self.commands.iter_mut();
        let new = |tracked: &&mut OneShotCommand| {
            tracked.request_id.is_none() && tracked.is(node, process)
        };
        if let Some(tracked) = commands.find(new) {
            tracked.request_id = Some(command);
        }
    }

    /// Handles a request that init rejected. If it was to start a command, that command has failed.
    pub(super) fn on_request_failed(&mut self, now: u64, node: usize, command: u64, why: &str) {
        let mut commands = self.commands.iter();
        let of =
            |tracked: &OneShotCommand| tracked.node == node && tracked.request_id == Some(command);
        if let Some(process) = commands
            .find(|tracked| of(tracked))
            .map(|e| e.process.clone())
        {
            let reason = why.to_owned();
            self.on_process_report(now, node, &InitObservation::NotStarted { process, reason });
        }
    }

    /// Handles init's report that a process started, ended or could not start.
    pub fn on_process_report(&mut self, now: u64, node: usize, report: &InitObservation) {
        self.track_service(node, report);
        if let InitObservation::Ended {
            by_fault: true,
            process,
            ..
        } = report
            && self.plan.guests.contains_key(process)
        {
            self.roles.vacate(node);
            let status = self.control.nodes.get_mut(node);
            status.expect_restart();
            if let Some(CleanReboot::Stopping { programs, .. }) = &mut status.reboot {
                *programs = programs.saturating_sub(1);
            }
        }
        // Commands with the same name start in the order in which they were requested.
        let (process, pid) = match report {
            InitObservation::Started { process, pid } => {
                let mut commands = self.commands.iter_mut();
                let new = |command: &&mut OneShotCommand| {
                    command.pid.is_none() && command.is(node, process)
                };
                if let Some(command) = commands.find(new) {
                    command.pid = Some(*pid);
                    command.started_ns = Some(now);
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
        let ended = if self.is_killed_for_memory(node, report) {
            None
        } else {
            command_result(report)
        };
        self.composer.count_end(&command, ended.is_some());
        if let Some(action) = &command.action {
            let is_disturbed = command.started_ns.is_some_and(|started_ns| {
                self.has_active_faults() || self.last_disturbance.is_some_and(|ns| ns >= started_ns)
            });
            self.control
                .end_action(action, ended.as_ref(), is_disturbed);
            self.dense.on_action_end(
                action.fault,
                ended.as_ref().is_some_and(|result| result.succeeded),
            );
        }
        if let Some(index) = command.suite {
            self.on_suite_command_end(
                now,
                index,
                ended.as_ref().map(|_| command.started_ns.unwrap_or(now)),
            );
        }
        if let (Some(message), Some(mut ended)) = (command.message, ended) {
            if let Some(output) = command.output {
                ended.details["output"] = output.into();
            }
            self.control.actions.push(FaultAction::Assert {
                node,
                message,
                ended: Some(ended),
            });
        }
        if command.role.is_some() {
            self.step_ended(now);
        }
    }

    /// Handles init's report of what a command printed before it failed.
    pub(in crate::run) fn on_command_output(&mut self, node: usize, details: &Value) {
        let pid = details["pid"].as_u64();
        let mut running = self.commands.iter_mut();
        if let Some(command) = running.find(|it| it.node == node && it.pid.map(u64::from) == pid) {
            command.output = details["output"].as_str().map(str::to_owned);
        }
    }

    /// Forgets the commands of a node that has gone down, and counts its test commands as killed.
    pub(super) fn drop_node_commands(&mut self, node: usize) {
        let lost = self.commands.extract_if(.., |command| command.node == node);
        let mut lost: Vec<OneShotCommand> = lost.collect();
        for action in lost.iter().flat_map(|command| &command.action) {
            self.control.end_action(action, None, true);
        }
        if lost.iter().any(|command| command.suite.is_some()) {
            self.give_up_checks(
                self.control.now,
                format!("{} went down", self.plan.nodes[node].name),
            );
        }
        lost.retain(|command| command.role.is_some());
        for command in &lost {
            self.composer.count_end(command, false);
        }
        if !lost.is_empty() {
            self.step_ended(self.control.now);
        }
    }

    /// Whether the kernel killed a process while a memory fault was active on its node.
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

/// The result of a command, or `None` if a fault killed it.
fn command_result(report: &InitObservation) -> Option<CommandResult> {
    let (succeeded, details) = match report {
        InitObservation::Ended { by_fault: true, .. } => return None,
        InitObservation::Ended { status, .. } => match status {
            ProcessExitStatus::Code(code) => (*code == 0, json!({ "code": code })),
            ProcessExitStatus::Signal(signal) => (false, json!({ "signal": signal })),
        },
        InitObservation::NotStarted { reason, .. } => (false, json!({ "error": reason })),
        _ => return None,
    };
    Some(CommandResult { succeeded, details })
}
