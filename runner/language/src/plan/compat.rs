//! Backward compatibility of plans: serde defaults for fields that older plans lack, and the rules
//! that differ between machine models.

use serde::{Deserialize, Deserializer};

use super::model::{CoverageSource, DEFAULT_DATE_NS, FaultLayer};

pub(super) const fn first_model() -> u32 {
    1
}

/// Model 1 is not serialized, so that stored plans keep their hashes.
pub(super) const fn is_first_model(model: &u32) -> bool {
    *model == first_model()
}

/// Whether a file that is executable on the host is executable in the guest. Model 1 always uses
/// 0644.
pub(super) const fn keeps_executable_bit(model: u32) -> bool {
    !is_first_model(&model)
}

/// Whether CRLF line endings in TOML multi-line strings become LF. Model 1 preserves them.
pub(super) const fn normalizes_line_ends(model: u32) -> bool {
    !is_first_model(&model)
}

/// Whether `/text/i` is a regular expression with a flag. Older models match it as plain text.
pub(super) const fn reads_pattern_flags(model: u32) -> bool {
    model >= 3
}

/// Whether a run grows so that its default quiet period can decide its recovery checks.
pub(super) const fn extends_quiet_period(model: u32) -> bool {
    model >= 3
}

/// Whether the workload program records final reads of a bank, and reads a template's `error`. The checks
/// of transfers, of mutual exclusion and of MySQL's isolation come with that program.
pub(super) const fn has_second_workload_program(model: u32) -> bool {
    model >= 3
}

/// Whether faults on `all` leave out the node that runs Maelstrom's clients and services.
pub(super) const fn spares_maelstrom_clients(model: u32) -> bool {
    model >= 3
}

/// Whether the history of Maelstrom's `lin-kv` is checked without a property that names it.
pub(super) const fn checks_maelstrom_history(model: u32) -> bool {
    model >= 3
}

pub(super) const fn date() -> i64 {
    DEFAULT_DATE_NS
}

pub(super) const fn is_default_date(date_ns: &i64) -> bool {
    *date_ns == DEFAULT_DATE_NS
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) const fn overtake() -> bool {
    true
}

pub(super) const fn layer() -> FaultLayer {
    FaultLayer::Ethernet
}

pub(super) fn signal() -> String {
    "TERM".to_owned()
}

/// Deserializes a single coverage source, or the list that release a544e72 wrote.
pub(super) fn coverage<'de, D: Deserializer<'de>>(input: D) -> Result<CoverageSource, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum StoredCoverage {
        One(CoverageSource),
        List(Vec<CoverageSource>),
    }
    Ok(match StoredCoverage::deserialize(input)? {
        StoredCoverage::One(one) => one,
        StoredCoverage::List(list) => union(&list),
    })
}

/// Returns the narrowest coverage source that includes all of `kinds`. CPU coverage includes every
/// edge that instrumentation reports, and `sancov` and `kcov` share one channel.
pub(super) fn union(kinds: &[CoverageSource]) -> CoverageSource {
    let has = |kind| kinds.contains(&kind);
    if has(CoverageSource::Kernel) || has(CoverageSource::Cpu) && has(CoverageSource::Kcov) {
        return CoverageSource::Kernel;
    }
    let rest = [
        CoverageSource::Cpu,
        CoverageSource::Sancov,
        CoverageSource::Kcov,
    ];
    let widest = rest.into_iter().find(|kind| has(*kind));
    widest.unwrap_or(CoverageSource::None)
}

#[cfg(test)]
mod tests {
    use super::CoverageSource::{Cpu, Kcov, Kernel, None, Sancov};
    use super::*;

    #[test]
    fn a_list_of_coverage_kinds_means_the_narrowest_that_includes_all() {
        for one in [Cpu, Kcov, Kernel, None, Sancov] {
            assert_eq!(union(&[one]), one);
        }
        assert_eq!(union(&[Cpu, Sancov]), Cpu);
        assert_eq!(union(&[Kcov, Cpu]), Kernel);
        assert_eq!(union(&[Kcov, Sancov]), Sancov);
        assert_eq!(union(&[None, Cpu]), Cpu);
    }
}
