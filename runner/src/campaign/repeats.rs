//! Detection of seeds that have no observable effect, so that a sweep does not overstate how much it tested.

use std::collections::BTreeMap;

use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};

use super::context::Campaign;

/// A digest of a run's observable behavior: its faults with their times, its other events in order,
/// its traffic counters and its collected files. `None` if the run was stopped early.
///
/// State hashes and exact times are unsuitable: they differ as soon as a guest kernel gets other
/// random bytes and lays out memory differently, even if every program behaves the same.
pub(super) fn behavior_digest(plan: &Plan, outcome: &RunOutcome) -> Option<blake3::Hash> {
    if matches!(outcome.end, RunEndReason::Stopped(_)) {
        return None;
    }
    let mut hasher = blake3::Hasher::new();
    let mut buffered = std::io::BufWriter::new(&mut hasher);
    for event in &outcome.events {
        // Event times are omitted, but a fault record contains its own time.
        serde_json::to_writer(&mut buffered, &(&event.node, &event.kind)).ok()?;
    }
    serde_json::to_writer(&mut buffered, &outcome.counters.networks).ok()?;
    drop(buffered);
    for file in &outcome.files {
        hasher.update(blake3::hash(&file.bytes).as_bytes());
    }
    let has_history = plan
        .properties
        .iter()
        .any(|property| property.check.history().is_some());
    if has_history || !outcome.events_dropped.is_empty() {
        // Histories and dropped events are not in the digest, so fall back to the state hash.
        hasher.update(&outcome.chain.last()?.chain.to_le_bytes());
    }
    Some(hasher.finalize())
}

/// Adds a note to each report whose run behaved like an earlier seed, and warns once. `digests`
/// holds the [`behavior_digest`] of each report.
pub(super) fn note_repeats(
    campaign: &Campaign,
    reports: &mut [RunReport],
    digests: &[Option<blake3::Hash>],
) {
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
                "seed {seed} had no observable effect: same faults and output as seed {first}"
            ));
        }
    }
    if repeats > 0 {
        campaign.note(&format!(
            "{repeats} of {} seeds had no observable effect. Seeds matter only \
             with random faults, network jitter or programs that use randomness",
            reports.len()
        ));
    }
}
