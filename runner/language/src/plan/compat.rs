//! Backward compatibility of plans: serde defaults for fields that older plans lack.

use serde::{Deserialize, Deserializer};

use super::model::{CoverageSource, DEFAULT_DATE_NS, FaultLayer};

pub(super) const fn first_model() -> u32 {
    chaosrun_model::FIRST_MODEL
}

/// Model 1 is not serialized, so that stored plans keep their hashes.
pub(super) const fn is_first_model(model: &u32) -> bool {
    *model == first_model()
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
