//! The `assertions` checker, which reports each SDK assertion in the guests as a separate property.
//!
//! | kind | passes | fails |
//! |---|---|---|
//! | always | true at every evaluation | false once, or never reached |
//! | always-or-unreachable | true at every evaluation, if any | false once |
//! | sometimes | true once | never true, or never reached |
//! | reachable | reached | never reached |
//! | unreachable | never reached | reached |
//!
//! "Never" means in none of the runs, which [`super::tally::ReachabilityTally`] resolves. In a run
//! that stopped early, an unreached assertion is inconclusive. All sites with the same message and
//! kind form one property, across source locations and processes.

use std::collections::{BTreeMap, BTreeSet};

use super::always::mark_unreached;
use super::check_result::{CheckResult, file_location};
use super::checker::{Checker, RunEnd};
use super::observation::{
    AssertionHit, AssertionKind, AssertionSite, Observation, ObservationKind,
};
use super::subject::{EvidenceSample, at_least, reported};
use crate::outcome::time::human_duration;
use crate::outcome::{FindingKind, PropertyKind, PropertyOrigin, Verdict};

/// Maximum number of distinct assertions that are checked. A guest could otherwise declare any
/// number.
pub const MAX_ASSERTIONS: usize = 10_000;

/// Checks all selected SDK assertions.
#[derive(Debug, Clone)]
pub struct AssertionsChecker {
    name: String,
    only: BTreeSet<String>,
    except: BTreeSet<String>,
    /// The names of the scenario's own properties, which assertions must not reuse.
    reserved_names: BTreeSet<String>,
    known: BTreeMap<(String, AssertionKind), AssertionState>,
    too_many: bool,
    failed: bool,
    /// Report only violated assertions.
    violations_only: bool,
    /// An assertion that is reported even then, because a regression test needs to see it pass.
    regression: Option<String>,
}

#[derive(Debug, Clone)]
struct AssertionState {
    site: AssertionSite,
    held: u64,
    failed: u64,
    first_held: Option<EvidenceSample>,
    first_failed: Option<EvidenceSample>,
}

impl AssertionsChecker {
    /// Creates a checker for the assertions whose message is in `only` (all if it is empty) and not
    /// in `except`. The last argument holds the names of the other properties.
    #[must_use]
    pub fn new(
        name: &str,
        only: &[String],
        except: &[String],
        reserved_names: BTreeSet<String>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            only: only.iter().cloned().collect(),
            except: except.iter().cloned().collect(),
            reserved_names,
            known: BTreeMap::new(),
            too_many: false,
            failed: false,
            violations_only: false,
            regression: None,
        }
    }

    /// Creates a checker that reports only violations, for scenarios without an `assertions`
    /// property. It ignores the messages in `decided`, which the scenario's properties already
    /// cover.
    #[must_use]
    pub fn for_violations_only(decided: &[String], reserved_names: BTreeSet<String>) -> Self {
        Self {
            violations_only: true,
            ..Self::new("assertions", &[], decided, reserved_names)
        }
    }

    pub(super) fn reporting(self, regression: Option<String>) -> Self {
        Self { regression, ..self }
    }

    /// The state of a selected assertion. The first `violated` one is admitted even beyond the limit, so
    /// that the limit never hides a failure.
    fn state(&mut self, site: &AssertionSite, violated: bool) -> Option<&mut AssertionState> {
        let selected = self.only.is_empty() || self.only.contains(&site.message);
        if !selected || self.except.contains(&site.message) {
            return None;
        }
        let key = (site.message.clone(), site.kind);
        let limit = MAX_ASSERTIONS + usize::from(violated);
        if self.known.len() >= limit && !self.known.contains_key(&key) {
            self.too_many = true;
            return None;
        }
        let state = self.known.entry(key).or_insert_with(|| AssertionState {
            site: site.clone(),
            held: 0,
            failed: 0,
            first_held: None,
            first_failed: None,
        });
        Some(state)
    }

    fn evaluate(&mut self, observation: &Observation<'_>, hit: &AssertionHit) {
        // Reaching an `unreachable` assertion violates it, whatever the condition.
        let condition = match hit.site.kind {
            AssertionKind::Unreachable => false,
            AssertionKind::Reachable => true,
            _ => hit.condition,
        };
        let violated = !condition && hit.site.kind != AssertionKind::Sometimes;
        let Some(state) = self.state(&hit.site, violated) else {
            return;
        };
        let sample = || EvidenceSample::of_hit(observation, hit);
        if condition {
            state.held += 1;
            state.first_held.get_or_insert_with(sample);
        } else {
            state.failed += 1;
            state.first_failed.get_or_insert_with(sample);
            self.failed |= violated;
        }
    }

    /// Chooses a property name that is not yet in use, based on the assertion's message.
    fn property_name(
        &self,
        message: &str,
        kind: AssertionKind,
        used: &mut BTreeSet<String>,
    ) -> String {
        let mut name = message.to_owned();
        if used.contains(&name) || self.reserved_names.contains(&name) {
            name = format!("{message} ({})", property_kind(kind).name());
        }
        while used.contains(&name) || self.reserved_names.contains(&name) {
            name.push('\'');
        }
        used.insert(name.clone());
        name
    }

    /// Adds inconclusive results for expected assertions that no guest declared, and for exceeding
    /// the limit.
    fn report_missing(&self, end: &RunEnd, out: &mut Vec<CheckResult>) {
        let why = end
            .cut_short()
            .map_or(String::new(), |why| format!("; {why}"));
        if self.known.is_empty() && self.only.is_empty() {
            let reason = format!("no guest declared any SDK assertion{why}");
            out.push(CheckResult::inconclusive(
                &self.name,
                PropertyKind::Always,
                reason,
            ));
        }
        if self.too_many {
            let reason = format!(
                "the guests declared more than {MAX_ASSERTIONS} assertions; the rest were \
                 not checked"
            );
            out.push(CheckResult::inconclusive(
                &self.name,
                PropertyKind::Always,
                reason,
            ));
        }
        for message in &self.only {
            if !self.known.keys().any(|(known, _)| known == message) {
                let name = format!("{}: {message}", self.name);
                let reason = format!("no guest declares an assertion with this message{why}");
                out.push(CheckResult::inconclusive(
                    &name,
                    PropertyKind::Always,
                    reason,
                ));
            }
        }
    }
}

impl Checker for AssertionsChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::Catalog(site) => {
                self.state(site, false);
            }
            ObservationKind::Assert(hit) => self.evaluate(observation, hit),
            _ => {}
        }
    }

    fn has_failed(&self) -> bool {
        self.failed
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let mut used = BTreeSet::new();
        let mut out = Vec::new();
        for ((message, kind), state) in &self.known {
            let name = self.property_name(message, *kind, &mut used);
            let mut result = state
                .result(&name, end)
                .with_counts(state.held, state.failed)
                .checked(reported(state.held + state.failed));
            result.origin = PropertyOrigin::Sdk;
            result.message = Some(message.clone());
            result.guest_location = state.site.location.as_ref().map(file_location);
            out.push(result);
        }
        match self.violations_only {
            true => out.retain(|result| {
                result.is_violated()
                    || result.verdict == Verdict::Pass
                        && self.regression.as_ref() == Some(&result.name)
            }),
            false => self.report_missing(end, &mut out),
        }
        out
    }
}

impl AssertionState {
    fn result(&self, name: &str, end: &RunEnd) -> CheckResult {
        let kind = property_kind(self.site.kind);
        match (self.site.kind, &self.first_held, &self.first_failed) {
            (AssertionKind::Sometimes | AssertionKind::Reachable, Some(sample), _) => {
                let time = human_duration(sample.seen.time_ns);
                let reason = format!("first satisfied on {} at {time}", sample.seen.node_name());
                sample.attach_to(CheckResult::pass(name, kind, reason))
            }
            (AssertionKind::Sometimes, None, Some(_)) => never_held(
                name,
                kind,
                end,
                "the assertion was reached, but was never true",
            ),
            (_, _, Some(sample)) => {
                let what = match self.site.kind {
                    AssertionKind::Unreachable => "reached",
                    _ => "false",
                };
                let reason = format!(
                    "the assertion was {what} {}, first on {}",
                    at_least(self.failed),
                    sample.seen.node_name()
                );
                sample.attach_to(CheckResult::fail(
                    name,
                    kind,
                    FindingKind::Invariant,
                    reason,
                ))
            }
            (AssertionKind::Unreachable, _, None) => {
                CheckResult::pass(name, kind, "the assertion was never reached")
            }
            (_, Some(_), None) => CheckResult::pass(name, kind, "every evaluation was true"),
            (AssertionKind::AlwaysOrUnreachable, None, None) => CheckResult::pass(
                name,
                kind,
                "the assertion was never reached, which is allowed",
            ),
            (_, None, None) => never_held(name, kind, end, "the assertion was never reached"),
        }
    }
}

fn never_held(name: &str, kind: PropertyKind, end: &RunEnd, what: &str) -> CheckResult {
    mark_unreached(match end.cut_short() {
        Some(why) => CheckResult::inconclusive(name, kind, format!("{what}; {why}")),
        None => CheckResult::fail(name, kind, FindingKind::Unreached, what).at(end.time_ns),
    })
}

/// The property kind under which an assertion is reported.
#[must_use]
pub const fn property_kind(kind: AssertionKind) -> PropertyKind {
    match kind {
        AssertionKind::Always => PropertyKind::Always,
        AssertionKind::AlwaysOrUnreachable => PropertyKind::AlwaysOrUnreachable,
        AssertionKind::Sometimes => PropertyKind::Sometimes,
        AssertionKind::Reachable => PropertyKind::Reachable,
        AssertionKind::Unreachable => PropertyKind::Unreachable,
    }
}
