//! `progress`: a published value grows again in time.
//!
//! What has to grow is the highest value of all selected nodes: a node that catches up with the
//! others is no progress of the system. To ask it of one node, select that node alone. A first value
//! is not growth: if none was published before the window, a later one has to exceed it.

use std::collections::BTreeSet;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::observation::{Observation, ObservationKind, PublishedValue};
use super::subject::publications;
use super::window::DeadlineWindow;
use crate::outcome::{FindingKind, PropertyKind};
use chaosrun_language::plan::property::DeadlineStart;

const KIND: PropertyKind = PropertyKind::Liveness;

/// The checker.
#[derive(Debug, Clone)]
pub struct ProgressChecker {
    name: String,
    value: String,
    nodes: BTreeSet<String>,
    /// The nodes that have published the value.
    publishers: BTreeSet<String>,
    window: DeadlineWindow,
    highest: Option<(i128, ObservationRef)>,
    /// The highest when the window opened, or else the first one in it.
    base: Option<i128>,
    /// Whether `base` was published in the window.
    base_is_late: bool,
    increase: Option<ValueIncrease>,
    texts: u64,
    published: u64,
    missed: bool,
}

#[derive(Debug, Clone)]
struct ValueIncrease {
    seen: ObservationRef,
    value: i128,
}

impl ProgressChecker {
    /// Judges a value of some nodes in a window.
    #[must_use]
    pub fn new(
        name: &str,
        value: &str,
        nodes: BTreeSet<String>,
        within_ns: u64,
        after: DeadlineStart,
    ) -> Self {
        Self {
            name: name.to_owned(),
            value: value.to_owned(),
            nodes,
            publishers: BTreeSet::new(),
            window: DeadlineWindow::new(after, within_ns),
            highest: None,
            base: None,
            base_is_late: false,
            increase: None,
            texts: 0,
            published: 0,
            missed: false,
        }
    }

    fn publish(&mut self, observation: &Observation<'_>, value: &PublishedValue) {
        self.published += 1;
        self.publishers.extend(observation.node.map(str::to_owned));
        let PublishedValue::Number(number) = value else {
            self.texts += 1;
            return;
        };
        if self
            .highest
            .as_ref()
            .is_none_or(|(highest, _)| number > highest)
        {
            self.highest = Some((*number, ObservationRef::of(observation)));
        }
        if self.base.is_none() && self.window.contains(observation.time_ns) {
            self.base = Some(*number);
            self.base_is_late = true;
        }
        let grows = self.base.is_some_and(|base| *number > base);
        if grows && self.increase.is_none() && self.window.contains(observation.time_ns) {
            self.increase = Some(ValueIncrease {
                seen: ObservationRef::of(observation),
                value: *number,
            });
        }
    }

    fn missed_deadline(&self) -> CheckResult {
        let deadline = self.window.describe();
        let reason = match (&self.highest, self.base) {
            (Some((_, observation)), Some(base))
                if self.window.opened_ns() < Some(observation.time_ns) =>
            {
                format!("did not grow beyond {base} {deadline}, only later")
            }
            (_, Some(base)) => format!("did not grow beyond {base} {deadline}"),
            (_, None) => format!("was not published {deadline}"),
        };
        let failed = CheckResult::fail(&self.name, KIND, FindingKind::Liveness, reason);
        let failed = match &self.highest {
            Some((value, observation)) => failed.observed_at(observation).evidence(
                "highest value",
                format!("{} = {value}, by {}", self.value, observation.node_name()),
            ),
            None => failed,
        };
        failed.at(self.window.deadline_ns())
    }
}

impl Checker for ProgressChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if self.window.observe(observation) {
            self.base = self.highest.as_ref().map(|(value, _)| *value);
            self.base_is_late = false;
            self.increase = None;
        }
        if let ObservationKind::Publish { key, value } = &observation.kind
            && *key == self.value
            && observation
                .node
                .is_some_and(|node| self.nodes.contains(node))
        {
            self.publish(observation, value);
        }
    }

    fn advance(&mut self, now_ns: u64) {
        let comparable = self.published > self.texts && !self.base_is_late;
        self.missed |= self.window.is_over(now_ns) && self.increase.is_none() && comparable;
    }

    fn has_failed(&self) -> bool {
        self.missed
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let inconclusive = |reason: String| CheckResult::inconclusive(&self.name, KIND, reason);
        let unsettled = end.cut_short().filter(|_| !self.window.is_final());
        let result = match (&self.increase, self.window.inconclusive_reason(end)) {
            (Some(_), _) if unsettled.is_some() => inconclusive(unsettled.unwrap_or_default()),
            (Some(grown), _) => {
                let when = self.window.describe_elapsed(grown.seen.time_ns);
                let base = self
                    .base
                    .map_or(String::new(), |base| format!("from {base} "));
                let reason = format!("grew {base}to {}, {when}", grown.value);
                CheckResult::pass(&self.name, KIND, reason).observed_at(&grown.seen)
            }
            (None, Some(why)) => inconclusive(format!("did not grow; {why}")),
            (None, None) if self.published == 0 => {
                inconclusive(format!("no selected node published `{}`", self.value))
            }
            (None, None) if self.texts == self.published => inconclusive(format!(
                "`{}` is always a text, which does not grow",
                self.value
            )),
            (None, None) if self.base_is_late => inconclusive(format!(
                "`{}` was first published {}, and did not grow in the rest of that time",
                self.value,
                self.window.describe()
            )),
            (None, None) => self.missed_deadline(),
        };
        let grown = u64::from(self.increase.is_some());
        let checked = publications(self.published, self.publishers.len());
        vec![result.with_counts(grown, 1 - grown).checked(checked)]
    }
}
