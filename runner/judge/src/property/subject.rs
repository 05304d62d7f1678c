//! What `always`, `never`, `sometimes` and `eventually` are about: an SDK assertion or consoles.

use std::collections::BTreeSet;

use serde_json::Value;

use super::check_result::{CheckResult, ObservationRef, file_location};
use super::checker::ConsoleLine;
use super::observation::{
    AssertionHit, AssertionKind, AssertionSite, Observation, ObservationKind,
};
use super::pattern::ConsoleMatcher;
use crate::outcome::FileLocation;
use crate::outcome::time::counted;

/// An SDK assertion or consoles.
#[derive(Debug, Clone)]
pub enum CheckSubject {
    /// The SDK assertions with a message.
    Assertion(AssertionTracker),
    /// The consoles of some nodes.
    Console {
        /// What is looked for.
        matcher: ConsoleMatcher,
        /// The nodes.
        nodes: BTreeSet<String>,
    },
}

impl CheckSubject {
    /// Whether a line shows what is looked for; `None` if this is not about the line's console.
    #[must_use]
    pub fn matches(&self, line: &ConsoleLine<'_>) -> Option<bool> {
        match self {
            Self::Console { matcher, nodes } if nodes.contains(line.node) => {
                Some(matcher.matches(line))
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

/// Describes how often something happened that was reported `count` times; see [`reported`].
pub(super) fn at_least(count: u64) -> String {
    match count {
        1 => "at least once".to_owned(),
        _ => format!("at least {}", counted(count, "time", "times")),
    }
}

/// `312 lines of 3 consoles`.
pub(super) fn console_lines(lines: u64, consoles: usize) -> String {
    let consoles = counted(consoles as u64, "console", "consoles");
    format!("{} of {consoles}", counted(lines, "line", "lines"))
}

/// `40 published values from 3 nodes`.
pub(super) fn publications(values: u64, publishers: usize) -> String {
    let values = counted(values, "published value", "published values");
    format!(
        "{values} from {}",
        counted(publishers as u64, "node", "nodes")
    )
}

/// What is known of the SDK assertions with one message.
#[derive(Debug, Clone)]
pub struct AssertionTracker {
    message: String,
    site: Option<AssertionSite>,
}

impl AssertionTracker {
    /// Nothing is known yet.
    #[must_use]
    pub fn new(message: &str) -> Self {
        Self {
            message: message.to_owned(),
            site: None,
        }
    }

    /// Follows what the guests say; hands out an evaluation of this assertion.
    pub fn observe<'o>(&mut self, seen: &'o Observation<'_>) -> Option<&'o AssertionHit> {
        let (site, hit) = match &seen.kind {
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

    /// What the guest's source asks for, if a guest has the assertion.
    #[must_use]
    pub fn kind(&self) -> Option<AssertionKind> {
        self.site.as_ref().map(|site| site.kind)
    }

    /// Where the guest's source declares it.
    #[must_use]
    pub fn location(&self) -> Option<FileLocation> {
        let location = self.site.as_ref()?.location.as_ref()?;
        Some(file_location(location))
    }

    /// Why it was never seen: it was never reached, or no guest has it.
    #[must_use]
    pub fn absence_reason(&self) -> &'static str {
        if self.site.is_some() {
            "it was never reached"
        } else {
            "no guest has an assertion with this message"
        }
    }
}

/// Where an evaluation was seen, with what the guest said about it.
#[derive(Debug, Clone, PartialEq)]
pub struct EvidenceSample {
    /// When and where.
    pub seen: ObservationRef,
    /// A word for the text.
    pub label: &'static str,
    /// What was said, or the line of the console.
    pub text: String,
}

impl EvidenceSample {
    /// An evaluation.
    #[must_use]
    pub fn of_hit(observation: &Observation<'_>, hit: &AssertionHit) -> Self {
        Self {
            seen: ObservationRef::of(observation),
            label: "details",
            text: details(&hit.details),
        }
    }

    /// A line.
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

    /// Puts it into a judgement.
    #[must_use]
    pub fn attach_to(&self, result: CheckResult) -> CheckResult {
        result
            .observed_at(&self.seen)
            .evidence(self.label, &*self.text)
    }
}

/// What a guest says about something, as readable JSON; empty if it says nothing.
#[must_use]
pub fn details(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Object(map) if map.is_empty() => String::new(),
        _ => serde_json::to_string_pretty(value).unwrap_or_default(),
    }
}
