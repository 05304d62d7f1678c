//! What the minimizer tried, and what kept it from finishing.

use std::collections::BTreeMap;
use std::fmt;

use crate::outcome::time::counted;

/// The purpose of a run, in the order of the minimizer's passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MinimizePass {
    Original,
    Sample,
    Remove,
    RemoveForks,
    Shrink,
    Round,
    Burst,
    Confirm,
}

/// How many runs tried what.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MinimizeStats {
    runs: BTreeMap<MinimizePass, usize>,
    /// Whether the budget ended one of the passes.
    pub(crate) out_of_budget: bool,
    /// Whether a run without one of the remaining faults gave no verdict.
    pub(crate) inconclusive: bool,
}

impl MinimizeStats {
    pub(super) fn add(&mut self, pass: MinimizePass, runs: usize) {
        *self.runs.entry(pass).or_default() += runs;
    }
}

impl fmt::Display for MinimizeStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.runs.values().sum::<usize>() as u64;
        write!(f, "{} tried", counted(all, "run", "runs"))?;
        for (number, (pass, runs)) in self.runs.iter().enumerate() {
            let pass = match pass {
                MinimizePass::Original => "as it was found",
                MinimizePass::Sample => "with few of the last faults",
                MinimizePass::Remove => "without some",
                MinimizePass::RemoveForks => "without forks",
                MinimizePass::Shrink => "with milder faults or fewer decisions",
                MinimizePass::Round => "at round times",
                MinimizePass::Burst => "with the last crashes alone",
                MinimizePass::Confirm => "without one of those left",
            };
            write!(f, "{} {runs} {pass}", if number == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}
