//! A trace, from its operations to its code.

use std::sync::Arc;

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::bail::{Bail, Then};
use super::habits::Trouble;
use super::joints::{Exit, Joint, Source, Trace};
use super::shares::shares;
use crate::jit::Target;
use crate::jit::access::{Access, Touch};
use crate::jit::branch::jump_if;
use crate::jit::emit::{Emitter, JMP, JNE, Out, RCX, Tail, aside, asm};
use crate::jit::flagging::store_flags;
use crate::jit::homes::STACK;
use crate::jit::link::Handed;
use crate::jit::owed::{self, Fate};
use crate::jit::select::Act;
use crate::jit::site::to_page_end;
use crate::jit::store::Inner;
use crate::jit::tails::Made;
use crate::memory::PAGE_SIZE;
use crate::op::Op;
use crate::tlb::Shortcuts;

/// Compiles a trace for these places of its hot and its cold code. `None` if the code is too long.
pub(super) fn compile(
    trace: &Trace,
    store: &Inner,
    places: (*mut u8, *mut u8),
) -> Option<(Made, Target, Vec<Arc<Bail>>)> {
    let shares = shares(trace);
    let is_safe = |index: usize| {
        let asks_more = matches!(
            trace.acts[index],
            Some(Act::Sse(_) | Act::Hosted(_) | Act::Joint(Joint::Return { .. }))
        );
        !asks_more && shares[index].is_some_and(|share| !share.is_first)
    };
    let fates = owed::fates(&trace.acts, &trace.ops, &is_safe);
    let mut emitter = Emitter::new(&trace.ops, trace.sources[0].leg.origin, places)?;
    emitter.shares = &shares;
    emitter.trace(trace, &fates);
    let mut outs = Outs {
        trace,
        fates: &fates,
        store,
        bails: Vec::new(),
    };
    let target = outs.payment(0, &emitter);
    let made = emitter.made(&mut |emitter, out| outs.emit(emitter, out))?;
    Some((made, target, outs.bails))
}

/// The distance from its block's start at which a branch goes on unless it is `taken`, or unless it is not.
fn other_way(branch: &Op, taken: bool) -> i64 {
    if taken {
        branch.behind()
    } else {
        branch.imm as i64
    }
}

/// A way out of a loop: the position behind the jump to it, the index of its fork, whether the host has the
/// flags, and the distance that it leads to.
type Ramp = (usize, usize, bool, i64);

impl Emitter<'_> {
    fn trace(&mut self, trace: &Trace, fates: &[Fate]) {
        let (mut index, mut ramps) = (0, Vec::new());
        while let Some(&act) = trace.acts.get(index) {
            let source = trace.sources[index];
            self.origin = source.leg.origin;
            self.spares_flags = source.is_tested && fates[index] != Fate::Stored;
            index += match act {
                Some(Act::Joint(joint)) => {
                    self.joint(index, joint, &mut ramps);
                    1
                }
                _ if source.is_tested => self.emit(index, &trace.acts, Fate::Stored),
                _ => self.emit(index, &trace.acts, fates[index]),
            };
            if !act.is_some_and(minds_rax) {
                self.in_rax = None;
            }
        }
        for (behind, index, by_host, distance) in ramps {
            let source = trace.sources[index];
            self.patches.push((behind, self.here()));
            if by_host {
                store_flags(&mut self.asm);
            }
            asm!(self, add r9, BYTE source.prepaid as i8);
            self.origin = source.leg.origin;
            self.go(JMP, distance);
        }
    }

    fn joint(&mut self, index: usize, joint: Joint, ramps: &mut Vec<Ramp>) {
        let op = self.ops[index];
        self.flags_at_hand &= Act::Joint(joint).keeps_host_flags();
        match joint {
            Joint::Pay(len) => self.pay(index, len),
            Joint::Fork {
                code,
                taken,
                by_host,
                exit,
            } => {
                assert!(self.flags_at_hand || !by_host, "flags are somewhere");
                let code = self.condition(code);
                self.cover(index, code);
                let (leaves, distance) = (code ^ u8::from(taken), other_way(&op, taken));
                match exit {
                    Exit::Bail => self.jump(&jump_if(leaves), Tail::Out(Out::Astray(index))),
                    Exit::Jump => self.go_if(leaves, distance),
                    Exit::Ramp => ramps.push((
                        self.jump_somewhere(&jump_if(leaves)),
                        index,
                        by_host,
                        distance,
                    )),
                }
            }
            Joint::Call => self.push_return(index),
            Joint::Return { to } => {
                let top = self.operand(index, Touch::stack(&op, Access::Read, 1));
                self.rip(RCX, to);
                // CMP.
                self.instruction(8, &[0x3b], RCX, top);
                self.jump(JNE, Tail::Out(Out::Handler(index)));
                asm!(self, add Rq(STACK), BYTE 8);
            }
            Joint::Guard { to, place } => {
                self.rip(RCX, to + i64::from(to_page_end(place)));
                let back = self.here();
                asm!(self, cmp rcx, QWORD [r10 + Shortcuts::CODE + 8 * (place / PAGE_SIZE as u32) as i32]);
                self.jump(JNE, Tail::Unguarded { index, back });
            }
        }
    }
}

/// Whether its code tells the emitter when it changes RAX.
fn minds_rax(act: Act) -> bool {
    matches!(
        act,
        Act::Nop
            | Act::Move(..)
            | Act::Extend { .. }
            | Act::Binary(..)
            | Act::Zero
            | Act::Sse(_)
            | Act::PushRegister
            | Act::Pop
            | Act::Joint(_)
    )
}

/// Makes the cold code by which a trace is left.
struct Outs<'a> {
    trace: &'a Trace<'a>,
    fates: &'a [Fate],
    store: &'a Inner,
    bails: Vec<Arc<Bail>>,
}

impl Outs<'_> {
    /// What the joint with an index pays for.
    fn payment(&self, index: usize, emitter: &Emitter<'_>) -> Target {
        let Some(Act::Joint(Joint::Pay(len))) = self.trace.acts[index] else {
            unreachable!("it is a payment");
        };
        Target {
            place: self.trace.sources[index].leg.origin.place,
            len: len.into(),
            entry: if index == 0 {
                emitter.entry()
            } else {
                std::ptr::null()
            },
        }
    }

    fn emit(&mut self, emitter: &mut Emitter<'_>, out: Out) {
        let bail = match out {
            Out::Hot => unreachable!("a trace does not count"),
            Out::Over(index) => {
                return emitter.leave_with(emitter.stubs.over, self.payment(index, emitter));
            }
            Out::Handler(index) => self.to_handler(index),
            Out::Astray(index) => self.astray(emitter, index),
            Out::Straddles(index) => {
                let (bail, source) = (self.to_handler(index), self.trace.sources[index]);
                // It is over soon, and until then the block's own code does it.
                if is_plain(&bail) && emitter.shares[index].is_some_and(|share| share.moves) {
                    let code = self.store.block(source.leg.number).pieces[source.index].code;
                    assert_ne!(code, 0, "rows are the same in blocks and traces");
                    return aside!(emitter, add r9, BYTE bail.prepaid as i8; jmp extern code);
                }
                Bail {
                    blame: Some((Trouble::Straddles, source.leg.number)),
                    ..bail
                }
            }
        };
        if let (Then::Handler(handed, handler), true) = (bail.then, is_plain(&bail)) {
            aside!(emitter, add r9, BYTE bail.prepaid as i8);
            return emitter.hand_over(handed, handler);
        }
        let bail = Arc::as_ptr(self.bails.push_mut(Arc::new(bail)));
        aside!(emitter, mov r11, QWORD bail as i64; jmp extern emitter.stubs.bail);
    }

    fn to_handler(&self, at: usize) -> Bail {
        let trace = self.trace;
        let Source {
            leg,
            index,
            prepaid,
            ..
        } = trace.sources[at];
        let handed = Handed {
            number: leg.number,
            position: leg.origin.position(0) as u16,
            index: index as u8,
            owes: false,
        };
        Bail {
            head: trace.sources[0].leg.start() as u16,
            prepaid,
            page: leg.origin.page,
            owed: owed::before(at, self.fates, &trace.acts, &trace.ops).into(),
            then: Then::Handler(handed, trace.ops[at].func),
            blame: leg.caller.map(|caller| (Trouble::Calls, caller)),
        }
    }

    fn astray(&self, emitter: &mut Emitter<'_>, index: usize) -> Bail {
        let (bail, leg) = (self.to_handler(index), self.trace.sources[index].leg);
        match self.trace.acts[index] {
            Some(Act::Joint(Joint::Fork { taken, by_host, .. })) => {
                if by_host {
                    store_flags(&mut emitter.cold);
                }
                let then = Then::Block(leg.start() + other_way(&self.trace.ops[index], taken));
                Bail {
                    owed: Box::default(),
                    then,
                    blame: Some((Trouble::Turns, leg.number)),
                    ..bail
                }
            }
            Some(Act::Joint(Joint::Guard { to, .. })) => {
                let blame = Some((Trouble::Calls, leg.caller.unwrap_or(leg.number)));
                Bail {
                    then: Then::Block(leg.start() + to),
                    blame,
                    ..bail
                }
            }
            _ => unreachable!("nothing else leads elsewhere"),
        }
    }
}

/// Whether there is nothing to it but to pay back.
fn is_plain(bail: &Bail) -> bool {
    bail.page == 0 && bail.owed.is_empty() && bail.blame.is_none()
}
