//! The failures of a property after its first one. A checker reports only that, so a known failure that
//! always comes first would hide all others.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::symptom::{BURST_NS, LastWords};
use crate::outcome::cause::FailureCause;
use crate::outcome::signature::{ALSO, OTHERS};

/// Guests choose their lines. Further symptoms share the name [`OTHERS`].
const MAX_SYMPTOMS: usize = 16;

#[derive(Clone)]
struct LatestFailure {
    time_ns: u64,
    node: Option<String>,
    cause: Option<FailureCause>,
}

/// Follows a checker that has failed with a new one, and so on.
#[derive(Clone)]
pub(super) struct LaterFailures {
    unused: Arc<dyn Checker>,
    /// The follower, with the failure before it.
    current: Option<(Box<dyn Checker>, LatestFailure)>,
    /// The reason of the first failure with each symptom.
    reasons: BTreeMap<String, String>,
}

impl LaterFailures {
    /// `unused` must be able to start in the middle of a run.
    pub fn new(unused: Box<dyn Checker>) -> Self {
        Self {
            unused: unused.into(),
            current: None,
            reasons: BTreeMap::new(),
        }
    }

    /// Has the follower `handle` what the `first` checker has just seen at this time and node.
    pub fn follow(
        &mut self,
        first: &dyn Checker,
        (time_ns, node): (u64, Option<&str>),
        words: &LastWords,
        handle: impl FnOnce(&mut dyn Checker),
    ) {
        let finish = |checker: &mut dyn Checker| {
            checker
                .finish(&RunEnd::completed(time_ns))
                .into_iter()
                .find(CheckResult::is_violated)
        };
        let cause = match &mut self.current {
            None if !first.has_failed() => return,
            None => finish(&mut *first.boxed_clone()).and_then(|result| result.cause),
            Some((checker, latest)) => {
                handle(&mut **checker);
                let Some(result) = checker
                    .has_failed()
                    .then(|| finish(&mut **checker))
                    .flatten()
                else {
                    return;
                };
                // A crash often shows several times, for example as a panic and then as an abort.
                let is_echo = latest.node.as_deref() == node
                    && time_ns.saturating_sub(latest.time_ns) <= BURST_NS
                    && result
                        .cause
                        .as_ref()
                        .zip(latest.cause.as_ref())
                        .is_some_and(|(now, then)| now.echoes(then));
                let result = words.attach_to(result);
                if !is_echo {
                    let symptom = Some(result.symptom()).filter(|it| {
                        self.reasons.len() < MAX_SYMPTOMS || self.reasons.contains_key(it)
                    });
                    self.reasons
                        .entry(symptom.unwrap_or_else(|| OTHERS.to_owned()))
                        .or_insert(result.reason);
                }
                result.cause
            }
        };
        let latest = LatestFailure {
            time_ns,
            node: node.map(str::to_owned),
            cause,
        };
        self.current = Some((self.unused.boxed_clone(), latest));
    }

    /// Adds the other symptoms to the evidence of the first checker's result.
    pub fn attach_to(&self, result: CheckResult) -> CheckResult {
        with_symptoms(result, &self.reasons)
    }
}

/// Adds the `reasons` of other failures, by symptom, to the evidence of `result`.
pub(super) fn with_symptoms(
    result: CheckResult,
    reasons: &BTreeMap<String, String>,
) -> CheckResult {
    let first = result.symptom();
    let others = reasons.iter().filter(|(symptom, _)| **symptom != first);
    others.fold(result, |result, (symptom, reason)| {
        result.evidence(&format!("{ALSO}{symptom}"), reason)
    })
}
