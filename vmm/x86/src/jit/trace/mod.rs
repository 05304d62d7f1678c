//! Traces: blocks that usually follow each other, compiled once more as one (Fisher, 1981; Bala, Duesterwald
//! and Banerjia, "Dynamo", 2000).
//!
//! A compiled block counts its executions and which way its branch goes. When it is hot, the [`path`] that
//! usually begins there becomes a trace, with the short functions that it calls. Between its blocks are
//! [`joints`]. A trace pays once, stores only the flags that somebody asks for, and has one lookup for
//! accesses that lie close together ([`shares`]).
//!
//! It is entered at its start only. Where something else happens than it counts on, it [bails](mod@bail) out:
//! all is made as if its blocks had been executed one by one, and these go on. If that happens often, the
//! trace is made anew without counting on it. So traces change nothing but the time that things take.

mod bail;
mod code;
mod habits;
mod joints;
mod path;
mod shares;

pub(super) use bail::{Bail, Troubles, bail};
pub(super) use habits::Habits;
pub(super) use joints::Joint;
pub(super) use shares::Share;

use super::store::Inner;
use super::{Target, link};
use crate::cpu::Cpu;
use crate::op::Flow;
use joints::Trace;
use path::Scout;

/// After so many instructions a CPU looks for new traces of the blocks that it remembers.
const RENEW_EVERY: u64 = 1 << 23;

/// What an execution adds to the heat of a block, which is hot at 256, if blocks are compiled `after` so
/// many: whoever wants them compiled at once gets traces soon, too.
pub(super) fn step(after: u8) -> i8 {
    (127 / u32::from(after.max(1)).pow(2)).max(1) as i8
}

/// A block is hot, which has taken its instructions from the budget.
pub(super) extern "sysv64-unwind" fn hot(cpu: &mut Cpu, block: Target) -> Flow {
    let flow = link::over(
        cpu,
        Target {
            entry: std::ptr::null(),
            ..block
        },
    );
    let store = cpu.code().jit.store().clone();
    let mut inner = store.inner();
    let number = inner.number(block.place).expect("it is compiled");
    if inner.habits(number).is_some_and(|habits| !habits.has_trace) {
        cpu.tlb.heat(cpu.cpl == 3, number).entered = u8::MAX;
        make(cpu, &mut inner, cpu.rip);
    }
    flow
}

/// Makes a trace that begins at `linear` in the page that is executed, and behind it those that usually
/// follow.
#[cold]
fn make(cpu: &mut Cpu, inner: &mut Inner, linear: u64) {
    let mut next = Some(linear);
    while let Some(path) = next.and_then(|linear| Scout { cpu, inner }.path(linear)) {
        let Some(room) = inner.room_for_trace() else {
            return cpu.code().jit.store().overflow(inner);
        };
        if let Some((made, target, bails)) = code::compile(&Trace::along(&path, cpu), inner, room) {
            inner.add_trace(made, room, target, bails);
            cpu.code().jit.store().remind();
            cpu.code().jit.counts.traces += 1;
        }
        next = path.sequel;
    }
}

impl Cpu {
    /// Notes that so many instructions were executed.
    pub(crate) fn age_traces(&mut self, instructions: u64) {
        self.code().jit.troubles.age(instructions);
        if self.retired() % RENEW_EVERY < instructions {
            // What is found in a store that has forgotten its code since is forgotten before it is used.
            let store = self.code().jit.store().clone();
            self.landings.renew(&store.inner().news);
        }
    }
}
