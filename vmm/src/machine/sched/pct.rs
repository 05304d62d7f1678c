//! Probabilistic concurrency testing (Burckhardt and others, 2010): of the vCPUs that can run, the one with
//! the highest priority does, and at a few points the one that runs gets the lowest.
//!
//! So one vCPU stands still while several others get far, which turns that are drawn one by one hardly ever
//! bring about. The method needs to know how many steps there will be. A server has no end, so that its
//! time is cut into epochs of a drawn number of instructions, each with priorities and points of its own.
//! That also ends the wait of a vCPU that spins for one with a lower priority. A search knows the number
//! from a branch that it has run, and has [passes](super::pass) as well.

use serde::{Deserialize, Serialize};

use super::SliceBudget;
use super::ranks::VcpuPriorities;
use crate::tape::Stream;

/// The shortest epoch is the longest one, halved so often.
const HALVINGS: u64 = 6;

/// See the module. Only instructions count at which several vCPUs could run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PctEpoch {
    ranks: VcpuPriorities,
    /// The points that have no place yet.
    points: u8,
    /// The instructions behind the present slice.
    left: u64,
    /// What was left of that when only one vCPU could run.
    pub parked: Option<SliceBudget>,
}

impl PctEpoch {
    /// The first of some vCPUs, of which there is one at least.
    pub fn first(&self, runnable: u32) -> u32 {
        self.ranks.first(runnable)
    }

    /// The slice in which `ran` ran last is over: the next one, up to a point or to the end of an epoch.
    pub fn next(
        &mut self,
        ran: u32,
        (depth, max): (u8, u64),
        lengths: &mut Stream,
        picks: &mut Stream,
    ) -> SliceBudget {
        if self.left == 0 {
            self.ranks = VcpuPriorities::draw(picks);
            self.points = picks.below(depth.into()) as u8;
            self.left = (max >> picks.range(0, HALVINGS)).max(1);
        } else {
            self.ranks.demote(ran);
        }
        // The first of the points, each of which is anywhere in what is left.
        let places = (0..self.points).map(|_| lengths.range(1, self.left));
        let left = places.min().unwrap_or(self.left);
        self.points = self.points.saturating_sub(1);
        self.left -= left;
        SliceBudget::draw(left, left + self.left, picks)
    }
}
