//! A block, from its operations to its code.

use dynasmrt::{DynasmApi, DynasmLabelApi, VecAssembler};
use iced_x86::{Decoder, DecoderOptions};

use super::emit::{Emitter, JMP, JNE, JS, Slowly, Tail, aside, asm};
use super::link::Handed;
use super::owed::{self, Fate, Owed};
use super::region::LONGEST;
use super::row::Row;
use super::select::{self, Act};
use super::site::Lead;
use super::{Site, field, stubs};
use crate::memory::PAGE_SIZE;
use crate::op::Op;
use crate::tlb::Shortcuts;

/// The code of a block.
pub(super) struct Made {
    /// What is usually executed.
    pub hot: Vec<u8>,
    /// What is not.
    pub cold: Vec<u8>,
    /// Positions behind jumps in the hot code, and where they lead in the cold code.
    pub jumps: Vec<(usize, usize)>,
    /// Jumps to other blocks.
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    pub exits: Vec<Box<Site>>,
    /// Where handlers may enter: operations and positions in the cold code.
    pub entries: Vec<(usize, usize)>,
    /// The flags that have to be computed before handlers take over, with the indices of their operations.
    pub owed: Vec<(usize, Owed)>,
}

/// A block that is to be compiled.
pub(super) struct Subject<'a> {
    /// Its number in the store.
    pub number: u32,
    /// Its place there.
    pub place: u32,
    /// Instructions that are retired when it runs to its end.
    pub len: u8,
    /// Its operations.
    pub ops: &'a [Op],
    /// Its instructions.
    pub code: &'a [u8],
    /// The page of the store in which its only instruction ends, if that is another one.
    pub second: Option<u32>,
    /// Whether it is noted which ways its branch goes.
    pub covers: bool,
    /// Whether the block that its branch leads to if it is taken is likely to be compiled next.
    pub taken_follows: bool,
}

/// Compiles a block for these places of its hot and its cold code. `None` if this host does not allow that,
/// or the code is too long.
pub(super) fn compile(subject: &Subject, (hot, cold): (*mut u8, *mut u8)) -> Option<Made> {
    let ops = subject.ops;
    let mut emitter = Emitter {
        asm: VecAssembler::new(hot as usize),
        cold: VecAssembler::new(cold as usize),
        stubs: stubs::stubs()?,
        subject,
        ops,
        jumps: Vec::new(),
        patches: Vec::new(),
        exits: Vec::new(),
        entries: Vec::new(),
        flags_at_hand: false,
        usable: Vec::new(),
    };
    let acts = acts(ops, subject.code);
    let fates = owed::fates(&acts, ops);
    emitter.body(&acts, &fates);
    let handed = (0..acts.len()).filter(|index| acts[*index].is_some_and(Act::may_hand_over));
    let owed = handed.flat_map(|index| {
        let owed = owed::before(index, &fates, &acts, ops);
        owed.into_iter().map(move |owed| (index, owed))
    });
    let owed: Vec<_> = owed.collect();
    let jumps = emitter.tails(hot as usize, &owed);
    let entries = emitter.handler_entries(hot as usize);
    let (mut hot, cold) = (emitter.asm.finalize().ok()?, emitter.cold.finalize().ok()?);
    for (behind, target) in emitter.patches {
        let distance = (target - behind) as i32;
        hot[behind - 4..behind].copy_from_slice(&distance.to_le_bytes());
    }
    (hot.len().max(cold.len()) <= LONGEST).then_some(Made {
        hot,
        cold,
        jumps,
        exits: emitter.exits,
        entries,
        owed,
    })
}

/// What the operations become; `None` for those that stay with their handlers.
fn acts(ops: &[Op], code: &[u8]) -> Vec<Option<Act>> {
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
    /// Emits what is usually executed, beginning with the entry from other blocks.
    fn body(&mut self, acts: &[Option<Act>], fates: &[Fate]) {
        let len = i8::try_from(self.subject.len).expect("a block is short");
        asm!(self, sub r9, BYTE len);
        self.jump(JS, Tail::Over);
        if let Some(second) = self.subject.second {
            asm!(self, mov eax, PAGE_SIZE as i32; add rax, QWORD [BYTE rdi + field::PAGE_END]);
            asm!(self, cmp rax, QWORD [r10 + Shortcuts::CODE + 8 * second as i32]);
            self.jump(JNE, Tail::Over);
        }
        // Handlers may come in at the first operation, and behind those that they may take over.
        let mut enterable = true;
        let mut index = 0;
        while let Some(act) = acts.get(index) {
            // What depends on flags that are at hand cannot be entered, and stays with its handler for those
            // who come from one.
            let depends = self.flags_at_hand && act.is_some_and(Act::takes_host_flags);
            if enterable && !depends {
                self.entries.push((index, self.here()));
                self.flags_at_hand = false;
            }
            if !act.is_some_and(Act::keeps_host_flags) {
                self.flags_at_hand = false;
            }
            enterable = act.is_none_or(Act::may_hand_over);
            let last = index + 1 == acts.len();
            if let Some(row) = Row::at_start(&acts[index..], &self.ops[index..]) {
                self.row(index, row);
                index += row.len();
                continue;
            }
            match act {
                None => self.jump(JMP, Tail::Handler(index)),
                Some(act) if last => self.terminator(index, *act),
                Some(act) => self.operation(index, *act, fates[index]),
            }
            index += 1;
        }
    }

    /// Emits where jumps to cold code lead: the positions behind the jumps, and those.
    fn tails(&mut self, hot: usize, owed: &[(usize, Owed)]) -> Vec<(usize, usize)> {
        let mut last = None;
        let jumps = std::mem::take(&mut self.jumps);
        let tail = |(behind, tail)| match last {
            Some((same, start)) if same == tail => (behind, start),
            _ => {
                let start = self.cold.offset().0;
                self.tail(tail, hot, owed);
                last = Some((tail, start));
                (behind, start)
            }
        };
        jumps.into_iter().map(tail).collect()
    }

    fn tail(&mut self, tail: Tail, hot: usize, owed: &[(usize, Owed)]) {
        let (stubs, subject) = (self.stubs, self.subject);
        match tail {
            Tail::Handler(_) if subject.second.is_some() => self.tail(Tail::Over, hot, owed),
            Tail::Handler(index) => {
                let handed = Handed {
                    number: subject.number,
                    position: (subject.place % PAGE_SIZE as u32) as u16,
                    index: index as u8,
                    owes: owed.iter().any(|(at, _)| *at == index),
                };
                let handler = self.ops[index].func as *const () as i64;
                aside!(self, mov r11, QWORD handed.bits(); mov rdx, QWORD handler);
                aside!(self, jmp extern stubs.hand_over);
            }
            Tail::Slowly { how, index, back } => {
                if let Slowly::ReachAligned(_, size) = how {
                    aside!(self, test al, size as i8 - 1; jnz >handler);
                }
                match how {
                    Slowly::Reach(access, size) | Slowly::ReachAligned(access, size) => {
                        aside!(self, mov cl, size as i8; call extern stubs.missed[access as usize]);
                    }
                    Slowly::Floats => aside!(self, call extern stubs.floats),
                }
                aside!(self, jnz extern hot + back);
                if let Slowly::ReachAligned(..) = how {
                    aside!(self, handler:);
                }
                self.tail(Tail::Handler(index), hot, owed);
            }
            Tail::Over => {
                // A `Target`, as it is passed to a function.
                let first = i64::from(subject.len) << 32 | i64::from(subject.place);
                let entry = if subject.second.is_some() {
                    0
                } else {
                    hot as i64
                };
                aside!(self, mov r11, QWORD first; mov rdx, QWORD entry; jmp extern stubs.over);
            }
            Tail::Link(index) => {
                let site: &Site = &self.exits[index];
                let link = match site.lead {
                    Lead::Near(_) => stubs.near,
                    Lead::Position(_) | Lead::Anywhere => stubs.far,
                };
                aside!(self, mov r11, QWORD std::ptr::from_ref(site) as i64; jmp extern link);
            }
        }
    }

    /// Emits the entries from handlers: their operations and positions in the cold code.
    fn handler_entries(&mut self, hot: usize) -> Vec<(usize, usize)> {
        let entries = std::mem::take(&mut self.entries);
        let entry = |(index, position)| {
            let start = self.cold.offset().0;
            let enter = self.stubs.enter;
            aside!(self, mov rax, QWORD (hot + position) as i64; jmp extern enter);
            (index, start)
        };
        entries.into_iter().map(entry).collect()
    }
}
