//! Which blocks become a trace.

use super::habits::{Ending, Habits, Trouble};
use crate::cpu::Cpu;
use crate::jit::emit::Origin;
use crate::jit::store::Inner;
use crate::memory::PAGE_SIZE;
use crate::tlb::Kind;

/// The most instructions of a trace, which are paid by a constant of one byte.
const LONGEST: usize = 127;
/// The most instructions of a call that is a part of one. Each caller has a copy.
const LONGEST_CALL: usize = 32;
/// The most instructions to which a loop is unrolled.
const UNROLLED: usize = 64;
/// A trace ends at a branch that goes the other way more often in a hundred times.
const STRAYS: u64 = 10;

/// A block of a path.
#[derive(Clone, Copy)]
pub(super) struct Leg {
    /// Its number in the store.
    pub number: u32,
    pub origin: Origin,
    /// Where the CPU that finds the path has it.
    pub linear: u64,
    /// Where its memory has it.
    pub offset: u64,
    pub habits: Habits,
    /// The number of the block of the path in whose call it is.
    pub caller: Option<u32>,
}

impl Leg {
    /// The distance to its start from that of the path's first page, in bytes.
    pub(super) fn start(&self) -> i64 {
        self.origin.page + i64::from(self.origin.position(0))
    }

    /// Where its function usually goes on behind it.
    fn onward(&self) -> Option<u64> {
        let distance = match self.habits.ending {
            Ending::Jump(distance)
            | Ending::Call {
                behind: distance, ..
            } => distance,
            Ending::Branch(ways) => ways[usize::from(self.habits.is_taken())],
            Ending::Open | Ending::Return => return None,
        };
        Some(self.linear.wrapping_add_signed(distance))
    }
}

/// Blocks that follow each other. All that are in no call are in one page, and the last one is in none.
pub(super) struct Path {
    pub legs: Vec<Leg>,
    /// Whether the last one usually leads to the first.
    pub is_loop: bool,
    /// Where the trace should begin that lies behind this one.
    pub sequel: Option<u64>,
}

/// Finds paths that begin in the page that a CPU executes.
pub(super) struct Scout<'a> {
    pub cpu: &'a mut Cpu,
    pub inner: &'a mut Inner,
}

impl Scout<'_> {
    /// The path from `linear`, whose block counts as one with a trace from now on.
    pub(super) fn path(&mut self, linear: u64) -> Option<Path> {
        let mut last = self.leg(linear, None)?;
        self.inner.habits(last.number)?.has_trace = true;
        let mut path = Path {
            legs: vec![last],
            is_loop: false,
            sequel: None,
        };
        let is_near = |leg: &Leg| leg.origin.page == 0;
        while let Some(next) = last
            .onward()
            .and_then(|next| self.leg(next, None))
            .filter(is_near)
        {
            let is_call = matches!(last.habits.ending, Ending::Call { .. });
            if next.linear == linear && !is_call {
                path.close();
                break;
            }
            let mut more = Vec::new();
            let is_own = |leg: &Leg| leg.linear == next.linear && leg.caller.is_none();
            let is_new = !path.legs.iter().any(is_own);
            let goes_on = match is_call {
                true => self.through_call(&last, &mut more).is_some(),
                false => last.habits.strays() <= STRAYS && !next.habits.has_trace,
            };
            more.push(next);
            if !is_new || !goes_on || instructions(&path.legs) + instructions(&more) > LONGEST {
                path.sequel =
                    (!next.habits.has_trace && next.habits.is_familiar()).then_some(next.linear);
                break;
            }
            path.legs.append(&mut more);
            last = next;
        }
        Some(path)
    }

    /// Adds the blocks from a call to its return, if they are few and always the same.
    fn through_call(&mut self, call: &Leg, legs: &mut Vec<Leg>) -> Option<()> {
        let Ending::Call { target, .. } = call.habits.ending else {
            return Some(());
        };
        let mut linear = call
            .linear
            .wrapping_add_signed(target.filter(|_| !call.habits.has(Trouble::Calls))?);
        loop {
            let leg = self.leg(linear, Some(call.number))?;
            legs.push(leg);
            if instructions(legs) > LONGEST_CALL || leg.habits.strays() != 0 {
                return None;
            }
            if leg.habits.ending == Ending::Return {
                return Some(());
            }
            self.through_call(&leg, legs)?;
            linear = leg.onward()?;
        }
    }

    /// The block at `linear`, if the TLB has its page and it is compiled.
    fn leg(&mut self, linear: u64, caller: Option<u32>) -> Option<Leg> {
        let (user, cpu) = (self.cpu.cpl == 3, &mut *self.cpu);
        let page = (linear & !(PAGE_SIZE - 1)).wrapping_sub(cpu.code_page) as i64;
        let offset = linear.wrapping_add(match page {
            0 => cpu.code_add,
            _ => cpu.tlb.find(Kind::Execute, user, linear)?,
        });
        let place = cpu.code().jit.bound(offset / PAGE_SIZE) * PAGE_SIZE as u32
            + (offset % PAGE_SIZE) as u32;
        let number = self.inner.number(place)?;
        let habits = self.inner.habits(number)?;
        habits.learn(std::mem::take(cpu.tlb.heat(user, number)));
        let origin = Origin {
            place,
            page,
            covers: habits.covers,
            taken_follows: habits.is_taken(),
        };
        Some(Leg {
            number,
            origin,
            linear,
            offset,
            habits: *habits,
            caller,
        })
    }
}

impl Path {
    /// It leads back to its start.
    fn close(&mut self) {
        self.is_loop = true;
        // By how often it is left in a hundred rounds.
        let most = match self.legs.iter().map(|leg| leg.habits.strays()).sum::<u64>() {
            0..=3 => 8,
            4..=10 => 4,
            _ => 1,
        };
        self.legs = self
            .legs
            .repeat((UNROLLED / instructions(&self.legs)).clamp(1, most));
        // The way back is the branch itself, and no jump behind it.
        if let Some(last) = self.legs.last_mut() {
            last.origin.taken_follows ^= true;
        }
    }
}

fn instructions(legs: &[Leg]) -> usize {
    legs.iter().map(|leg| usize::from(leg.habits.len)).sum()
}
