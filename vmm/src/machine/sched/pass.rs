//! Two-pass probabilistic concurrency testing (PCT; Burckhardt et al., 2010), for races that a
//! program reaches only once.
//!
//! A step is an atomic instruction or futex call in user mode while several vCPUs are runnable. The
//! first pass counts the steps, switching vCPUs at each. The second starts from the same snapshot,
//! knowing that there are about `k` steps. It draws priorities and a depth `d`, and at `d - 1`
//! uniformly chosen steps it gives the running vCPU the lowest priority. The paper's probability
//! bound does not apply, because priorities belong to vCPUs and the kernel may migrate threads
//! between them.
//!
//! Kernels spin on other vCPUs, for example in a TLB shootdown. So when the top vCPU has taken no
//! step for a while, the others run up to their next step. If it still makes no progress, it gets
//! the lowest priority.

use serde::{Deserialize, Serialize};

use super::SliceBudget;
use super::ranks::VcpuPriorities;
use crate::engine::PreemptionPoint;
use crate::tape::Stream;

/// The maximum number of steps in a pass. Each step costs a vCPU exit.
pub(super) const STEPS_MAX: u32 = 4096;
/// The maximum depth, unless the interleaving specifies one.
pub(super) const DEPTH: u8 = 3;
/// The instructions without a step after which the other vCPUs may run. After `STALLS_MAX` such
/// stalls in a row, the vCPU is demoted.
const STALL_INSTRUCTIONS: u64 = 1 << 14;
const STALLS_MAX: u32 = 256;

/// The state of a PCT pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PctPass {
    ranks: VcpuPriorities,
    /// The steps taken so far, out of the `steps` among which change points are placed.
    taken: u32,
    steps: u32,
    /// The number of priority change points left.
    points: u32,
    /// Bitmask of the vCPUs that run up to their next step before the stalled top vCPU continues.
    helpers: u32,
    /// The number of stalls since the last step.
    helped: u32,
}

impl PctPass {
    /// Starts the second pass over `steps` steps with a depth of at most `depth`, or the first pass
    /// if `steps` is zero.
    pub fn new(steps: u32, depth: u8, picks: &mut Stream) -> Self {
        let (steps, points) = match steps {
            0 => (STEPS_MAX, STEPS_MAX),
            _ => (steps.min(STEPS_MAX), picks.below(depth.into()) as u32),
        };
        Self {
            ranks: VcpuPriorities::draw(picks),
            taken: 0,
            steps,
            points,
            helpers: 0,
            helped: 0,
        }
    }

    /// How many steps were taken.
    pub fn taken(&self) -> u32 {
        self.taken
    }

    /// Chooses among several runnable vCPUs. Also returns the slice to use if a new one is needed.
    pub fn choose(&mut self, runnable: u32) -> (u32, SliceBudget) {
        self.helpers &= runnable;
        let (among, left) = match self.helpers {
            // One instruction moves the vCPU past the step at which it stopped.
            0 => (runnable, 1),
            helpers => (helpers, 0),
        };
        let (more, to) = (STALL_INSTRUCTIONS, PreemptionPoint::Synchronization);
        (
            self.ranks.first(among),
            SliceBudget::Sharp { left, more, to },
        )
    }

    /// Handles the end of a slice of `vcpu`, at a step or after a stall. Returns whether the pass
    /// continues.
    pub fn end_slice(&mut self, vcpu: u32, is_step: bool, draws: &mut Stream) -> bool {
        if self.helpers >> vcpu & 1 != 0 {
            self.helpers ^= 1 << vcpu;
            return true;
        }
        if !is_step && self.helped < STALLS_MAX {
            (self.helpers, self.helped) = (!(1 << vcpu), self.helped + 1);
            return true;
        }
        if self.taken >= STEPS_MAX {
            return false;
        }
        // This pass may have more steps than the first one counted, because waiting threads can
        // spin longer.
        let left = self.steps.saturating_sub(self.taken);
        // Selection sampling (Knuth, TAOCP vol. 2, 3.4.2, algorithm S).
        let is_point = draws.below(left.into()) < self.points.into();
        self.points -= u32::from(is_point);
        (self.taken, self.helped) = (self.taken + 1, 0);
        if is_point || !is_step {
            self.ranks.demote(vcpu);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Interleaving, SchedPhase, VcpuScheduler};
    use super::*;
    use crate::tape::Tape;

    fn in_pass(seed: u64, steps: u32) -> VcpuScheduler {
        let races = Interleaving::Races { max: 1000 };
        let mut scheduler = VcpuScheduler::new(races, &Tape::new(seed), "n/sched");
        scheduler.set_pct_pass(Some(steps));
        scheduler
    }

    /// Runs one of two vCPUs past its step, then to its next step if `arrives` or into a stall if
    /// not. Returns that vCPU.
    fn go(scheduler: &mut VcpuScheduler, arrives: bool) -> u32 {
        let past = scheduler.next_timeslice(0b11).unwrap();
        assert_eq!((past.budget, past.pauses), (1, None));
        scheduler.charge(1);
        let on = scheduler.next_timeslice(0b11).unwrap();
        assert_eq!(
            (on.vcpu, on.pauses),
            (past.vcpu, Some(PreemptionPoint::Synchronization))
        );
        match arrives {
            true => scheduler.preempt(),
            false => scheduler.charge(on.budget),
        }
        on.vcpu
    }

    #[test]
    fn the_first_pass_counts_steps_and_lets_nobody_wait() {
        let mut scheduler = in_pass(1, 0);
        let order: Vec<u32> = (0..10).map(|_| go(&mut scheduler, true)).collect();
        assert!(order.windows(2).all(|two| two[0] != two[1]), "{order:?}");
        scheduler.next_timeslice(0b11);
        assert_eq!(scheduler.pct_steps(), 10);
        (10..=STEPS_MAX).for_each(|_| _ = go(&mut scheduler, true));
        scheduler.next_timeslice(0b11);
        assert!(
            !matches!(scheduler.phase, SchedPhase::Stepped(_)),
            "the pass has ended"
        );
    }

    #[test]
    fn the_second_pass_changes_priorities_at_up_to_two_steps_which_may_be_any() {
        const STEPS: usize = 10;
        let (mut depths, mut positions, mut firsts) = ([0; 3], [0; STEPS], [0; 2]);
        for seed in 0..3000 {
            let mut scheduler = in_pass(seed, STEPS as u32);
            let order: Vec<u32> = (0..3 * STEPS).map(|_| go(&mut scheduler, true)).collect();
            let points = (0..3 * STEPS - 1).filter(|step| order[*step] != order[step + 1]);
            depths[points.inspect(|step| positions[*step] += 1).count()] += 1;
            firsts[order[0] as usize] += 1;
        }
        let is_even = |counts: &[usize]| {
            let share = 3000 / counts.len();
            counts.iter().all(|count| count.abs_diff(share) < share / 5)
        };
        assert!(
            is_even(&depths) && is_even(&positions) && is_even(&firsts),
            "{depths:?} {positions:?} {firsts:?}"
        );
    }

    #[test]
    fn a_stalled_vcpu_lets_others_run_and_is_finally_demoted() {
        let mut scheduler = in_pass(1, 1000);
        let first = go(&mut scheduler, false);
        for _ in 0..STALLS_MAX {
            let help = scheduler.next_timeslice(0b11).unwrap();
            assert!(
                help.vcpu != first && help.pauses.is_some(),
                "another vCPU runs, but only up to its next step"
            );
            scheduler.preempt();
            assert_eq!(go(&mut scheduler, false), first);
        }
        assert_eq!(scheduler.pct_steps(), 0);
        assert_ne!(go(&mut scheduler, true), first);
    }
}
