//! What the minimizer tried, and what kept it from finishing.

use std::collections::BTreeMap;
use std::fmt;

use crate::outcome::time::counted;

/// The purpose of a run, in the order of the minimizer's passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Try {
    All,
    Few,
    Fewer,
    Unforked,
    Milder,
    Rounder,
    Burst,
    Confirm,
}

/// How many runs tried what.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tries {
    runs: BTreeMap<Try, usize>,
    /// Whether the budget ended one of the passes.
    pub(crate) out_of_budget: bool,
    /// Whether a run without one of the remaining faults gave no verdict.
    pub(crate) inconclusive: bool,
}

impl Tries {
    pub(super) fn add(&mut self, what: Try, runs: usize) {
        *self.runs.entry(what).or_default() += runs;
    }
}

impl fmt::Display for Tries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.runs.values().sum::<usize>() as u64;
        write!(f, "{} tried", counted(all, "run", "runs"))?;
        for (number, (what, runs)) in self.runs.iter().enumerate() {
            let what = match what {
                Try::All => "as it was found",
                Try::Few => "with few of the last faults",
                Try::Fewer => "without some",
                Try::Unforked => "without forks",
                Try::Milder => "with milder faults or fewer decisions",
                Try::Rounder => "at round times",
                Try::Burst => "with the last crashes alone",
                Try::Confirm => "without one of those left",
            };
            write!(f, "{} {runs} {what}", if number == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}
