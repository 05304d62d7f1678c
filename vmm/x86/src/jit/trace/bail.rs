//! Leaving a trace in its middle.

use std::collections::BTreeMap;

use super::habits::Trouble;
use crate::cpu::Cpu;
use crate::jit::link::{self, Handed};
use crate::jit::owed::Owed;
use crate::op::{Flow, OpFn};

/// How often a trace bails out at one place before it is made anew, which takes as long as that.
const PATIENCE: u8 = 24;
/// After so many instructions a machine forgets how often it did, since all that is rare adds up.
const MEMORY: u64 = 1 << 27;

/// What has to be made up for at one place of a trace. Distances are from the start of its first page.
pub(in crate::jit) struct Bail {
    /// The distance of the trace's start.
    pub(super) head: u16,
    /// The instructions of later blocks that were paid for.
    pub(super) prepaid: u8,
    /// The distance of the page that is executed.
    pub(super) page: i64,
    pub(super) owed: Box<[Owed]>,
    pub(super) then: Then,
    /// What could be done better, and the number of the block that it is about.
    pub(super) blame: Option<(Trouble, u32)>,
}

/// What comes next.
#[derive(Clone, Copy)]
pub(super) enum Then {
    Handler(Handed, OpFn),
    /// The block at this distance.
    Block(i64),
}

/// How often a machine has lately bailed out of traces.
#[derive(Default)]
pub(in crate::jit) struct Troubles {
    /// By the addresses of the bails.
    counts: BTreeMap<usize, u8>,
    instructions: u64,
}

impl Troubles {
    pub(super) fn age(&mut self, instructions: u64) {
        self.instructions += instructions;
        if self.instructions >= MEMORY {
            *self = Self::default();
        }
    }
}

/// Does what it says, and goes on.
pub(in crate::jit) extern "sysv64-unwind" fn bail(cpu: &mut Cpu, bail: &Bail) -> Flow {
    let first = cpu.code_page;
    make_up(cpu, bail);
    match bail.then {
        Then::Handler(handed, handler) => link::hand_over(cpu, handed, handler),
        Then::Block(distance) => link::go_on(cpu, None, first.wrapping_add_signed(distance)),
    }
}

#[inline(never)]
fn make_up(cpu: &mut Cpu, bail: &Bail) {
    cpu.budget += i64::from(bail.prepaid);
    bail.owed.iter().for_each(|owed| owed.pay(cpu));
    if let Some((trouble, number)) = bail.blame {
        let jit = &mut cpu.code().jit;
        let patience = PATIENCE.min(jit.after().saturating_mul(4));
        let count = jit
            .troubles
            .counts
            .entry(std::ptr::from_ref(bail).addr())
            .or_default();
        *count = count.saturating_add(1);
        if *count == patience {
            jit.counts.traces_mended += 1;
            let store = jit.store().clone();
            let mut inner = store.inner();
            inner
                .habits(number)
                .expect("it is in a trace")
                .note(trouble);
            super::make(cpu, &mut inner, cpu.code_page | u64::from(bail.head));
        }
    }
    let known = cpu
        .locate(cpu.code_page.wrapping_add_signed(bail.page))
        .is_some();
    assert!(known, "a shortcut leads to a page that the TLB has");
}
