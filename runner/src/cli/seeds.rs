//! Parsing of the `--seeds` option, with a warning for a value that looks like a count.

use std::str::FromStr;

use crate::filter::SeedRange;

/// The value of `--seeds`: a range such as `1..20`, or a single seed.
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
    /// A warning if the value is a single number, which is easily mistaken for a count.
    pub fn hint(self) -> Option<String> {
        let seed = self.seeds.iter().next();
        let seed = seed.filter(|seed| !self.is_range && *seed > 1)?;
        Some(format!(
            "chaosrun: `--seeds {seed}` runs only seed {seed}; `--seeds 1..{seed}` runs \
             {seed} seeds"
        ))
    }
}
