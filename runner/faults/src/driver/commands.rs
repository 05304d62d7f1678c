//! Tracking of one-shot guest commands, from the request to their exit: test commands, `exec`
//! faults and actions.

use std::collections::BTreeSet;

use chaosrun_checkers::property::observation::InitObservation;
use chaosrun_language::plan::fault::{FaultEffect, ProcessAction};
use chaosrun_protocol::control::Role;
use serde_json::Value;

use super::TestDriver;
use crate::control::NodeControl;
use crate::kinds::{RunningAction, process_name};
use crate::{CommandResult, FaultAction};

/// A one-shot command that is running or about to start.
#[derive(Debug, Clone)]
pub(crate) struct OneShotCommand {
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

impl TestDriver<'_> {
    /// Starts tracking a command that a node is about to run.
    pub(crate) fn track_command(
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
    pub(crate) fn track_exec_fault(&mut self, action: &FaultEffect, nodes: &BTreeSet<usize>) {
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
    pub(crate) fn assign_request_id(&mut self, node: usize, process: &str, command: u64) {
        let mut commands = self.commands.iter_mut();
        let new = |tracked: &&mut OneShotCommand| {
            tracked.request_id.is_none() && tracked.is(node, process)
        };
        if let Some(tracked) = commands.find(new) {
            tracked.request_id = Some(command);
        }
    }

    /// The process name of the command that a request to init was to start.
    pub(crate) fn process_of_request(&self, node: usize, request: u64) -> Option<String> {
        let mut commands = self.commands.iter();
        let command = commands.find(|it| it.node == node && it.request_id == Some(request))?;
        Some(command.process.clone())
    }

    /// Follows init's report about a process. Returns its command if that has ended.
    pub(crate) fn follow_process(
        &mut self,
        now: u64,
        node: usize,
        report: &InitObservation,
    ) -> Option<OneShotCommand> {
        let (process, pid) = match report {
            InitObservation::Ended { process, pid, .. } => (process, Some(*pid)),
            InitObservation::Started { process, .. }
            | InitObservation::NotStarted { process, .. } => (process, None),
            _ => return None,
        };
        // Commands with the same name start in the order in which they were requested.
        let index = self
            .commands
            .iter()
            .position(|it| it.is(node, process) && it.pid == pid)?;
        let InitObservation::Started { pid, .. } = report else {
            return Some(self.commands.remove(index));
        };
        self.commands[index].pid = Some(*pid);
        self.commands[index].started_ns = Some(now);
        None
    }

    /// Handles the end of a command, which has no `result` if a fault has killed it.
    pub(crate) fn end_command(
        &mut self,
        now: u64,
        command: OneShotCommand,
        result: Option<CommandResult>,
        control: &mut NodeControl<'_>,
    ) {
        self.composer.count_end(&command, result.is_some());
        if let Some(index) = command.suite {
            self.on_suite_command_end(
                now,
                index,
                result.as_ref().map(|_| command.started_ns.unwrap_or(now)),
                control,
            );
        }
        if let (Some(message), Some(mut result)) = (command.message, result) {
            if let Some(output) = command.output {
                result.details["output"] = output.into();
            }
            control.actions.push(FaultAction::Assert {
                node: command.node,
                message,
                ended: Some(result),
            });
        }
        if command.role.is_some() {
            self.step_ended(now, control);
        }
    }

    /// Handles init's report of what a command printed before it failed.
    pub fn on_command_output(&mut self, node: usize, details: &Value) {
        let pid = details["pid"].as_u64();
        let mut running = self.commands.iter_mut();
        if let Some(command) = running.find(|it| it.node == node && it.pid.map(u64::from) == pid) {
            command.output = details["output"].as_str().map(str::to_owned);
        }
    }

    /// Forgets the commands of a node that has gone down, and counts its test commands as killed.
    pub(crate) fn drop_node_commands(&mut self, node: usize, control: &mut NodeControl<'_>) {
        let lost = self.commands.extract_if(.., |command| command.node == node);
        let mut lost: Vec<OneShotCommand> = lost.collect();
        for action in lost.iter().flat_map(|command| &command.action) {
            control.end_action(action, None, true);
        }
        if lost.iter().any(|command| command.suite.is_some()) {
            self.give_up_checks(
                control.now,
                format!("{} went down", self.plan.nodes[node].name),
            );
        }
        lost.retain(|command| command.role.is_some());
        for command in &lost {
            self.composer.count_end(command, false);
        }
        if !lost.is_empty() {
            self.step_ended(control.now, control);
        }
    }
}

impl OneShotCommand {
    fn is(&self, node: usize, process: &str) -> bool {
        self.node == node && self.process == process
    }
}
