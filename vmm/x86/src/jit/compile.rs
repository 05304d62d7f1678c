//! A block, from its operations to its code.

use dynasmrt::{DynasmApi, DynasmLabelApi};
use iced_x86::{Decoder, DecoderOptions};

use super::emit::{Emitter, JB, JNE, JS, Origin, Out, Tail, aside, asm};
use super::link::Handed;
use super::owed::{self, Fate};
use super::row::Row;
use super::running::Part;
use super::select::{self, Act};
use super::store::{Compiled, CompiledOp};
use super::tails::Made;
use super::trace::Habits;
use super::{Target, field};
use crate::block::Block;
use crate::memory::PAGE_SIZE;
use crate::op::{Op, OpFn};
use crate::tlb::Shortcuts;

/// A block that is to be compiled.
pub(super) struct Subject<'a> {
    /// Its number in the store.
    pub number: u32,
    pub origin: Origin,
    pub block: &'a Block,
    /// Its operations.
    pub ops: &'a [Op],
    /// Its instructions.
    pub code: &'a [u8],
    /// The page of the store in which its only instruction ends, if that is another one.
    pub second: Option<u32>,
    /// What each execution adds to its [heat](crate::tlb::Heat).
    pub step: i8,
}

/// Compiles a block for these places of its hot and its cold code. `None` if this host does not allow that,
/// or the code is too long.
pub(super) fn compile(subject: &Subject, places: (*mut u8, *mut u8)) -> Option<(Made, Compiled)> {
    let Subject {
        ops,
        origin,
        second,
        ..
    } = *subject;
    let mut emitter = Emitter::new(ops, origin, places)?;
    let target = Target {
        place: origin.place,
        len: subject.block.len.into(),
        entry: emitter.entry(),
    };
    let acts = acts(ops, subject.code);
    let fates = owed::fates(&acts, ops, &|_| false);
    emitter.begin(subject);
    let pieces = emitter.body(&acts, &fates, places.1);
    let handed = (0..acts.len()).filter(|index| acts[*index].is_some_and(Act::may_hand_over));
    let owed = handed.flat_map(|index| {
        let owed = owed::before(index, &fates, &acts, ops);
        owed.into_iter().map(move |owed| (index, owed))
    });
    let owed: Box<[_]> = owed.collect();
    let stubs = emitter.stubs;
    let made = emitter.made(&mut |this, out| match out {
        _ if second.is_some() => this.leave_with(
            stubs.over,
            Target {
                entry: std::ptr::null(),
                ..target
            },
        ),
        Out::Handler(index) => {
            let handed = Handed {
                number: subject.number,
                position: origin.position(0) as u16,
                index: index as u8,
                owes: owed.iter().any(|(at, _)| *at == index),
            };
            this.hand_over(handed, ops[index].func);
        }
        Out::Over(_) => this.leave_with(stubs.over, target),
        Out::Hot => this.leave_with(stubs.hot, target),
        Out::Astray(_) | Out::Straddles(_) => unreachable!("it is no trace"),
    })?;
    let compiled = Compiled {
        target,
        shape: subject.block.shape(),
        pieces: pieces.into(),
        owed,
        habits: second.is_none().then(|| Habits::new(origin, &acts, ops)),
        aimed: Vec::new(),
    };
    Some((made, compiled))
}

/// What the operations become; `None` for those that stay with their handlers.
pub(super) fn acts(ops: &[Op], code: &[u8]) -> Vec<Option<Act>> {
    let mut decoder = Decoder::with_ip(64, code, 0, DecoderOptions::NONE);
    ops.iter()
        .map(|op| {
            if op.len == 0 {
                return (usize::from(op.at) == code.len()).then_some(Act::End);
            }
            decoder.set_position(op.at.into()).ok()?;
            decoder.set_ip(op.at.into());
            let first = decoder.decode();
            let second = (first.len() < op.len.into()).then(|| decoder.decode());
            select::select(&first, second.as_ref(), op)
        })
        .collect()
}

impl Emitter<'_> {
    /// Takes so many instructions from the budget, in front of operation `index`.
    pub(super) fn pay(&mut self, index: usize, len: u8) {
        let len = i8::try_from(len).expect("blocks and traces are short");
        asm!(self, sub r9, BYTE len);
        self.jump(JS, Tail::Out(Out::Over(index)));
    }

    /// Emits the cold code that leads to the handler of an operation.
    pub(super) fn hand_over(&mut self, handed: Handed, handler: OpFn) {
        aside!(self, mov r11, QWORD handed.bits(); mov rdx, QWORD handler as *const () as i64);
        aside!(self, jmp extern self.stubs.hand_over);
    }

    /// Emits the entry from other blocks.
    fn begin(&mut self, subject: &Subject) {
        self.pay(0, subject.block.len);
        if let Some(second) = subject.second {
            asm!(self, mov eax, PAGE_SIZE as i32; add rax, QWORD [BYTE rdi + field::PAGE_END]);
            asm!(self, cmp rax, QWORD [r10 + Shortcuts::CODE + 8 * second as i32]);
            self.jump(JNE, Tail::Out(Out::Over(0)));
        } else {
            let counter = Shortcuts::heat_at(subject.number);
            self.counter = Some((counter, subject.step));
            asm!(self, add BYTE [r10 + counter], subject.step);
            self.jump(JB, Tail::Out(Out::Hot));
        }
    }

    /// Emits the operations, and the entries from handlers in the code that will be at `cold`.
    fn body(&mut self, acts: &[Option<Act>], fates: &[Fate], cold: *mut u8) -> Vec<CompiledOp> {
        let piece = |op: &Op| CompiledOp {
            handler: op.func,
            entry: op.func,
            code: 0,
        };
        let mut pieces: Vec<_> = self.ops.iter().map(piece).collect();
        // Handlers may come in at the first operation, and behind those that they may take over.
        let mut enterable = true;
        let mut index = 0;
        while let Some(act) = acts.get(index) {
            pieces[index].code = self.base + self.here();
            // What depends on flags that are at hand cannot be entered, and stays with its handler for those
            // who come from one.
            let depends = self.flags_at_hand && act.is_some_and(Act::takes_host_flags);
            if enterable && !depends {
                pieces[index].entry = self.handler_entry(cold);
                self.flags_at_hand = false;
            }
            enterable = act.is_none_or(Act::may_hand_over);
            index += self.emit(index, acts, fates[index]);
        }
        pieces
    }

    /// Emits operation `index` and those that go with it, and tells how many they are.
    pub(super) fn emit(&mut self, index: usize, acts: &[Option<Act>], fate: Fate) -> usize {
        self.flags_at_hand &= acts[index].is_some_and(Act::keeps_host_flags);
        if let Some(row) = Row::at_start(&acts[index..], &self.ops[index..]) {
            self.row(index, row);
            return row.len();
        }
        match acts[index] {
            None => self.leave_to_handler(index),
            Some(act) if index + 1 == acts.len() => self.terminator(index, act),
            Some(act) => self.operation(index, act, fate),
        }
        1
    }

    /// Emits what handlers call to get to the current position.
    fn handler_entry(&mut self, cold: *mut u8) -> OpFn {
        let start = cold.wrapping_add(self.cold.offset().0);
        let has = |part: Part| usize::from(self.usable & part as u8 != 0);
        let enter = self.stubs.enter[has(Part::Xmm) | has(Part::Ymm) << 1];
        let here = self.base + self.here();
        aside!(self, mov rax, QWORD here as i64; jmp extern enter);
        // SAFETY: the code keeps to the calling convention of handlers, and nobody gets it before it is
        // there.
        unsafe { std::mem::transmute::<*mut u8, OpFn>(start) }
    }
}
