//! The shared driver of history checkers. It records a history, runs a [`HistoryAnalysis`] on it, and turns
//! the anomalies into a verdict with evidence.

use std::collections::BTreeMap;

use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::history::{ClientOperation, HistoryRecorder};
use super::observation::Observation;
use crate::outcome::finding::ANSWERED_BY;
use crate::outcome::signature::ALSO;
use crate::outcome::{CycleStep, FindingKind, PropertyKind};

/// Completed operations before the first check. The history is rechecked whenever that count doubles,
/// so a violation ends a run early and the total work stays linear.
const FIRST_CHECK: usize = 64;

/// A violation of a history's model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    /// The anomaly's name, such as `G1a`.
    pub name: &'static str,
    /// A one-line explanation.
    pub why: String,
    /// The operations involved, as indices into the checked slice.
    pub txns: Vec<usize>,
    /// One line for each edge of the dependency cycle; empty if the anomaly is not a cycle.
    pub proof: Vec<String>,
}

impl Anomaly {
    /// Creates an anomaly that is not a cycle.
    pub fn new(
        name: &'static str,
        why: String,
        operations: impl IntoIterator<Item = usize>,
    ) -> Self {
        Self {
            name,
            why,
            txns: operations.into_iter().collect(),
            proof: Vec::new(),
        }
    }
}

/// The result of analyzing a history.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct HistoryFindings {
    /// One example of each kind of anomaly, the most important first.
    pub anomalies: Vec<Anomaly>,
    /// The weakest isolation levels that the anomalies violate.
    pub violated_levels: Vec<&'static str>,
    /// Why the history cannot pass even without an anomaly.
    pub undecided: Option<String>,
    /// What a pass means.
    pub summary: String,
    /// The number of keys in the history.
    pub keys: usize,
    /// What a pass lets go, with the counts.
    pub excuses: BTreeMap<&'static str, u64>,
}

impl HistoryFindings {
    /// Adds an anomaly, unless there already is one of its kind.
    pub fn add(&mut self, anomaly: Anomaly) {
        if self
            .anomalies
            .iter()
            .all(|known| known.name != anomaly.name)
        {
            self.anomalies.push(anomaly);
        }
    }
}

/// A check of a whole history. Wrap it in a [`HistoryChecker`] to get a [`Checker`].
pub trait HistoryAnalysis: Clone + Send + Sync + 'static {
    /// The singular noun for an operation in reports.
    const NOUN: &'static str = "operation";

    /// Follows the run, if the analysis depends on more than the history.
    fn observe(&mut self, _observation: &Observation<'_>) {}

    /// Analyzes `operations`, which are in invocation order. Unless the history `is_complete`, it must
    /// report only anomalies that no later record could explain.
    fn analyze(&self, operations: &[ClientOperation], is_complete: bool) -> HistoryFindings;

    /// The kind of property that reports show.
    fn kind(&self) -> PropertyKind {
        PropertyKind::History
    }
}

/// Checks one history with an analysis.
#[derive(Debug, Clone)]
pub struct HistoryChecker<A> {
    name: String,
    analysis: A,
    recorder: HistoryRecorder,
    completed: usize,
    next_check: usize,
    /// The findings of the latest check.
    findings: HistoryFindings,
}

impl<A: HistoryAnalysis> HistoryChecker<A> {
    /// Creates the checker of the property `name`.
    pub fn new(name: &str, history: &str, analysis: A) -> Self {
        Self {
            name: name.to_owned(),
            analysis,
            recorder: HistoryRecorder::new(history),
            completed: 0,
            next_check: FIRST_CHECK,
            findings: HistoryFindings::default(),
        }
    }

    /// Configures the checker for a history file, which has no run to end early and its own size limit.
    pub(super) fn set_offline(&mut self) {
        self.next_check = usize::MAX;
        self.recorder.remove_size_limit();
    }

    fn failed(&self, first: &Anomaly) -> CheckResult {
        let operations = self.recorder.operations();
        let kind = self.analysis.kind();
        let mut failed = CheckResult::fail(&self.name, kind, FindingKind::Invariant, &first.why);
        let involved = first.txns.iter().copied();
        let latest = involved.clone().max_by_key(|at| operations[*at].returned);
        if let Some(last) = latest {
            failed = failed.decided_by(operations, last, involved);
        }
        failed = failed
            .anomaly(first.name)
            .evidence(&format!("{}s", A::NOUN), self.lines(first).join("\n"))
            .evidence("cycle", first.proof.join("\n"));
        self.attach_cycle(&mut failed, first);
        let levels = self.findings.violated_levels.join(", ");
        failed = failed.evidence("weakest level violated", levels);
        for other in &self.findings.anomalies[1..] {
            let lines = [
                vec![other.why.clone()],
                self.lines(other),
                other.proof.clone(),
            ];
            failed = failed.evidence(&format!("{ALSO}{}", other.name), lines.concat().join("\n"));
            self.attach_cycle(&mut failed, other);
        }
        let server = latest.and_then(|at| self.recorder.server(at));
        failed.evidence(ANSWERED_BY, server.unwrap_or_default())
    }

    /// An anomaly's operations, numbered if its proof refers to them.
    fn lines(&self, anomaly: &Anomaly) -> Vec<String> {
        let line = |(number, at): (usize, &usize)| {
            let line = self.recorder.line(*at);
            match anomaly.proof.is_empty() {
                true => line,
                false => format!("T{number}  {line}"),
            }
        };
        (1..).zip(&anomaly.txns).map(line).collect()
    }

    /// Adds the structured form of an anomaly's cycle to the latest evidence.
    fn attach_cycle(&self, result: &mut CheckResult, anomaly: &Anomaly) {
        /// Longer cycles are not readable as a picture, and would bloat the report.
        const MAX_DRAWN: usize = 32;
        let step = |(at, dependency): (&usize, &String)| CycleStep {
            transaction: self.recorder.to_report(*at),
            dependency: dependency.clone(),
        };
        if let Some(evidence) = result.evidence.last_mut()
            && anomaly.proof.len() <= MAX_DRAWN
        {
            evidence.cycle = anomaly.txns.iter().zip(&anomaly.proof).map(step).collect();
        }
    }
}

impl<A: HistoryAnalysis> Checker for HistoryChecker<A> {
    fn observe(&mut self, observation: &Observation<'_>) {
        self.analysis.observe(observation);
        if self.recorder.observe(observation).is_none() {
            return;
        }
        self.completed += 1;
        if self.completed >= self.next_check && !self.has_failed() {
            self.next_check = self.completed * 2;
            self.findings = self.analysis.analyze(self.recorder.operations(), false);
        }
    }

    fn has_failed(&self) -> bool {
        !self.findings.anomalies.is_empty()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let operations = self.recorder.operations();
        let kind = self.analysis.kind();
        let cut = end.cut_short();
        let unusable = self.recorder.inconclusive_reason();
        let is_complete = cut.is_none() && unusable.is_none();
        let last = self.analysis.analyze(operations, is_complete);
        // The anomaly that was found first stays first, unless it is a cycle that a lost write explains.
        last.anomalies
            .into_iter()
            .for_each(|anomaly| self.findings.add(anomaly));
        let anomalies = &mut self.findings.anomalies;
        if anomalies
            .first()
            .is_some_and(|first| !first.proof.is_empty())
        {
            anomalies.sort_by_cached_key(|anomaly| anomaly.name != "lost");
        }
        self.findings.violated_levels = last.violated_levels;
        let result = match (self.findings.anomalies.first(), unusable.or(last.undecided)) {
            (Some(first), _) => self.failed(first),
            (None, Some(why)) => {
                let cut = cut.map_or(String::new(), |cut| format!("; {cut}"));
                CheckResult::inconclusive(&self.name, kind, format!("{why}{cut}"))
            }
            (None, None) => {
                let passed = CheckResult::pass(&self.name, kind, last.summary);
                last.excuses.iter().fold(passed, |passed, (what, count)| {
                    passed.excusing(what, *count)
                })
            }
        };
        vec![self.recorder.annotate(result, A::NOUN, last.keys)]
    }
}
