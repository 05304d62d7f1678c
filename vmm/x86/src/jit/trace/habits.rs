//! What is known of where a block leads. It decides what is compiled together, and nothing else.

use crate::jit::emit::Origin;
use crate::jit::select::Act;
use crate::op::Op;
use crate::tlb::Heat;

/// With less heat too little is known of a block.
const FAMILIAR: u32 = 32;

/// How a block ends, with distances from its start in bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// With a handler, or with a jump to anywhere.
    Open,
    Jump(i64),
    /// Where it goes if the branch is not taken, and if it is.
    Branch([i64; 2]),
    Call {
        target: Option<i64>,
        behind: i64,
    },
    Return,
}

/// What a trace has counted on in vain.
#[derive(Clone, Copy)]
pub(super) enum Trouble {
    /// That the block's branch always goes the same way.
    Turns,
    /// That what it calls returns without further ado.
    Calls,
    /// That its accesses are in one page with later ones.
    Straddles,
}

/// See the module.
#[derive(Clone, Copy)]
pub(in crate::jit) struct Habits {
    pub(super) ending: Ending,
    /// Its instructions.
    pub(super) len: u8,
    /// Whether it is noted which ways its branch goes.
    pub(super) covers: bool,
    /// Whether a trace begins with it, or could not be made.
    pub(super) has_trace: bool,
    /// Whether its code counts how often the branch is taken, and not how often it is not.
    counts_taken: bool,
    /// The heat with which it was not taken, and with which it was.
    ways: [u32; 2],
    /// A bit for each [`Trouble`].
    troubles: u8,
}

impl Habits {
    /// Those of a block that is being compiled.
    pub(in crate::jit) fn new(origin: Origin, acts: &[Option<Act>], ops: &[Op]) -> Self {
        let last = ops.last().expect("a block has a terminator");
        let (target, behind) = (last.imm as i64, last.behind());
        let ending = match acts[ops.len() - 1] {
            _ if acts.iter().any(Option::is_none) => Ending::Open,
            Some(Act::End | Act::Jump) => Ending::Jump(target),
            Some(Act::Branch { .. } | Act::CompareBranch { .. }) => {
                Ending::Branch([behind, target])
            }
            Some(Act::Call) => Ending::Call {
                target: Some(target),
                behind,
            },
            Some(Act::CallTo { .. }) => Ending::Call {
                target: None,
                behind,
            },
            Some(Act::Return) if last.imm == 0 => Ending::Return,
            _ => Ending::Open,
        };
        Self {
            ending,
            len: ops[0].rest,
            covers: origin.covers,
            has_trace: false,
            counts_taken: origin.has_taken_last(last),
            ways: [0; 2],
            troubles: 0,
        }
    }

    /// Adds what a CPU has counted.
    pub(super) fn learn(&mut self, heat: Heat) {
        let last = u32::from(heat.last_way);
        // One execution may not have got to its end.
        let other = u32::from(heat.entered).saturating_sub(last + 1);
        let seen = if self.counts_taken {
            [other, last]
        } else {
            [last, other]
        };
        self.ways = [0, 1].map(|way| self.ways[way].saturating_add(seen[way]));
    }

    pub(super) fn is_familiar(&self) -> bool {
        self.ways[0].max(self.ways[1]) >= FAMILIAR
    }

    /// Whether its branch is mostly taken.
    pub(super) fn is_taken(&self) -> bool {
        self.ways[1] > self.ways[0]
    }

    /// Of a hundred executions, how many go the other way.
    pub(super) fn strays(&self) -> u64 {
        let [not, taken] = self.ways.map(u64::from);
        match self.ending {
            Ending::Branch(_) if !self.is_familiar() => 50,
            Ending::Branch(_) => (100 * not.min(taken))
                .div_ceil(not + taken)
                .max(self.has(Trouble::Turns).into()),
            _ => 0,
        }
    }

    pub(super) fn has(&self, trouble: Trouble) -> bool {
        self.troubles >> trouble as u8 & 1 != 0
    }

    pub(super) fn note(&mut self, trouble: Trouble) {
        self.troubles |= 1 << trouble as u8;
    }
}
