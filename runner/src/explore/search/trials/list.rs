//! The entries of the list, and how often each has been tried.

use std::collections::BTreeMap;

use chaosrun_outcome::outcome::summary::{ReactionSummary, TrialSummary, TriedCount};
use chaosrun_policies::trials::{SeenRequest, TrialAim, TrialFault, TrialStep};
use serde::{Deserialize, Serialize};

use crate::explore::islands::mix;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TrialEntry {
    fault: TrialFault,
    is_single: bool,
    /// The fault whose reaction it interrupts, or `None` in the steady state.
    reaction: Option<TrialFault>,
    /// The request between services that it interrupts.
    request: Option<String>,
    /// How often a finished trial has injected it.
    tries: u32,
    /// The [retries](SeenRequest::retries) of its request, if there were many.
    retries: u32,
}

/// The entries by their keys, which are the same on all islands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::explore::search) struct TrialList(BTreeMap<u64, TrialEntry>);

pub(super) fn key_of(step: TrialStep) -> u64 {
    let numbers: [u32; 4] = TrialStep {
        is_rare: false,
        is_alone: false,
        max_skip: 0,
        aim: match step.aim {
            TrialAim::Lasting(_) | TrialAim::Replica(_) => TrialAim::Leader,
            aim => aim,
        },
        ..step
    }
    .into();
    numbers.into_iter().map(u64::from).fold(0, mix)
}

impl TrialList {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(
        &mut self,
        step: TrialStep,
        reaction: Option<TrialFault>,
        request: Option<String>,
    ) {
        self.0.entry(key_of(step)).or_insert(TrialEntry {
            fault: step.fault,
            is_single: !matches!(step.aim, TrialAim::Call(..) | TrialAim::Line(_)),
            reaction,
            request,
            tries: 0,
            retries: 0,
        });
    }

    pub(super) fn tries(&self, key: u64) -> u32 {
        self.0.get(&key).map_or(0, |entry| entry.tries)
    }

    pub(super) fn count_try(&mut self, step: TrialStep) {
        let entry = self.0.entry(key_of(step));
        entry.and_modify(|it| it.tries = it.tries.saturating_add(1));
    }

    pub(super) fn note_retries(&mut self, request: &SeenRequest) {
        for entry in self.0.values_mut() {
            if entry.request.as_ref() == Some(&request.label) {
                entry.retries = entry.retries.max(request.retries);
            }
        }
    }

    /// The entries that were added, first tried or first retried after `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        let state_of = |entry: &TrialEntry| (entry.tries > 0, entry.retries > 0);
        let changed = (self.0.iter())
            .filter(|(key, it)| earlier.0.get(key).map(state_of) != Some(state_of(it)));
        Self(changed.map(|(key, entry)| (*key, entry.clone())).collect())
    }

    pub fn merge(&mut self, other: Self) {
        for (key, entry) in other.0 {
            let (tries, retries) = (entry.tries, entry.retries);
            let own = self.0.entry(key).or_insert(entry);
            (own.tries, own.retries) = (own.tries.max(tries), own.retries.max(retries));
        }
    }

    /// The counts of the single faults, and of the interruptions.
    pub fn totals(&self) -> [TriedCount; 2] {
        let mut totals = [TriedCount::default(); 2];
        for entry in self.0.values() {
            totals[usize::from(!entry.is_single)].add(entry.tries > 0);
        }
        totals
    }

    pub fn summary(&self, actions: &[String]) -> Option<TrialSummary> {
        let mut rows: BTreeMap<Option<String>, BTreeMap<String, TriedCount>> = BTreeMap::new();
        let mut requests: BTreeMap<String, BTreeMap<String, TriedCount>> = BTreeMap::new();
        for entry in self.0.values() {
            if let Some(request) = &entry.request {
                let row = requests.entry(request.clone()).or_default();
                (row.entry(entry.fault.name(actions)).or_default()).add(entry.tries > 0);
            }
            let reaction = entry
                .reaction
                .map_or("no fault".to_owned(), |it| it.name(actions));
            let row = rows
                .entry((!entry.is_single).then_some(reaction))
                .or_default();
            row.entry(entry.fault.name(actions))
                .or_default()
                .add(entry.tries > 0);
        }
        let singles = rows.remove(&None)?;
        let reactions = rows
            .into_iter()
            .map(|(fault, interruptions)| ReactionSummary {
                fault: fault.unwrap_or_default(),
                interruptions,
            });
        let retried = self.0.values().filter(|it| it.retries > 0);
        Some(TrialSummary {
            undelayed_retries: retried
                .filter_map(|it| Some((it.request.clone()?, it.retries)))
                .collect(),
            singles,
            reactions: reactions.collect(),
            requests,
        })
    }
}
