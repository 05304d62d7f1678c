//! The `exit` checker: programs exit with one of the allowed codes.
//!
//! A program that was stopped by a fault, or whose node went down, neither passes nor fails. With
//! `required`, every selected program must have exited by the end of the run.

use std::collections::{BTreeMap, BTreeSet};

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::observation::{
    InitObservation, NodeChange, Observation, ObservationKind, ProcessExitStatus,
};
use crate::outcome::cause::{FailureCause, ProgramFate};
use crate::outcome::time::counted;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::ExitCode;

/// The last known state of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProgramState {
    NotSeen,
    Running,
    Ended,
    EndedByFault,
    NodeDown,
}

/// Checks an `exit` property.
#[derive(Debug, Clone)]
pub struct ExitChecker {
    name: String,
    codes: BTreeSet<u32>,
    required: bool,
    /// Program states by (node, process).
    programs: BTreeMap<(String, String), ProgramState>,
    allowed_exits: u64,
    bad_exits: u64,
    first_bad_exit: Option<(ObservationRef, String, ProcessExitStatus)>,
}

impl ExitChecker {
    /// Creates a checker for `programs`, given as (node, process).
    #[must_use]
    pub fn new(
        name: &str,
        programs: impl IntoIterator<Item = (String, String)>,
        codes: &[u32],
        required: bool,
    ) -> Self {
        Self {
            name: name.to_owned(),
            codes: codes.iter().copied().collect(),
            required,
            programs: programs
                .into_iter()
                .map(|key| (key, ProgramState::NotSeen))
                .collect(),
            allowed_exits: 0,
            bad_exits: 0,
            first_bad_exit: None,
        }
    }

    fn on_init_report(
        &mut self,
        observation: &Observation<'_>,
        node: &str,
        report: &InitObservation,
    ) {
        let (process, state) = match report {
            InitObservation::Started { process, .. } => (process, ProgramState::Running),
            InitObservation::Ended {
                process,
                by_fault: true,
                ..
            } => (process, ProgramState::EndedByFault),
            InitObservation::Ended { process, .. } => (process, ProgramState::Ended),
            _ => return,
        };
        let Some(known) = self.programs.get_mut(&(node.to_owned(), process.clone())) else {
            return;
        };
        *known = state;
        let InitObservation::Ended {
            status,
            by_fault: false,
            ..
        } = report
        else {
            return;
        };
        let allowed = match status {
            ProcessExitStatus::Code(code) => {
                u32::try_from(*code).is_ok_and(|code| self.codes.contains(&code))
            }
            ProcessExitStatus::Signal(_) => false,
        };
        if allowed {
            self.allowed_exits += 1;
        } else {
            self.bad_exits += 1;
            self.first_bad_exit
                .get_or_insert_with(|| (ObservationRef::of(observation), process.clone(), *status));
        }
    }

    fn programs_in(&self, state: ProgramState) -> String {
        let names: Vec<String> = self
            .programs
            .iter()
            .filter(|(_, known)| **known == state)
            .map(|((node, process), _)| format!("{process} on {node}"))
            .collect();
        names.join(", ")
    }

    fn result_without_bad_exit(&self, end: &RunEnd) -> CheckResult {
        let running = self.programs_in(ProgramState::Running);
        let unseen = self.programs_in(ProgramState::NotSeen);
        let inconclusive = |reason: String| CheckResult::inconclusive(&self.name, KIND, reason);
        if self.programs.is_empty() {
            return inconclusive("the property selects no program".to_owned());
        }
        if !unseen.is_empty() {
            let why = end
                .cut_short()
                .map_or(String::new(), |why| format!("; {why}"));
            return inconclusive(format!("{unseen} never started{why}"));
        }
        if !self.required {
            return CheckResult::pass(
                &self.name,
                KIND,
                "no program exited with an unexpected code",
            );
        }
        if !running.is_empty() {
            return match end.cut_short() {
                Some(why) => inconclusive(format!("{running} had not exited yet; {why}")),
                None => CheckResult::fail(
                    &self.name,
                    KIND,
                    FindingKind::Liveness,
                    format!("{running} had not exited when the run ended"),
                )
                .at(end.time_ns),
            };
        }
        let disturbed = [
            self.programs_in(ProgramState::EndedByFault),
            self.programs_in(ProgramState::NodeDown),
        ]
        .join(", ");
        let disturbed = disturbed.trim_matches([',', ' ']);
        if !disturbed.is_empty() {
            return inconclusive(format!(
                "a fault stopped {disturbed}, so there is no exit code to check"
            ));
        }
        CheckResult::pass(
            &self.name,
            KIND,
            "every program exited with an expected code",
        )
    }
}

impl Checker for ExitChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        let Some(node) = observation.node else { return };
        match &observation.kind {
            ObservationKind::Init(report) => self.on_init_report(observation, node, report),
            ObservationKind::Node(change) if loses_memory(change) => {
                for ((of, _), state) in &mut self.programs {
                    if of == node && *state == ProgramState::Running {
                        *state = ProgramState::NodeDown;
                    }
                }
            }
            _ => {}
        }
    }

    fn has_failed(&self) -> bool {
        self.first_bad_exit.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let result = match &self.first_bad_exit {
            Some((observation, process, status)) => {
                let cause = FailureCause::program(process, ProgramFate::Ended((*status).into()));
                let reason = cause.reason(observation.node_name());
                let codes: Vec<String> = self.codes.iter().map(u32::to_string).collect();
                CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason)
                    .because(cause)
                    .observed_at(observation)
                    .evidence("expected", format!("exit code {}", codes.join(" or ")))
                    .evidence("found", status.to_string())
            }
            None => self.result_without_bad_exit(end),
        };
        let exits = counted(self.allowed_exits + self.bad_exits, "exit", "exits");
        let programs = counted(self.programs.len() as u64, "program", "programs");
        vec![
            result
                .with_counts(self.allowed_exits, self.bad_exits)
                .checked(format!("{exits} of {programs}")),
        ]
    }
}

/// Whether `change` terminates all programs on the node.
pub const fn loses_memory(change: &NodeChange) -> bool {
    matches!(
        change,
        NodeChange::Crashed
            | NodeChange::Restarted
            | NodeChange::Exited
            | NodeChange::Reset
            | NodeChange::Panicked { .. }
            | NodeChange::TripleFault
            | NodeChange::Unimplemented { .. }
    )
}
