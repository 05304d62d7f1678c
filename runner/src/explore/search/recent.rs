//! What the last branches left to the arms that can't go on from just any moment.

use std::collections::{BTreeMap, VecDeque};

use chaosrun_vmm::tape::{Redraw, Stream, Topic};
use serde::{Deserialize, Serialize};

use super::{Branch, by_weight};
use crate::explore::arm::{Arm, SEEDS};
use crate::explore::tree::MomentId;
use crate::run::Drawn;

/// So many of each kind are remembered.
const MEMORY: usize = 32;
/// The binary logarithm of the most decisions in a row that are changed.
const ROW_LOG2: u64 = 4;

/// One of so many branches of PCT is a first pass, once one has counted any steps.
const FIRST_PASSES: u64 = 8;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Recent {
    /// Moments at which crashes can be brought about, by how many.
    lairs: BTreeMap<u64, VecDeque<MomentId>>,
    /// Branches that brought something, with what was decided in them.
    fruitful: VecDeque<(Branch, Drawn)>,
    /// Moments from which a pass of PCT was made, with the steps that it had.
    counted: VecDeque<(MomentId, u32)>,
}

impl Recent {
    /// So many crashes can be brought about from a moment on.
    pub fn add_lair(&mut self, moment: MomentId, crashes: u64) {
        if crashes > 0 {
            remember(self.lairs.entry(crashes).or_default(), moment);
        }
    }

    /// Draws a moment for an ambush, which is worth far more with several crashes.
    pub fn lair(&self, draws: &mut Stream) -> Option<MomentId> {
        let chosen = by_weight(self.lairs.keys().map(|crashes| crashes.pow(3)), draws)?;
        let lairs = self.lairs.values().nth(chosen)?;
        Some(lairs[draws.below(lairs.len() as u64) as usize])
    }

    /// A pass of PCT from a moment had so many steps.
    pub fn add_counted(&mut self, moment: MomentId, steps: u32) {
        if steps > 0 {
            remember(&mut self.counted, (moment, steps));
        }
    }

    /// Draws the moment and the steps of a second pass. None if it is to be a first one.
    pub fn counted(&self, draws: &mut Stream) -> Option<(MomentId, u32)> {
        let drawn = self
            .counted
            .get(draws.below(self.counted.len() as u64) as usize);
        drawn.copied().filter(|_| draws.below(FIRST_PASSES) != 0)
    }

    /// A branch has brought something. Of its decisions those may be changed that these arms are about.
    pub fn add_fruitful(&mut self, branch: &Branch, drawn: &Drawn, arms: &[Arm]) {
        let mut drawn = drawn.clone();
        drawn.retain(|stream, _| {
            arms.iter()
                .any(|arm| arm.topics().contains(&Topic::of(stream)))
        });
        if !drawn.is_empty() {
            remember(&mut self.fruitful, (branch.clone(), drawn));
        }
    }

    /// One of those branches with one other decision, or a few in a row. None of them was taken before the
    /// branch began, so that a run from power-on by the same tape comes the same way.
    pub fn mutant(&self, draws: &mut Stream) -> Option<Branch> {
        let (branch, drawn) = self
            .fruitful
            .get(draws.below(self.fruitful.len() as u64) as usize)?;
        let (stream, all) = drawn.iter().nth(draws.below(drawn.len() as u64) as usize)?;
        let first = draws.range(all.start, all.end - 1);
        let count = 1 << (draws.below(2) * draws.range(1, ROW_LOG2));
        let mut branch = branch.clone();
        branch.arm = Arm::Decisions;
        branch.tape.redraw(Redraw {
            stream: stream.clone(),
            numbers: first..all.end.min(first + count),
            seed: draws.below(SEEDS),
        });
        Some(branch)
    }

    /// The moments that may be gone on from.
    pub fn moments(&self) -> impl Iterator<Item = MomentId> {
        let lairs = self.lairs.values().flatten().copied();
        let counted = self.counted.iter().map(|(moment, _)| *moment);
        lairs
            .chain(counted)
            .chain(self.fruitful.iter().map(|(branch, _)| branch.from))
    }
}

fn remember<T>(last: &mut VecDeque<T>, one: T) {
    if last.len() == MEMORY {
        last.pop_front();
    }
    last.push_back(one);
}
