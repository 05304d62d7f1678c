//! Statistics of a minimization: the number of runs in each pass, and what kept it from finishing.

use std::collections::BTreeMap;
use std::fmt;

use chaosrun_outcome::outcome::time::counted;

/// The minimizer's passes, in order.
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

/// The number of runs in each pass of the minimizer. `Display` prints them on one line.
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

    /// The number of runs in all passes.
    pub fn total(&self) -> usize {
        self.runs.values().sum()
    }
}

impl fmt::Display for MinimizeStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tried", counted(self.total() as u64, "run", "runs"))?;
        for (number, (pass, runs)) in self.runs.iter().enumerate() {
            let pass = match pass {
                MinimizePass::Original => "unchanged",
                MinimizePass::Sample => "sampling the last faults",
                MinimizePass::Remove => "removing faults",
                MinimizePass::RemoveForks => "removing forks",
                MinimizePass::Shrink => "shrinking faults or decisions",
                MinimizePass::Round => "rounding times",
                MinimizePass::Burst => "with only the last crashes",
                MinimizePass::Confirm => "confirming the result",
            };
            write!(f, "{} {runs} {pass}", if number == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}
