//! `--seeds`, and seeds that made no difference to a run.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::progress::say;
use crate::filter::SeedRange;
use crate::outcome::model::RunReport;
use crate::plan::Plan;
use crate::plan::property::PropertyCheck;
use crate::run::{RunEndReason, RunOutcome};

/// The value of `--seeds`.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeedsArg {
    pub seeds: SeedRange,
    is_range: bool,
}

impl FromStr for SeedsArg {
    type Err = <SeedRange as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (seeds, is_range) = (text.parse()?, text.contains(".."));
        Ok(Self { seeds, is_range })
    }
}

impl SeedsArg {
    /// A warning for a single number, which is easily meant as a count.
    pub fn hint(self) -> Option<String> {
        let seed = self.seeds.iter().next();
        let seed = seed.filter(|seed| !self.is_range && *seed > 1)?;
        Some(format!(
            "chaosrun: `--seeds {seed}` runs only the seed {seed}; `--seeds 1..{seed}` runs {seed} seeds"
        ))
    }
}

/// A digest of what was observed of a run: its faults with their times, its other events in order, its
/// traffic counters and its collected files. `None` if the run was cut short.
///
/// State hashes and exact times would not do. They differ as soon as a guest's kernel has other random
/// bytes and lays out memory differently, even if no program behaves differently.
pub(super) fn behavior_digest(plan: &Plan, outcome: &RunOutcome) -> Option<blake3::Hash> {
    if matches!(outcome.end, RunEndReason::Stopped(_)) {
        return None;
    }
    let mut hasher = blake3::Hasher::new();
    let mut buffered = std::io::BufWriter::new(&mut hasher);
    for event in &outcome.events {
        // The record of a fault has its own time.
        serde_json::to_writer(&mut buffered, &(&event.node, &event.kind)).ok()?;
    }
    serde_json::to_writer(&mut buffered, &outcome.counters.networks).ok()?;
    drop(buffered);
    for file in &outcome.files {
        hasher.update(blake3::hash(&file.bytes).as_bytes());
    }
    let has_history = plan.properties.iter().any(|property| {
        matches!(
            property.check,
            PropertyCheck::Linearizable { .. } | PropertyCheck::AppendList { .. }
        )
    });
    if has_history || !outcome.events_dropped.is_empty() {
        // The runs may differ in what is not among the events.
        hasher.update(&outcome.chain.last()?.chain.to_le_bytes());
    }
    Some(hasher.finalize())
}

/// Notes in each report that repeats an earlier one which seed that was, and warns once.
/// `behaviours` has the result of [`behavior_digest`] for each report.
pub(super) fn note_repeats(reports: &mut [RunReport], digests: &[Option<blake3::Hash>]) {
    let mut first_seeds = BTreeMap::new();
    let mut repeats = 0;
    for (report, digest) in reports.iter_mut().zip(digests) {
        let Some(digest) = digest else { continue };
        let seed = &report.run.seed;
        let first = first_seeds
            .entry(*digest.as_bytes())
            .or_insert_with(|| seed.clone());
        if first != seed {
            repeats += 1;
            report.notes.push(format!(
                "seed {seed} made no difference to what was observed: the same faults and output as \
                 seed {first}"
            ));
        }
    }
    if repeats > 0 {
        say(&format!(
            "chaosrun: {repeats} of {} seeds made no difference to what was observed. Seeds matter with \
             random faults, network jitter or programs that use randomness",
            reports.len()
        ));
    }
}
