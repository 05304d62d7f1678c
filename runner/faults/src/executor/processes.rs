//! Init's reports about processes: the programs that faults stop, and one-shot commands.

use chaosrun_checkers::property::observation::{InitObservation, ProcessExitStatus};
use chaosrun_language::scenario::vocab::Family;
use serde_json::json;

use crate::executor::membership::CleanReboot;
use crate::{CommandResult, Cue, FaultExecutor, RequestSource};

/// The signal's number on Linux; see signal(7).
const SIGKILL: i32 = 9;

impl<'p> FaultExecutor<'p> {
    /// Handles init's report that a process started, ended or could not start.
    pub fn on_process_report(
        &mut self,
        now: u64,
        node: usize,
        report: &InitObservation,
        policy: &mut dyn RequestSource<'p>,
    ) {
        self.track_service(node, report);
        if let InitObservation::Started { process, .. } = report
            && now > 0
            && self.plan.guests.contains_key(process)
        {
            self.begin_catch_up(now, node);
        }
        if let InitObservation::Ended {
            by_fault: true,
            process,
            ..
        } = report
            && self.plan.guests.contains_key(process)
        {
            self.cue(Cue::ProgramsStopped(node), policy);
            let status = self.control.nodes.get_mut(node);
            status.expect_restart();
            status.stops += 1;
            if let Some(CleanReboot::Stopping { programs, .. }) = &mut status.reboot {
                *programs = programs.saturating_sub(1);
            }
        }
        let Some(command) = self.driver.follow_process(now, node, report) else {
            return;
        };
        let result = command_result(report).filter(|_| !self.is_killed_for_memory(node, report));
        let Some(action) = &command.action else {
            return self
                .driver
                .end_command(now, command, result, &mut self.control);
        };
        let is_disturbed = command.started_ns.is_some_and(|started_ns| {
            !self.active.is_empty() || self.last_disturbance.is_some_and(|ns| ns >= started_ns)
        });
        self.control
            .end_action(action, result.as_ref(), is_disturbed);
        let (fault, has_succeeded) = (action.fault, result.is_some_and(|result| result.succeeded));
        self.cue(
            Cue::ActionEnded {
                fault,
                has_succeeded,
            },
            policy,
        );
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
