//! Stalls: a vCPU that runs alone stops at a preemption point while virtual time passes.
//!
//! Switching among runnable vCPUs cannot expose a race with a thread that is asleep. During a stall, that
//! thread can wake up and overtake.

use super::{Interleaving, SchedPhase, SliceBudget, Timeslice, VcpuScheduler};
use crate::engine::PreemptionPoint;
use crate::time::VirtTime;

/// The binary logarithms of the instructions between two stalls, and of a stall's nanoseconds. At the
/// default rate, a vCPU loses less than half of its time.
const DISTANCE_LOG2: (u64, u64) = (8, 22);
const LENGTH_LOG2: (u64, u64) = (14, 21);
/// The first point after a random instruction is nearly always a check, and the act is among the next ones.
const MAX_SKIPPED: u64 = 16;

impl VcpuScheduler {
    /// When the current stall ends.
    pub(crate) fn stall_end(&self) -> Option<VirtTime> {
        match self.slice {
            SliceBudget::Stalled { until, .. } => until,
            _ => None,
        }
    }

    /// Whether the current slice ends before an access to a page that another vCPU has written.
    pub(crate) fn awaits_shared_access(&self) -> bool {
        matches!(
            self.slice,
            SliceBudget::BeforeStall {
                left: 0,
                to: None,
                ..
            }
        )
    }

    /// Like [`Self::next_timeslice`], but [`Interleaving::Races`] also stalls vCPUs.
    pub(crate) fn next_timeslice_with_stalls(
        &mut self,
        runnable: u32,
        now: VirtTime,
    ) -> Option<Timeslice> {
        let (Interleaving::Races { max }, SchedPhase::Mixed(_) | SchedPhase::Short(_)) =
            (self.interleaving, self.phase)
        else {
            return self.next_timeslice(runnable);
        };
        if let SliceBudget::Stalled { vcpu, until } = self.slice {
            let until = until.unwrap_or_else(|| now.after(self.log_uniform(LENGTH_LOG2)));
            if now < until {
                self.slice = SliceBudget::Stalled {
                    vcpu,
                    until: Some(until),
                };
                return self.run_first(runnable & !(1 << vcpu), u64::MAX, None);
            }
            self.slice = SliceBudget::Solo;
        }
        if runnable.count_ones() > 1 && matches!(self.slice, SliceBudget::BeforeStall { .. }) {
            self.slice = SliceBudget::Solo;
        }
        while runnable.is_power_of_two() {
            match self.slice {
                SliceBudget::BeforeStall {
                    left: left @ 1.., ..
                } => return self.run_first(runnable, left, None),
                SliceBudget::BeforeStall {
                    more: more @ 1..,
                    to,
                    ..
                } => return self.run_first(runnable, more, to),
                _ => {
                    let points = [
                        Some(PreemptionPoint::SharedStore),
                        Some(PreemptionPoint::Synchronization),
                        None,
                    ];
                    let to = points[self.lengths.below(3) as usize];
                    self.slice = SliceBudget::BeforeStall {
                        left: self.log_uniform(DISTANCE_LOG2),
                        more: max,
                        skip: (self.lengths.below(MAX_SKIPPED) >> self.lengths.below(4)) as u8,
                        to,
                    };
                }
            }
        }
        self.next_timeslice(runnable)
    }

    fn log_uniform(&mut self, (min_log2, max_log2): (u64, u64)) -> u64 {
        let max = 1 << self.lengths.range(min_log2, max_log2);
        self.lengths.range(max / 2, max)
    }

    /// Schedules the lowest vCPU in the bitmask `vcpus`.
    fn run_first(
        &mut self,
        vcpus: u32,
        budget: u64,
        pauses: Option<PreemptionPoint>,
    ) -> Option<Timeslice> {
        let vcpu = (vcpus != 0).then(|| vcpus.trailing_zeros())?;
        let switched = std::mem::replace(&mut self.current, vcpu) != vcpu;
        self.switches += u64::from(switched);
        Some(Timeslice {
            vcpu,
            budget,
            pauses,
            switched,
        })
    }
}
