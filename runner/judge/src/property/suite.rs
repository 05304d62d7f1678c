//! The checker of `load` and `check` commands.
//!
//! Each test case that a check reports is a property. The check itself fails if it ends with an error that no
//! case accounts for, and is inconclusive if it did not finish or skipped every case. A load never fails, but
//! is inconclusive if it never succeeded although there was no fault.

pub(super) mod cases;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::suite::{SuiteCommand, SuiteRole};
use chaosrun_protocol::setup::SUITE_EVENT;
use serde_json::Value;

use self::cases::{CaseOutcome, ReportedCase, cases_in_junit, cases_in_output};
use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::observation::{Observation, ObservationKind, RunPhase};
use super::pattern::without_colors;
use crate::outcome::finding::{PROGRAM_OUTPUT, TEST_MESSAGE};
use crate::outcome::text::clip;
use crate::outcome::time::{counted, human_duration};
use crate::outcome::{FindingKind, PropertyKind, Verdict};

const KIND: PropertyKind = PropertyKind::Always;
/// The limit on a check's output, and on all its reports.
const MAX_TEXT_BYTES: usize = 4 << 20;
const MAX_CASES: usize = 10_000;
const MAX_NAME_BYTES: usize = 300;
const SHOWN_OUTPUT_BYTES: usize = 8_000;

#[derive(Debug, Clone)]
pub(super) struct SuiteChecker {
    commands: Vec<CommandRecord>,
    /// The names of all properties so far.
    names: Arc<BTreeSet<String>>,
    has_begun: bool,
    had_fault: bool,
    has_failed: bool,
}

#[derive(Debug, Clone)]
struct CommandRecord {
    command: SuiteCommand,
    output: String,
    reports: Vec<String>,
    report_bytes: usize,
    runs: u64,
    successes: u64,
    /// The results of a check that has ended, or that of a load's latest failure.
    results: Arc<[CheckResult]>,
}

/// What tells one cause of a test's failure from another: the class of its exception, unless it is an
/// assertion. The rest of a message has data that varies between runs.
pub(super) fn symptom(message: &str) -> String {
    let word = message
        .split([':', ' ', '\n', '('])
        .next()
        .unwrap_or_default();
    let is_exception = ["Error", "Exception", "Timeout"]
        .iter()
        .any(|end| word.ends_with(end));
    match is_exception && !word.contains("Assertion") {
        true => clip(word, MAX_NAME_BYTES),
        false => String::new(),
    }
}

/// The last lines of a text that fit into a report.
fn tail(text: &str) -> &str {
    let text = text.trim_end();
    match text.len().checked_sub(SHOWN_OUTPUT_BYTES) {
        None | Some(0) => text,
        Some(start) => {
            let rest = &text[text.ceil_char_boundary(start)..];
            rest.split_once('\n').map_or(rest, |(_, lines)| lines)
        }
    }
}

impl SuiteChecker {
    pub fn new(plan: &Plan) -> Self {
        let record = |command: &SuiteCommand| CommandRecord {
            command: command.clone(),
            output: String::new(),
            reports: Vec::new(),
            report_bytes: 0,
            runs: 0,
            successes: 0,
            results: Arc::default(),
        };
        let names = plan
            .properties
            .iter()
            .map(|it| &it.name)
            .chain(plan.suite.iter().map(|it| &it.name));
        Self {
            commands: plan.suite.iter().map(record).collect(),
            names: Arc::new(names.cloned().collect()),
            has_begun: false,
            had_fault: false,
            has_failed: false,
        }
    }
}

impl CommandRecord {
    fn add_text(&mut self, details: &Value) {
        if let Some(text) = details["output"].as_str() {
            if details["is_first"] == true {
                self.output.clear();
            }
            // Replacement characters can make it longer than it was in the guest.
            if self.output.len() < 3 * MAX_TEXT_BYTES {
                self.output += text;
            }
        }
        if let Some(text) = details["report"].as_str() {
            self.report_bytes = self.report_bytes.saturating_add(text.len().max(1));
            match self.reports.last_mut() {
                _ if self.report_bytes > MAX_TEXT_BYTES => {}
                Some(report) if details["is_first"] != true => *report += text,
                _ => self.reports.push(text.to_owned()),
            }
        }
    }

    /// How the command ended, unless it succeeded.
    fn problem(&self, end: &Value) -> Option<String> {
        Some(
            match (
                end["code"].as_i64(),
                end["signal"].as_i64(),
                self.command.role,
            ) {
                (Some(0), ..) => return None,
                (Some(code), ..) => format!("it ended with exit code {code}"),
                (_, Some(signal), _) => format!("it ended with signal {signal}"),
                (.., SuiteRole::Check { timeout_ns }) if end["timed_out"] == true => {
                    format!("it did not finish within {}", human_duration(timeout_ns))
                }
                _ => format!(
                    "it could not be started: {}",
                    end["error"].as_str().unwrap_or_default()
                ),
            },
        )
    }

    fn end_load(&mut self, end: &Value) {
        self.runs += 1;
        let output = std::mem::take(&mut self.output);
        let Some(problem) = self.problem(end) else {
            self.successes += 1;
            return;
        };
        let reason = format!("it never succeeded; the last time, {problem}");
        let result = CheckResult::inconclusive(&self.command.name, KIND, reason);
        self.results = [result.evidence(PROGRAM_OUTPUT, tail(&without_colors(&output)))].into();
    }

    /// The reported cases by name, and why there may be more.
    fn cases(
        &mut self,
        output: &str,
        end: &Value,
    ) -> (BTreeMap<String, ReportedCase>, Option<String>) {
        let (mut all, mut doubt) = (Vec::new(), None);
        for report in std::mem::take(&mut self.reports) {
            let error = cases_in_junit(&report, &mut all).err();
            doubt = doubt.or(error.map(|error| format!("its JUnit report is malformed: {error}")));
        }
        if self.report_bytes > MAX_TEXT_BYTES {
            doubt = Some(format!(
                "its JUnit reports are larger than {} MiB",
                MAX_TEXT_BYTES >> 20
            ));
        } else if self.report_bytes == 0 {
            doubt = cases_in_output(output, &mut all).err();
            if end["is_cut"] == true && !all.is_empty() {
                doubt = Some(format!(
                    "its results are longer than {} MiB",
                    MAX_TEXT_BYTES >> 20
                ));
            }
        } else if all.is_empty() {
            doubt = doubt.or(Some("its JUnit report has no test case".to_owned()));
        }
        // Of cases with one name, and of too many, the failures count.
        all.sort_by_key(|case| std::cmp::Reverse(case.outcome));
        let mut cases = BTreeMap::new();
        for case in all {
            if cases.len() == MAX_CASES {
                return (
                    cases,
                    Some(format!("it has more than {MAX_CASES} test cases")),
                );
            }
            cases
                .entry(clip(&case.name, MAX_NAME_BYTES))
                .or_insert(case);
        }
        (cases, doubt)
    }

    fn end_check(&mut self, end: &Value, at: &ObservationRef, names: &mut BTreeSet<String>) {
        let output = without_colors(&std::mem::take(&mut self.output)).into_owned();
        let (cases, doubt) = self.cases(&output, end);
        let count = |outcome| {
            cases
                .values()
                .filter(|case| case.outcome == outcome)
                .count() as u64
        };
        let (passed, skipped, failed) = (
            count(CaseOutcome::Passed),
            count(CaseOutcome::Skipped),
            count(CaseOutcome::Failed),
        );
        let name = &self.command.name;
        let own = match (self.problem(end), doubt) {
            _ if failed > 0 => None,
            (Some(problem), _) => Some(CheckResult::fail(
                name,
                KIND,
                FindingKind::Invariant,
                problem,
            )),
            (None, Some(doubt)) => Some(CheckResult::inconclusive(name, KIND, doubt)),
            _ if passed == 0 && skipped > 0 => Some(CheckResult::inconclusive(
                name,
                KIND,
                "it skipped all of its tests",
            )),
            _ => Some(CheckResult::pass(name, KIND, "it ended with exit code 0")),
        };
        let own = own.map(|result| match result.verdict {
            Verdict::Pass if passed == 0 => result.checked("1 command"),
            Verdict::Pass => result
                .checked(counted(passed, "test", "tests"))
                .excusing("skipped tests", skipped),
            _ => result
                .observed_at(at)
                .evidence(PROGRAM_OUTPUT, tail(&output)),
        });
        let run = cases
            .into_iter()
            .filter(|(_, case)| case.outcome != CaseOutcome::Skipped);
        let results = run.map(|(mut unique, case)| {
            while !names.insert(unique.clone()) {
                unique = format!("{unique} ({name})");
            }
            case_result(&unique, case, at)
        });
        self.results = own.into_iter().chain(results).collect();
        self.runs = 1;
    }
}

fn case_result(name: &str, case: ReportedCase, at: &ObservationRef) -> CheckResult {
    let mut result = match case.outcome {
        CaseOutcome::Failed => {
            let message = without_colors(case.message.trim());
            let reason = message.lines().next().unwrap_or("the test failed");
            CheckResult::fail(name, KIND, FindingKind::Invariant, reason)
                .observed_at(at)
                .evidence(TEST_MESSAGE, &*message)
                .evidence("details", tail(&without_colors(&case.details)))
                .evidence(PROGRAM_OUTPUT, tail(&without_colors(&case.output)))
        }
        _ => CheckResult::pass(name, KIND, "the test passed"),
    };
    result.guest_location = case.location;
    result.checked("1 test")
}

impl Checker for SuiteChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        self.has_begun |= matches!(observation.kind, ObservationKind::Phase(RunPhase::Ready));
        self.had_fault |= matches!(observation.kind, ObservationKind::FaultBegan { .. });
        let ObservationKind::Event { name, details } = &observation.kind else {
            return;
        };
        let index = details["command"].as_u64().filter(|_| name == SUITE_EVENT);
        let record = index.and_then(|index| self.commands.get_mut(usize::try_from(index).ok()?));
        let Some(record) = record.filter(|it| observation.node == Some(&it.command.node)) else {
            return;
        };
        match record.command.role {
            SuiteRole::Check { .. } if record.runs > 0 => {}
            _ if details.get("is_first").is_some() => record.add_text(details),
            SuiteRole::Load => record.end_load(details),
            SuiteRole::Check { .. } => {
                record.end_check(
                    details,
                    &ObservationRef::of(observation),
                    Arc::make_mut(&mut self.names),
                );
                self.has_failed |= record.results.iter().any(CheckResult::is_violated);
            }
        }
    }

    fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let of_command = |record: &CommandRecord| {
            let name = &record.command.name;
            match record.command.role {
                SuiteRole::Load if !self.has_begun && record.runs == 0 => {
                    vec![CheckResult::inconclusive(name, KIND, "it never started")]
                }
                SuiteRole::Load if self.had_fault || record.successes > 0 || record.runs == 0 => {
                    let runs = counted(record.runs, "finished run", "finished runs");
                    let checked = format!("{runs}, {} without an error", record.successes);
                    vec![
                        CheckResult::pass(name, KIND, "a load may fail during faults")
                            .checked(checked),
                    ]
                }
                SuiteRole::Check { .. } if record.runs == 0 => {
                    let why = end
                        .cut_short()
                        .unwrap_or("it did not run to its end".to_owned());
                    vec![CheckResult::inconclusive(name, KIND, why)]
                }
                _ => record.results.to_vec(),
            }
        };
        self.commands.iter().flat_map(of_command).collect()
    }
}
