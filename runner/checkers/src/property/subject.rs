//! The subject of an `always`, `never`, `sometimes` or `eventually` property: an SDK assertion or a
//! console pattern.

use std::collections::BTreeSet;

use serde_json::Value;

use super::check_result::{CheckResult, ObservationRef, file_location};
use super::checker::ConsoleLine;
use super::observation::{
    AssertionHit, AssertionKind, AssertionSite, Observation, ObservationKind,
};
use super::pattern::{ConsoleMatcher, without_colors};
use crate::outcome::FileLocation;
use crate::outcome::time::counted;

/// An SDK assertion or a console pattern that a checker observes.
#[derive(Debug, Clone)]
pub enum CheckSubject {
    /// The SDK assertions with one message.
    Assertion(AssertionTracker),
    /// A pattern on the consoles of some nodes.
    Console {
        /// The compiled pattern.
        matcher: ConsoleMatcher,
        /// The nodes whose consoles are checked.
        nodes: BTreeSet<String>,
    },
}

impl CheckSubject {
    /// Whether `line` matches, or `None` if the subject does not cover that console.
    #[must_use]
    pub fn matches(&self, line: &ConsoleLine<'_>) -> Option<bool> {
        match self {
            Self::Console { matcher, nodes } if nodes.contains(line.node) => {
                let text = &*without_colors(line.text);
                let has_colors = text.len() < line.text.len();
                Some(
                    matcher.matches(line)
                        || has_colors && matcher.matches(&ConsoleLine { text, ..*line }),
                )
            }
            _ => None,
        }
    }

    /// Describes an amount of evidence: `count` reported evaluations, or lines.
    pub(super) fn describe_amount(&self, count: u64) -> String {
        match self {
            Self::Assertion(_) => reported(count),
            Self::Console { nodes, .. } => console_lines(count, nodes.len()),
        }
    }
}

/// Describes a number of messages about an assertion. SDKs report only some evaluations, such as the
/// first success and the first failures, so the number is a lower bound.
pub(super) fn reported(count: u64) -> String {
    counted(count, "reported evaluation", "reported evaluations")
}

/// Formats `count` as a lower bound, such as `at least 3 times`; see [`reported`].
pub(super) fn at_least(count: u64) -> String {
    match count {
        1 => "at least once".to_owned(),
        _ => format!("at least {}", counted(count, "time", "times")),
    }
}

/// Formats an amount of console evidence, such as `312 lines of 3 consoles`.
pub(super) fn console_lines(lines: u64, consoles: usize) -> String {
    let consoles = counted(consoles as u64, "console", "consoles");
    format!("{} of {consoles}", counted(lines, "line", "lines"))
}

/// Formats an amount of published values, such as `40 published values from 3 nodes`.
pub(super) fn publications(values: u64, publishers: usize) -> String {
    let values = counted(values, "published value", "published values");
    format!(
        "{values} from {}",
        counted(publishers as u64, "node", "nodes")
    )
}

/// Tracks the SDK assertions that have one message.
#[derive(Debug, Clone)]
pub struct AssertionTracker {
    message: String,
    site: Option<AssertionSite>,
}

impl AssertionTracker {
    /// Creates a tracker for `message`.
    #[must_use]
    pub fn new(message: &str) -> Self {
        Self {
            message: message.to_owned(),
            site: None,
        }
    }

    /// Handles an observation, and returns it if it is an evaluation of this assertion.
    pub fn observe<'o>(&mut self, observation: &'o Observation<'_>) -> Option<&'o AssertionHit> {
        let (site, hit) = match &observation.kind {
            ObservationKind::Catalog(site) => (site, None),
            ObservationKind::Assert(hit) => (&hit.site, Some(hit)),
            _ => return None,
        };
        if site.message != self.message {
            return None;
        }
        if self.site.is_none() {
            self.site = Some(site.clone());
        }
        hit
    }

    /// The assertion's kind, once a guest has declared it.
    #[must_use]
    pub fn kind(&self) -> Option<AssertionKind> {
        self.site.as_ref().map(|site| site.kind)
    }

    /// The assertion's location in the guest's source, if known.
    #[must_use]
    pub fn location(&self) -> Option<FileLocation> {
        let location = self.site.as_ref()?.location.as_ref()?;
        Some(file_location(location))
    }

    /// Explains why there was no evaluation: the assertion was never reached, or no guest declares
    /// it.
    #[must_use]
    pub fn absence_reason(&self) -> &'static str {
        if self.site.is_some() {
            "the assertion was never reached"
        } else {
            "no guest declares an assertion with this message"
        }
    }
}

/// An assertion evaluation or console line that is kept as evidence.
#[derive(Debug, Clone, PartialEq)]
pub struct EvidenceSample {
    /// The observation that it came from.
    pub seen: ObservationRef,
    /// The evidence label.
    pub label: &'static str,
    /// The assertion's details, or the console line.
    pub text: String,
}

impl EvidenceSample {
    /// Captures an assertion evaluation.
    #[must_use]
    pub fn of_hit(observation: &Observation<'_>, hit: &AssertionHit) -> Self {
        Self {
            seen: ObservationRef::of(observation),
            label: "details",
            text: details(&hit.details),
        }
    }

    /// Captures a console line.
    #[must_use]
    pub fn of_line(line: &super::checker::ConsoleLine<'_>) -> Self {
        let seen = ObservationRef {
            seq: line.seq,
            time_ns: line.time_ns,
            node: Some(line.node.to_owned()),
        };
        Self {
            seen,
            label: "console",
            text: line.text.to_owned(),
        }
    }

    /// Adds the sample to a result as its deciding observation and evidence.
    #[must_use]
    pub fn attach_to(&self, result: CheckResult) -> CheckResult {
        result
            .observed_at(&self.seen)
            .evidence(self.label, &*self.text)
    }
}

/// Pretty-prints a guest's JSON details. Null and `{}` give an empty string.
#[must_use]
pub fn details(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Object(map) if map.is_empty() => String::new(),
        // As JSON, a program's output or a stack trace would be one escaped line.
        Value::Object(map)
            if map
                .values()
                .any(|it| it.as_str().is_some_and(|text| text.contains('\n'))) =>
        {
            let entry = |(key, value): (&String, &Value)| match value.as_str() {
                Some(text) if text.contains('\n') => {
                    format!("{key}:\n  {}", text.trim_end().replace('\n', "\n  "))
                }
                _ => format!("{key}: {value}"),
            };
            Vec::from_iter(map.iter().map(entry)).join("\n")
        }
        _ => serde_json::to_string_pretty(value).unwrap_or_default(),
    }
}
