//! Epoch-based probabilistic concurrency testing (PCT; Burckhardt et al., 2010): the runnable vCPU
//! with the highest priority runs, and at a few random points the running vCPU drops to the lowest
//! priority.
//!
//! This starves one vCPU while the others run far ahead, which independent random slices rarely do.
//! PCT needs the length of the execution in advance, but a server never ends. Time is therefore
//! divided into epochs of random length, each with new priorities and change points. The end of an
//! epoch also frees a vCPU that spins on one with a lower priority. A search can measure the length
//! from an earlier branch and use [passes](super::pass) instead.

use serde::{Deserialize, Serialize};

use super::SliceBudget;
use super::ranks::VcpuPriorities;
use crate::tape::Stream;

/// The shortest epoch is the longest one divided by 2 to this power.
const HALVINGS: u64 = 6;

/// The state of a PCT epoch. Only instructions executed while several vCPUs are runnable count
/// towards its length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PctEpoch {
    ranks: VcpuPriorities,
    /// The number of change points still to be placed.
    points: u8,
    /// The instructions left in the epoch after the current slice.
    left: u64,
    /// The rest of the current slice, saved while only one vCPU is runnable.
    pub parked: Option<SliceBudget>,
}

impl PctEpoch {
    /// The vCPU with the highest priority in the non-empty bitmask `runnable`.
    pub fn first(&self, runnable: u32) -> u32 {
        self.ranks.first(runnable)
    }

    /// Demotes `ran`, the vCPU that ran last, or starts a new epoch. Returns the slice up to the
    /// next change point or the end of the epoch.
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
        // The earliest of the remaining change points, each uniform over the rest of the epoch.
        let positions = (0..self.points).map(|_| lengths.range(1, self.left));
        let left = positions.min().unwrap_or(self.left);
        self.points = self.points.saturating_sub(1);
        self.left -= left;
        SliceBudget::draw(left, left + self.left, picks)
    }
}
