//! Tracking of guest output that was dropped or could not be parsed. Such output may have contained
//! a violation, so it makes the run inconclusive.

use chaosrun_faults::completeness_result;
use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::input::InputStatus;
use chaosrun_vmm::world::WorldCounters;

use super::rate_limit::BYTES_PER_SECOND;
use crate::outcome::model::{ErrorCause, ToolError};
use crate::outcome::text::short_line;
use crate::outcome::time::{counted, human_duration, thousands};
use crate::outcome::{PropertyKind, PropertyOrigin, Verdict};
use crate::plan::Plan;
use crate::plan::model::ConsolePattern;
use crate::plan::property::{PropertyCheck, PropertySubject};
use crate::property::CheckResult;
use crate::property::checker::ConsoleLine;
use crate::property::lines::{MAX_JOINED_BYTES, OVERLAP_BYTES};

/// The name of the built-in property that reports lost evidence.
const PROPERTY: &str = "all evidence is read";
/// A JSON object that has been incomplete for this long is considered stalled rather than still
/// being written.
const STALLED_NS: u64 = 100_000_000;
/// What Antithesis's SDKs log when they cannot open, truncate or chmod their output, with the language.
/// They discard all messages afterwards.
const SDK_COMPLAINTS: [(&str, &str); 2] = [
    ("[* antithesis-sdk-go *] Failed to ", "Go"),
    ("[* antithesis-sdk-cpp *] Failed to ", "C++"),
];
/// The limit on incomplete objects tracked per node. Guests choose the names of their sources.
const MAX_PARTIAL: usize = 1024;
/// The limit on unchecked histories that notes name.
const MAX_UNCHECKED: usize = 8;

/// The evidence lost so far, per node.
#[derive(Debug, Clone)]
pub(crate) struct LostEvidence {
    nodes: Vec<NodeLosses>,
    /// The histories that guests record and no property names.
    unchecked: BTreeSet<String>,
}

#[derive(Debug, Clone, Default)]
struct NodeLosses {
    count: u64,
    first_cause: Option<String>,
    /// Since when each program's JSON object has been incomplete.
    partial: BTreeMap<String, u64>,
    /// The length of the current console line. `None` if no property could miss a match in an
    /// overlong line.
    line_bytes: Option<usize>,
}

impl LostEvidence {
    pub fn new(plan: &Plan) -> Self {
        let nodes = plan.nodes.iter().map(|node| NodeLosses {
            line_bytes: has_forbidden_regex(plan, &node.name).then_some(0),
            ..NodeLosses::default()
        });
        Self {
            nodes: nodes.collect(),
            unchecked: BTreeSet::new(),
        }
    }

    /// Counts lines or messages that were dropped.
    pub fn add(&mut self, node: usize, count: u64, cause: &str) {
        let losses = &mut self.nodes[node];
        losses.count = losses.count.saturating_add(count);
        losses.first_cause.get_or_insert_with(|| cause.to_owned());
    }

    /// Records that a guest logged a step of the history `name`.
    pub fn history_step(&mut self, plan: &Plan, name: &str) {
        let is_checked = plan
            .properties
            .iter()
            .any(|property| property.check.history() == Some(name));
        if !is_checked && self.unchecked.len() < MAX_UNCHECKED && !self.unchecked.contains(name) {
            self.unchecked.insert(name.to_owned());
        }
    }

    /// A note for each history that no property checks. The scenario did not ask for a check, so
    /// the verdict stands.
    pub fn unchecked_histories(&self) -> impl Iterator<Item = String> {
        self.unchecked.iter().map(|name| {
            format!(
                "the history `{}` was recorded but not checked; name it in a `history` property",
                short_line(name)
            )
        })
    }

    /// Handles init's report about the output of its programs. Returns the cause if lines were
    /// dropped.
    pub fn update(&mut self, time_ns: u64, node: usize, status: InputStatus) -> Option<String> {
        let partial = &mut self.nodes[node].partial;
        match status {
            InputStatus::Unreadable {
                source,
                count,
                reason,
            } => {
                let cause = format!("{source}: {reason}");
                self.add(node, count, &cause);
                return Some(cause);
            }
            InputStatus::Partial { source } if partial.len() < MAX_PARTIAL => {
                partial.insert(source, time_ns);
            }
            InputStatus::Complete { source } => {
                partial.remove(&source);
            }
            _ => {}
        }
        None
    }

    /// Forgets a node's incomplete lines when it goes down. A crash may cut a line short without
    /// losing evidence.
    pub fn node_stopped(&mut self, node: usize) {
        self.nodes[node].partial.clear();
    }

    /// Counts a console line that reports a loss, or that is too long to be matched as a whole.
    pub fn console_line(&mut self, node: usize, line: &ConsoleLine<'_>) {
        for (complaint, language) in SDK_COMPLAINTS {
            if line.ended && line.text.contains(complaint) {
                let cause = format!(
                    "Antithesis's {language} SDK cannot use its output file, and discards all its \
                     assertions; on `tiny` kernels that file is a pipe"
                );
                self.add(node, 1, &cause);
            }
        }
        let Some(bytes) = self.nodes[node].line_bytes.as_mut().filter(|_| line.ended) else {
            return;
        };
        let before = if line.continued { *bytes } else { 0 };
        *bytes = before.saturating_sub(OVERLAP_BYTES) + line.text.len();
        if before <= MAX_JOINED_BYTES && *bytes > MAX_JOINED_BYTES {
            let limit = MAX_JOINED_BYTES >> 20;
            let cause = format!(
                "a console line over {limit} MiB is matched against patterns only in pieces"
            );
            self.add(node, 1, &cause);
        }
    }

    /// Adds an inconclusive result for the losses, and makes failures for unreached properties
    /// inconclusive too. `end_ns` is the end of the run, if it completed.
    pub fn apply(&self, plan: &Plan, end_ns: Option<u64>, results: &mut Vec<CheckResult>) {
        let mut causes = Vec::new();
        for (node, losses) in plan.nodes.iter().zip(&self.nodes) {
            if let Some(cause) = &losses.first_cause {
                let lost = counted(losses.count, "line or message", "lines or messages");
                causes.push(format!(
                    "{lost} from {} could not be read (first: {cause})",
                    node.name
                ));
            }
            for (source, since_ns) in &losses.partial {
                if end_ns.is_some_and(|end| end.saturating_sub(*since_ns) >= STALLED_NS) {
                    causes.push(format!(
                        "the JSON line that {source} on {} began at {} could not be read because the rest \
                         never came; flush after each line",
                        node.name,
                        human_duration(*since_ns)
                    ));
                }
            }
        }
        if causes.is_empty() {
            return;
        }
        for result in results
            .iter_mut()
            .filter(|j| j.unreached && j.verdict == Verdict::Fail)
        {
            (result.verdict, result.failure) = (Verdict::Inconclusive, None);
            result
                .reason
                .push_str("; it may be in the evidence that was lost");
        }
        results.push(completeness_result(
            PROPERTY,
            Verdict::Inconclusive,
            &causes.join("; "),
        ));
    }
}

/// Whether a `never` property looks for a regular expression on a node's console.
fn has_forbidden_regex(plan: &Plan, node: &str) -> bool {
    plan.properties.iter().any(|property| {
        matches!(
            &property.check,
            PropertyCheck::Never {
                subject: PropertySubject::Console { pattern: ConsolePattern::Regex(_), on }
            }
                if plan.node_sets.get(on).is_none_or(|set| set.iter().any(|name| name == node))
        )
    })
}

/// Why a run was not fully checked, according to its [`completeness_result`]s. Gaps that another
/// seed can fill do not count.
pub(crate) fn incomplete_reason(results: &[CheckResult]) -> Option<String> {
    let is_own =
        |j: &&CheckResult| j.origin == PropertyOrigin::BuiltIn && j.kind == PropertyKind::Always;
    let mut own = results.iter().filter(is_own);
    let gap = own.find(|j| j.verdict == Verdict::Inconclusive && !j.unreached)?;
    Some(gap.reason.clone())
}

/// Errors for guest output that exceeded a limit and was not checked, which prevent a pass.
/// `dropped` counts each node's dropped SDK messages.
pub fn flood_errors(plan: &Plan, dropped: &[u64], counters: &WorldCounters) -> Vec<ToolError> {
    let mut errors = Vec::new();
    let mut add = |message: String| {
        errors.push(ToolError {
            cause: ErrorCause::Interrupted,
            code: "chaosrun::run::flood".to_owned(),
            message,
            help: Some("the dropped output was not checked, so the run cannot pass".to_owned()),
        });
    };
    for (index, node) in plan.nodes.iter().enumerate() {
        let dropped = dropped[index];
        if dropped > 0 {
            let messages = counted(dropped, "SDK message was", "SDK messages were");
            let limit = BYTES_PER_SECOND >> 20;
            let name = &node.name;
            add(format!(
                "{name} sent more than {limit} MiB per second of virtual time: {messages} dropped"
            ));
        }
        let Some(counters) = counters.nodes.get(index) else {
            continue;
        };
        if counters.outputs_lost > 0 {
            let name = &node.name;
            let lost = thousands(counters.outputs_lost);
            add(format!(
                "{name} exceeded the output limit of one simulation window: {lost} frames \
                 and SDK messages were lost"
            ));
        }
        if counters.console_lost > 0 {
            let name = &node.name;
            let lost = thousands(counters.console_lost);
            add(format!(
                "{name} exceeded the console limit of one simulation window: {lost} bytes were lost"
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sample_plan;
    use crate::run::logs::console::ConsoleReader;

    /// Why a run with this property and this console output is inconclusive.
    fn loss_reason(property: &str, output: &str) -> Option<String> {
        let text = format!(
            r#"scenario "e" schema=1 {{
                guest "app" binary="app"; node "n" {{ guest "app"; }}; properties {{ {property}; }}
            }}"#
        );
        let plan = sample_plan(&text);
        let mut lost = LostEvidence::new(&plan);
        ConsoleReader::new("n").push(0, output.as_bytes(), |line| lost.console_line(0, line));
        let mut results = Vec::new();
        lost.apply(&plan, Some(0), &mut results);
        incomplete_reason(&results)
    }

    #[test]
    fn a_console_line_too_long_to_join_is_a_loss_only_for_a_forbidden_regex() {
        let regex = r#"never console="/a.*b/""#;
        let line = |bytes: usize| "x".repeat(bytes) + "\n";
        assert_eq!(loss_reason(regex, &line(MAX_JOINED_BYTES).repeat(2)), None);
        let long = line(2 * MAX_JOINED_BYTES);
        assert!(
            loss_reason(regex, &long)
                .unwrap()
                .starts_with("1 line or message from n")
        );
        assert_eq!(loss_reason(r#"never console="ab""#, &long), None);
    }

    #[test]
    fn an_sdk_that_gives_up_on_the_pipe_is_a_loss() {
        for (sdk, action, name) in [
            ("go", "truncate file at", "Go SDK"),
            ("go", "open path", "Go SDK"),
            ("cpp", "set permissions for path", "C++ SDK"),
        ] {
            let log =
                format!("[* antithesis-sdk-{sdk} *] Failed to {action} /run/chaosrun/sdk.jsonl\n");
            assert!(loss_reason("assertions", &log).unwrap().contains(name));
        }
        assert_eq!(
            loss_reason("assertions", "Failed to open path /etc/app\n"),
            None
        );
    }
}
