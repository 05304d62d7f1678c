//! `assertions`: every SDK assertion of the guests is a property of its own.
//!
//! | kind | passes | fails |
//! |---|---|---|
//! | always | true at each evaluation | false once, or never reached |
//! | always-or-unreachable | true at each evaluation, if any | false once |
//! | sometimes | true once | never true, or never reached |
//! | reachable | reached | never reached |
//! | unreachable | never reached | reached |
//!
//! What was never reached was not reached in all runs together; [`super::tally::ReachabilityTally`] settles that.
//! In a run that was cut short it is inconclusive. Sites with the same message and kind are one
//! property, wherever they are and however many processes have them.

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

/// How many different assertions are judged. Guests could make up any number of them.
pub const MAX_ASSERTIONS: usize = 10_000;

/// The checker of all assertions.
#[derive(Debug, Clone)]
pub struct AssertionsChecker {
    name: String,
    only: BTreeSet<String>,
    except: BTreeSet<String>,
    /// Names that the scenario's own properties have.
    reserved_names: BTreeSet<String>,
    known: BTreeMap<(String, AssertionKind), AssertionState>,
    too_many: bool,
    failed: bool,
    /// Whether only those are told of that are violated.
    violations_only: bool,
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
    /// Judges the assertions with the messages `only`, or all if there are none, and not `except`.
    /// `taken` are the names of other properties.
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
        }
    }

    /// Tells of violated assertions only, for scenarios that don't ask for any. `decided` are the messages
    /// that properties of the scenario are about.
    #[must_use]
    pub fn for_violations_only(decided: &[String], reserved_names: BTreeSet<String>) -> Self {
        Self {
            violations_only: true,
            ..Self::new("assertions", &[], decided, reserved_names)
        }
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
        // Reaching the unreachable violates it, whatever the condition says.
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

    /// A name that no other property has.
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

    /// What cannot be said of assertions that nobody has.
    fn report_missing(&self, end: &RunEnd, out: &mut Vec<CheckResult>) {
        let why = end
            .cut_short()
            .map_or(String::new(), |why| format!("; {why}"));
        if self.known.is_empty() && self.only.is_empty() {
            let reason = format!("no guest has told of any assertion{why}");
            out.push(CheckResult::inconclusive(
                &self.name,
                PropertyKind::Always,
                reason,
            ));
        }
        if self.too_many {
            let reason =
                format!("more than {MAX_ASSERTIONS} assertions; the others are not judged");
            out.push(CheckResult::inconclusive(
                &self.name,
                PropertyKind::Always,
                reason,
            ));
        }
        for message in &self.only {
            if !self.known.keys().any(|(known, _)| known == message) {
                let name = format!("{}: {message}", self.name);
                let reason = format!("no guest has an assertion with this message{why}");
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
            let mut judgement = state
                .result(&name, end)
                .with_counts(state.held, state.failed)
                .checked(reported(state.held + state.failed));
            judgement.origin = PropertyOrigin::Sdk;
            judgement.message = Some(message.clone());
            judgement.guest_location = state.site.location.as_ref().map(file_location);
            out.push(judgement);
        }
        match self.violations_only {
            true => out.retain(|result| result.verdict == Verdict::Fail && !result.unreached),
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
                let reason = format!("first on {} at {time}", sample.seen.node_name());
                sample.attach_to(CheckResult::pass(name, kind, reason))
            }
            (AssertionKind::Sometimes, None, Some(_)) => {
                never_held(name, kind, end, "it was reached, but never true")
            }
            (_, _, Some(sample)) => {
                let what = match self.site.kind {
                    AssertionKind::Unreachable => "reached",
                    _ => "false",
                };
                let reason = format!(
                    "{what} {}, first on {}",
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
                CheckResult::pass(name, kind, "it was never reached")
            }
            (_, Some(_), None) => CheckResult::pass(name, kind, "it always held"),
            (AssertionKind::AlwaysOrUnreachable, None, None) => {
                CheckResult::pass(name, kind, "it was never reached, which is allowed")
            }
            (_, None, None) => never_held(name, kind, end, "it was never reached"),
        }
    }
}

fn never_held(name: &str, kind: PropertyKind, end: &RunEnd, what: &str) -> CheckResult {
    mark_unreached(match end.cut_short() {
        Some(why) => CheckResult::inconclusive(name, kind, format!("{what}; {why}")),
        None => CheckResult::fail(name, kind, FindingKind::Unreached, what).at(end.time_ns),
    })
}

/// The kind of property that an assertion is.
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
