//! What was tried to make a finding smaller, for people.

use std::collections::BTreeMap;
use std::fmt;

use crate::outcome::time::counted;

/// What a run tries, in the order in which they come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Try {
    All,
    Few,
    Fewer,
    Unforked,
    Milder,
    Rounder,
    Burst,
}

/// How many runs tried what.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tries(BTreeMap<Try, usize>);

impl Tries {
    pub(super) fn add(&mut self, what: Try, runs: usize) {
        *self.0.entry(what).or_default() += runs;
    }
}

impl fmt::Display for Tries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.0.values().sum::<usize>() as u64;
        write!(f, "{} tried", counted(all, "run", "runs"))?;
        for (number, (what, runs)) in self.0.iter().enumerate() {
            let what = match what {
                Try::All => "as it was found",
                Try::Few => "with few of the last faults",
                Try::Fewer => "without some",
                Try::Unforked => "without forks",
                Try::Milder => "with milder faults or fewer decisions",
                Try::Rounder => "at round times",
                Try::Burst => "with the last crashes alone",
            };
            write!(f, "{} {runs} {what}", if number == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}
