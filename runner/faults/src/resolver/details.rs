//! Formatting of a fault's resolved parameters in the syntax of the scenario language.

use chaosrun_chance::Chance;

use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::scenario::units::duration;

/// A parameter of a fault's event: a key of the scenario language and its value.
pub(crate) type FaultDetail = (&'static str, serde_json::Value);

pub(crate) fn signed(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    format!("{sign}{}", duration(ns.unsigned_abs()))
}

pub(crate) fn range(range: &DurationRange) -> String {
    if range.min_ns == range.max_ns {
        return duration(range.min_ns);
    }
    format!("{}..{}", duration(range.min_ns), duration(range.max_ns))
}

pub(crate) fn ratio(chance: Chance) -> String {
    // Millionths of a percent, which is finer than the scenario parser accepts.
    let scaled = u128::from(chance.num()) * 100_000_000 / u128::from(chance.den());
    let text = format!("{}.{:06}", scaled / 1_000_000, scaled % 1_000_000);
    format!("{}%", text.trim_end_matches('0').trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_and_ratios_are_exact() {
        assert_eq!(signed(-2_000), "-2us");
        assert_eq!(ratio(Chance::new(1, 3)), "33.333333%");
        assert_eq!(ratio(Chance::new(1, 1)), "100%");
    }
}
