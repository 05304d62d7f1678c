//! The vCPU scheduler: chooses which vCPU runs, and for how many instructions.
//!
//! A machine's vCPUs run one at a time, in timeslices whose lengths are drawn from the tape. While
//! only one vCPU is runnable, it runs without limit, unless it [stalls](stall). The remaining slice is
//! part of the state, so stopping and resuming in the middle of one changes nothing.

mod pass;
mod pct;
mod ranks;
mod stall;

use serde::{Deserialize, Serialize};

use crate::engine::PreemptionPoint;
use crate::invariant::invariant;
use crate::tape::{Stream, StreamState, Tape};
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};
use pass::{PctPass, STEPS_MAX};
use pct::PctEpoch;

/// The maximum number of vCPUs per machine.
pub const VCPUS_MAX: u32 = 8;

/// The policy for scheduling a machine's vCPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interleaving {
    /// Round-robin with a fixed timeslice.
    RoundRobin {
        /// The timeslice in instructions; at least one.
        quantum: u64,
    },
    /// A random vCPU with a uniformly random timeslice.
    Random {
        /// The minimum timeslice in instructions; at least one.
        min: u64,
        /// The maximum timeslice in instructions.
        max: u64,
    },
    /// A policy that provokes races. Some phases use short slices that end anywhere. In the others,
    /// slice lengths span all magnitudes, and most slices extend to the next [`PreemptionPoint`],
    /// so that the switch happens just before it.
    Races {
        /// The maximum timeslice in instructions, and the maximum extension.
        max: u64,
    },
    /// Probabilistic concurrency testing (PCT): priorities are drawn per epoch and change at fewer
    /// than `depth` points in it. Most change points are just before a [`PreemptionPoint`].
    Pct {
        /// The bug depth: the number of ordering constraints that a bug may need.
        depth: u8,
        /// The maximum length of an epoch in instructions.
        max: u64,
    },
}

impl Interleaving {
    /// Whether slices may end at a [`PreemptionPoint`].
    pub fn uses_preemption_points(self) -> bool {
        matches!(self, Self::Races { .. } | Self::Pct { .. })
    }
}

impl Default for Interleaving {
    /// Round-robin with slices of 50,000 instructions.
    fn default() -> Self {
        Self::RoundRobin { quantum: 50_000 }
    }
}

/// The remainder of the current timeslice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum SliceBudget {
    /// Unlimited, because no other vCPU is runnable.
    Solo,
    /// This many instructions remain.
    Left(u64),
    /// After `left` instructions, the slice extends to the next preemption point of class `to`, for
    /// at most `more` instructions.
    Sharp {
        left: u64,
        more: u64,
        to: PreemptionPoint,
    },
    /// Like `Sharp`, for a vCPU that runs alone and stalls at the preemption point.
    BeforeStall {
        left: u64,
        more: u64,
        /// `None` is any access to a page that another vCPU has written.
        to: Option<PreemptionPoint>,
        /// The number of such points to pass first.
        skip: u8,
    },
    /// Only the other vCPUs may run. The end is drawn when the scheduler next learns the time.
    Stalled { vcpu: u32, until: Option<VirtTime> },
}

impl SliceBudget {
    /// A slice of `left` instructions. With probability 3/4 it extends to a preemption point, by at
    /// most `more`.
    fn draw(left: u64, more: u64, draws: &mut Stream) -> Self {
        let to = match draws.below(4) {
            0 => return Self::Left(left),
            1 => PreemptionPoint::SharedStore,
            _ => PreemptionPoint::Synchronization,
        };
        Self::Sharp { left, more, to }
    }
}

/// The number of slices in a short and in a mixed phase of [`Interleaving::Races`]. Both phases
/// last about equally long.
const PHASES: [u32; 2] = [1_000, 20];
/// The maximum length of a short slice in instructions.
const SHORT: u64 = 2_000;

/// Scheduler state that spans many slices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum SchedPhase {
    /// A mixed phase with this many slices left.
    Mixed(u32),
    /// A short phase with this many slices left.
    Short(u32),
    /// An epoch of [`Interleaving::Pct`].
    Ranked(PctEpoch),
    /// A PCT pass, which overrides the machine's interleaving until it ends.
    Stepped(PctPass),
}

/// The scheduler's state, all of which a snapshot needs besides the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedState {
    current: u32,
    slice: SliceBudget,
    phase: SchedPhase,
    switches: u64,
    lengths: StreamState,
    picks: StreamState,
}

impl SchedState {
    pub(super) fn validate(&self, vcpus: u32, may_stall: bool) -> Validity {
        require(self.current < vcpus, "an unknown vCPU is scheduled")?;
        // Nothing would end a stall in another mode.
        let may_stall =
            may_stall && matches!(self.phase, SchedPhase::Mixed(_) | SchedPhase::Short(_));
        let is_possible = match self.slice {
            SliceBudget::Stalled { vcpu, .. } => may_stall && vcpu < vcpus,
            SliceBudget::BeforeStall { .. } => may_stall,
            _ => true,
        };
        require(is_possible, "a vCPU has an impossible stall")?;
        require_counters(&[self.switches])
    }
}

/// The vCPU scheduler of one machine.
#[derive(Debug)]
pub struct VcpuScheduler {
    interleaving: Interleaving,
    current: u32,
    slice: SliceBudget,
    phase: SchedPhase,
    switches: u64,
    lengths: Stream,
    picks: Stream,
    /// Whether a PCT pass was started since the last restore. Does not affect scheduling.
    had_pass: bool,
}

/// The scheduler's decision: a vCPU and its budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeslice {
    /// The vCPU that runs.
    pub vcpu: u32,
    /// The maximum instructions to run before asking the scheduler again.
    pub budget: u64,
    /// If set, preempt the vCPU before its next instruction of this class.
    pub pauses: Option<PreemptionPoint>,
    /// Whether a different vCPU ran last.
    pub switched: bool,
}

impl VcpuScheduler {
    /// A scheduler that starts with vCPU 0 and draws from the streams `{name}/slice` and
    /// `{name}/pick` of `tape`.
    pub fn new(interleaving: Interleaving, tape: &Tape, name: &str) -> Self {
        let [lengths, picks] = streams(tape, name);
        Self {
            interleaving,
            current: 0,
            slice: SliceBudget::Solo,
            phase: SchedPhase::Mixed(0),
            switches: 0,
            lengths,
            picks,
            had_pass: false,
        }
    }

    /// Switches to the streams with the prefix `name`, starting at their first decisions.
    pub fn switch_streams(&mut self, tape: &Tape, name: &str) {
        [self.lengths, self.picks] = streams(tape, name);
    }

    /// A copy of the state.
    pub fn state(&self) -> SchedState {
        SchedState {
            current: self.current,
            slice: self.slice,
            phase: self.phase,
            switches: self.switches,
            lengths: self.lengths.state().clone(),
            picks: self.picks.state().clone(),
        }
    }

    /// Restores `state`. Later decisions come from `tape`.
    pub fn set_state(&mut self, state: &SchedState, tape: &Tape) {
        self.current = state.current;
        self.slice = state.slice;
        self.phase = state.phase;
        self.switches = state.switches;
        self.lengths = tape.resume(&state.lengths);
        self.picks = tape.resume(&state.picks);
        self.had_pass = false;
    }

    /// The position of the timeslice stream; `None` for round-robin scheduling.
    pub fn stream_position(&self) -> Option<StreamState> {
        let random = !matches!(self.interleaving, Interleaving::RoundRobin { .. });
        random.then(|| self.lengths.state().clone())
    }

    /// The number of vCPU switches.
    pub fn switches(&self) -> u64 {
        self.switches
    }

    /// See [`Interleaving::uses_preemption_points`].
    pub fn uses_preemption_points(&self) -> bool {
        self.interleaving.uses_preemption_points()
    }

    /// Starts or ends a PCT pass; see [`Machine::set_pct_pass`](super::Machine::set_pct_pass).
    pub fn set_pct_pass(&mut self, steps: Option<u32>) {
        let depth = match self.interleaving {
            Interleaving::Pct { depth, .. } => depth,
            _ => pass::DEPTH,
        };
        match steps {
            Some(steps) => {
                self.had_pass = true;
                let pass = PctPass::new(steps, depth, &mut self.picks);
                (self.phase, self.slice) = (SchedPhase::Stepped(pass), SliceBudget::Solo);
            }
            None if matches!(self.phase, SchedPhase::Stepped(_)) => self.end_pass(),
            None => {}
        }
    }

    /// The steps of the last PCT pass; see [`Machine::pct_steps`](super::Machine::pct_steps).
    pub fn pct_steps(&self) -> u32 {
        match self.phase {
            SchedPhase::Stepped(pass) => pass.taken(),
            _ if self.had_pass => STEPS_MAX,
            _ => 0,
        }
    }

    fn end_pass(&mut self) {
        (self.phase, self.slice) = (SchedPhase::Mixed(0), SliceBudget::Solo);
    }

    /// Notifies the active PCT pass if the previous slice has ended.
    fn count_step(&mut self) {
        if let SchedPhase::Stepped(pass) = &mut self.phase
            && matches!(
                self.slice,
                SliceBudget::Left(0) | SliceBudget::Sharp { more: 0, .. }
            )
        {
            let is_step =
                std::mem::replace(&mut self.slice, SliceBudget::Solo) == SliceBudget::Left(0);
            if !pass.end_slice(self.current, is_step, &mut self.lengths) {
                self.end_pass();
            }
        }
    }

    /// Schedules one of the vCPUs in the bitmask `runnable`, or returns `None` if it is empty.
    /// Repeated calls give the same result until instructions are charged.
    pub fn next_timeslice(&mut self, runnable: u32) -> Option<Timeslice> {
        if runnable == 0 {
            return None;
        }
        let before = self.current;
        self.count_step();
        if runnable.is_power_of_two() {
            self.current = runnable.trailing_zeros();
            let slice = std::mem::replace(&mut self.slice, SliceBudget::Solo);
            if let SchedPhase::Ranked(epoch) = &mut self.phase {
                epoch.parked.get_or_insert(slice);
            }
        } else if let SchedPhase::Stepped(pass) = &mut self.phase {
            let (vcpu, slice) = pass.choose(runnable);
            if self.slice == SliceBudget::Solo || vcpu != self.current {
                (self.current, self.slice) = (vcpu, slice);
            }
        } else if let Interleaving::Pct { depth, max } = self.interleaving {
            self.pick_by_priority(runnable, (depth, max));
        } else {
            self.pick_vcpu(runnable);
        }
        let switched = self.current != before;
        self.switches += u64::from(switched);
        let (budget, pauses) = match self.slice {
            SliceBudget::Solo | SliceBudget::BeforeStall { .. } | SliceBudget::Stalled { .. } => {
                (u64::MAX, None)
            }
            SliceBudget::Sharp { left: 0, more, to } => (more, Some(to)),
            SliceBudget::Left(left) | SliceBudget::Sharp { left, .. } => (left, None),
        };
        // A halted or unstarted vCPU would execute past its HLT or from a bogus address.
        assert!(
            runnable >> self.current & 1 != 0,
            "vCPU {} was scheduled but is not runnable",
            self.current
        );
        invariant!(budget > 0, "an empty timeslice would stop time");
        Some(Timeslice {
            vcpu: self.current,
            budget,
            pauses,
            switched,
        })
    }

    /// Charges `instructions` to the current slice.
    pub fn charge(&mut self, instructions: u64) {
        match &mut self.slice {
            SliceBudget::Solo | SliceBudget::Stalled { .. } => {}
            SliceBudget::BeforeStall {
                left: 0,
                more: left,
                ..
            }
            | SliceBudget::BeforeStall { left, .. }
            | SliceBudget::Sharp {
                left: 0,
                more: left,
                ..
            }
            | SliceBudget::Left(left)
            | SliceBudget::Sharp { left, .. } => *left = left.saturating_sub(instructions),
        }
    }

    /// Ends the current slice, because the vCPU has reached its preemption point.
    pub fn preempt(&mut self) {
        self.slice = match self.slice {
            SliceBudget::BeforeStall {
                more,
                to,
                skip: skip @ 1..,
                ..
            } => SliceBudget::BeforeStall {
                left: 1,
                more,
                to,
                skip: skip - 1,
            },
            SliceBudget::BeforeStall { .. } => SliceBudget::Stalled {
                vcpu: self.current,
                until: None,
            },
            _ => SliceBudget::Left(0),
        };
    }

    /// Chooses among several runnable vCPUs and draws a new slice if needed.
    fn pick_vcpu(&mut self, runnable: u32) {
        let can_stay = runnable & (1 << self.current) != 0;
        match self.slice {
            SliceBudget::Left(1..) | SliceBudget::Sharp { more: 1.., .. } if can_stay => return,
            // The vCPU is no longer alone, so it continues with a finite slice.
            SliceBudget::Solo if can_stay => {}
            _ => self.current = self.successor(runnable & !(1 << self.current)),
        }
        self.slice = self.draw_slice();
    }

    /// Chooses the runnable vCPU with the highest PCT priority. Here a slice is the distance to the
    /// next priority change, whichever vCPU runs.
    fn pick_by_priority(&mut self, runnable: u32, bounds: (u8, u64)) {
        let mut epoch = match self.phase {
            SchedPhase::Ranked(epoch) => epoch,
            _ => PctEpoch::default(),
        };
        self.slice = match epoch.parked.take().unwrap_or(self.slice) {
            slice @ (SliceBudget::Left(1..) | SliceBudget::Sharp { more: 1.., .. }) => slice,
            _ => epoch.next(self.current, bounds, &mut self.lengths, &mut self.picks),
        };
        self.current = epoch.first(runnable);
        self.phase = SchedPhase::Ranked(epoch);
    }

    /// Picks the next vCPU from the non-empty bitmask `others`.
    fn successor(&mut self, others: u32) -> u32 {
        match self.interleaving {
            Interleaving::Random { .. } | Interleaving::Races { .. }
                if !others.is_power_of_two() =>
            {
                let nth = self.picks.below(u64::from(others.count_ones()));
                (0..nth)
                    .fold(others, |rest, _| rest & (rest - 1))
                    .trailing_zeros()
            }
            _ => {
                let after = others & !((2u32 << self.current) - 1);
                if after != 0 {
                    after.trailing_zeros()
                } else {
                    others.trailing_zeros()
                }
            }
        }
    }

    fn draw_slice(&mut self) -> SliceBudget {
        SliceBudget::Left(match self.interleaving {
            Interleaving::RoundRobin { quantum } => {
                self.lengths.range(quantum.max(1), quantum.max(1))
            }
            Interleaving::Random { min, max } => self.lengths.range(min.max(1), max.max(1)),
            Interleaving::Races { max } => return self.draw_race(max.max(1)),
            Interleaving::Pct { .. } => unreachable!("PCT draws its slices from the epoch"),
        })
    }

    fn draw_race(&mut self, max: u64) -> SliceBudget {
        self.phase = match self.phase {
            SchedPhase::Short(left @ 1..) => SchedPhase::Short(left - 1),
            SchedPhase::Mixed(left @ 1..) => SchedPhase::Mixed(left - 1),
            _ if self.lengths.below(2) == 0 => SchedPhase::Short(PHASES[0] - 1),
            _ => SchedPhase::Mixed(PHASES[1] - 1),
        };
        if let SchedPhase::Short(_) = self.phase {
            return SliceBudget::Left(self.lengths.range(1, SHORT.min(max)));
        }
        let magnitudes = u64::from(max.ilog2()) + 1;
        let most = 1 << self.lengths.below(magnitudes);
        SliceBudget::draw(self.lengths.range(1, most), max, &mut self.lengths)
    }
}

/// The streams for slice lengths and for vCPU choices.
fn streams(tape: &Tape, name: &str) -> [Stream; 2] {
    ["slice", "pick"].map(|what| tape.stream(&format!("{name}/{what}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(scheduler: &mut VcpuScheduler, runnable: u32, timeslices: usize) -> Vec<(u32, u64)> {
        (0..timeslices)
            .map(|_| {
                let timeslice = scheduler.next_timeslice(runnable).unwrap();
                scheduler.charge(timeslice.budget);
                (timeslice.vcpu, timeslice.budget)
            })
            .collect()
    }

    fn random(seed: u64) -> VcpuScheduler {
        VcpuScheduler::new(
            Interleaving::Random { min: 1, max: 1000 },
            &Tape::new(seed),
            "n/sched",
        )
    }

    #[test]
    fn round_robin_goes_round_in_equal_slices() {
        let mut scheduler = VcpuScheduler::new(
            Interleaving::RoundRobin { quantum: 10 },
            &Tape::new(1),
            "n/sched",
        );
        let timeslices = run(&mut scheduler, 0b1011, 5);
        assert_eq!(timeslices, [(0, 10), (1, 10), (3, 10), (0, 10), (1, 10)]);
    }

    #[test]
    fn a_vcpu_that_is_alone_is_never_cut_and_draws_nothing() {
        let mut scheduler = random(1);
        assert_eq!(
            scheduler.next_timeslice(0b100),
            Some(Timeslice {
                vcpu: 2,
                budget: u64::MAX,
                pauses: None,
                switched: true
            })
        );
        assert_eq!(scheduler.state().lengths.next, 0);
        assert_eq!(scheduler.next_timeslice(0), None);
    }

    #[test]
    fn asking_again_without_running_changes_nothing() {
        let mut scheduler = random(4);
        let first = scheduler.next_timeslice(0b11).unwrap();
        let state = scheduler.state();
        assert_eq!(scheduler.next_timeslice(0b11).unwrap().budget, first.budget);
        assert_eq!(scheduler.state(), state);
    }

    #[test]
    fn an_interrupted_slice_resumes() {
        let mut scheduler = random(4);
        let first = scheduler.next_timeslice(0b11).unwrap();
        scheduler.charge(1);
        let rest = scheduler.next_timeslice(0b11).unwrap();
        assert_eq!((rest.vcpu, rest.budget), (first.vcpu, first.budget - 1));
    }

    #[test]
    fn seeds_that_differ_interleave_differently_and_equal_ones_equally() {
        let timeslices = |seed| run(&mut random(seed), 0b1111, 50);
        assert_eq!(timeslices(1), timeslices(1));
        assert_ne!(timeslices(1), timeslices(2));
    }

    #[test]
    fn random_slices_stay_in_their_range_and_reach_every_vcpu() {
        let mut scheduler = VcpuScheduler::new(
            Interleaving::Random { min: 1, max: 3 },
            &Tape::new(8),
            "n/sched",
        );
        let timeslices = run(&mut scheduler, 0xff, 500);
        assert!((0..8).all(|vcpu| timeslices.iter().any(|timeslice| timeslice.0 == vcpu)));
        assert!((1..=3).all(|length| timeslices.iter().any(|timeslice| timeslice.1 == length)));
        assert!(
            timeslices
                .iter()
                .all(|timeslice| (1..=3).contains(&timeslice.1))
        );
    }

    #[test]
    fn slices_are_short_or_of_all_lengths_and_end_anywhere_or_at_atomic_instructions() {
        let races = Interleaving::Races { max: 1 << 20 };
        let mut scheduler = VcpuScheduler::new(races, &Tape::new(2), "n/sched");
        let (mut sharp, mut given_up, mut long) = (0, 0, 0);
        let mut time = [0, 0];
        for round in 0..50_000 {
            let first = scheduler.next_timeslice(0b11).unwrap();
            assert!(
                first.pauses.is_none(),
                "a vCPU first moves past its preemption point"
            );
            time[usize::from(matches!(scheduler.phase, SchedPhase::Short(_)))] += first.budget;
            long += u64::from(first.budget > SHORT);
            scheduler.charge(first.budget);
            let next = scheduler.next_timeslice(0b11).unwrap();
            if next.vcpu != first.vcpu {
                continue;
            }
            assert!(next.pauses.is_some());
            scheduler.charge(next.budget / 2);
            match round % 2 {
                0 => {
                    scheduler.preempt();
                    sharp += 1;
                }
                _ => {
                    let rest = scheduler.next_timeslice(0b11).unwrap();
                    assert_eq!((rest.vcpu, rest.pauses), (next.vcpu, next.pauses));
                    scheduler.charge(rest.budget);
                    given_up += 1;
                }
            }
            assert_ne!(scheduler.next_timeslice(0b11).unwrap().vcpu, next.vcpu);
        }
        assert!(
            sharp > 50 && given_up > 50 && long > 100,
            "{sharp} {given_up} {long}"
        );
        assert!(
            time[0].min(time[1]) > time.iter().sum::<u64>() / 5,
            "{time:?}"
        );
    }

    fn pct(seed: u64) -> VcpuScheduler {
        let pct = Interleaving::Pct {
            depth: 3,
            max: 1 << 20,
        };
        VcpuScheduler::new(pct, &Tape::new(seed), "n/sched")
    }

    #[test]
    fn the_vcpu_with_the_highest_priority_runs_as_soon_as_it_can() {
        let mut firsts = 0;
        for seed in 0..40 {
            let mut scheduler = pct(seed);
            let first = scheduler.next_timeslice(0b1111).unwrap();
            firsts |= 1 << first.vcpu;
            let second = scheduler.next_timeslice(0b1111 ^ 1 << first.vcpu).unwrap();
            scheduler.charge(1);
            // Instructions that a vCPU executes alone do not count.
            scheduler.next_timeslice(1 << second.vcpu);
            scheduler.charge(1 << 30);
            let again = scheduler.next_timeslice(0b1111).unwrap();
            assert_eq!((again.vcpu, again.budget), (first.vcpu, first.budget - 1));
        }
        assert_eq!(firsts, 0b1111);
    }

    #[test]
    fn priorities_change_so_that_no_vcpu_waits_for_ever() {
        let timeslices = run(&mut pct(1), 0xff, 300);
        assert!((0..8).all(|vcpu| timeslices.iter().any(|timeslice| timeslice.0 == vcpu)));
    }

    #[test]
    fn a_halted_vcpu_is_skipped() {
        let mut scheduler = random(1);
        let first = scheduler.next_timeslice(0b11).unwrap();
        let next = scheduler
            .next_timeslice(0b110 & !(1 << first.vcpu))
            .unwrap();
        assert_ne!(next.vcpu, first.vcpu);
    }

    #[test]
    fn an_override_sets_the_length_of_one_slice() {
        let mut tape = Tape::new(1);
        tape.set("n/sched/slice", 1, 7);
        let mut scheduler =
            VcpuScheduler::new(Interleaving::Random { min: 1, max: 1000 }, &tape, "n/sched");
        assert_eq!(run(&mut scheduler, 0b11, 3)[1].1, 7);
    }

    #[test]
    fn restored_state_gives_the_same_schedule() {
        let tape = Tape::new(77);
        let interleaving = Interleaving::Random { min: 1, max: 500 };
        let mut scheduler = VcpuScheduler::new(interleaving, &tape, "n/sched");
        run(&mut scheduler, 0b111, 20);
        let state = scheduler.state();
        let expected = run(&mut scheduler, 0b111, 20);
        let mut other = VcpuScheduler::new(interleaving, &tape, "n/sched");
        other.set_state(&state, &tape);
        assert_eq!(run(&mut other, 0b111, 20), expected);
    }
}
