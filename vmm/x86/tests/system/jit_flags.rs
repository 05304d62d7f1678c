//! JIT tests of deferred flags: flags that are dead unless a later access faults, in which case the
//! handler sees them in the saved RFLAGS.

use iced_x86::IcedError;
use iced_x86::code_asm::*;

use crate::harness::TestMachine;
use crate::harness::layout::*;
use crate::modes::{check, skip_faulting};

/// Enough iterations to exceed the JIT threshold.
const ROUNDS: u32 = 30;
/// Not canonical.
const NON_CANONICAL: u64 = 0x8000_0000_0000;
/// The address at which the handler accumulates the flags that it sees.
const FLAG_SUM: u64 = DATA + 0x200;

type Operation = fn(&mut CodeAssembler) -> Result<(), IcedError>;

/// Operations on RAX and RBX.
const OPERATIONS: &[(&str, Operation)] = &[
    ("add", |a| a.add(rax, rbx)),
    ("add to itself", |a| a.add(eax, eax)),
    ("add a constant", |a| a.add(eax, -7)),
    ("add bytes", |a| a.add(al, bl)),
    ("add high bytes", |a| a.add(ah, bl)),
    ("sub", |a| a.sub(eax, ebx)),
    ("sub words", |a| a.sub(ax, bx)),
    ("cmp", |a| a.cmp(rbx, rax)),
    ("cmp with a constant", |a| a.cmp(bl, 0x41)),
    ("test", |a| a.test(eax, ebx)),
    ("test itself", |a| a.test(ax, ax)),
    ("and", |a| a.and(eax, 0xff)),
    ("or", |a| a.or(bl, al)),
    ("xor", |a| a.xor(rax, rbx)),
    ("zero", |a| a.xor(eax, eax)),
    ("neg", |a| a.neg(rbx)),
    ("neg bytes", |a| a.neg(bl)),
    ("inc", |a| a.inc(eax)),
    ("dec bytes", |a| a.dec(al)),
    ("shl", |a| a.shl(eax, 5)),
    ("shl words", |a| a.shl(bx, 3)),
    ("shr", |a| a.shr(rax, 9)),
    ("sar", |a| a.sar(al, 2)),
    ("rol", |a| a.rol(eax, 3)),
    ("ror", |a| a.ror(rbx, 11)),
    ("bts", |a| a.bts(rax, 9)),
    ("imul", |a| a.imul_2(eax, ebx)),
];

#[test]
fn faults_show_the_flags_of_all_operations_before() {
    let count = OPERATIONS.len();
    for (number, (first, one)) in OPERATIONS.iter().enumerate() {
        for step in [1, 4, 9] {
            let (second, other) = &OPERATIONS[(number + step) % count];
            let build = || {
                let (mut m, _) = TestMachine::kernel(|a| {
                    a.mov(r15d, ROUNDS)?;
                    a.mov(r10, 0x1234_5678_9abc_def1_u64)?;
                    let mut again = a.create_label();
                    a.set_label(&mut again)?;
                    a.imul_3(r10, r10, 0x5851_f42d)?;
                    a.add(r10, 0x3c6e_f35f)?;
                    a.mov(rax, r10)?;
                    a.mov(rbx, r10)?;
                    a.shr(rbx, 17)?;
                    a.mov(rcx, r15)?;
                    a.and(ecx, 1)?;
                    a.mov(rsi, qword_ptr(rcx * 8 + DATA))?;
                    one(a)?;
                    a.mov(rdx, qword_ptr(rsi))?;
                    other(a)?;
                    a.mov(qword_ptr(rsi), rdx)?;
                    // Destroy the registers from which the flags could be recomputed.
                    a.lea(rbx, qword_ptr(rax + 1))?;
                    a.mov(rax, qword_ptr(rsi))?;
                    a.mov(qword_ptr(rsi + 8), rdx)?;
                    a.dec(r15d)?;
                    a.jnz(again)?;
                    a.hlt()
                });
                m.poke64(DATA, DATA + 0x100);
                m.poke64(DATA + 8, NON_CANONICAL);
                m
            };
            let faulted = |m: &mut TestMachine| {
                let shown = m.peek64(FLAG_SUM).wrapping_mul(31);
                m.poke64(FLAG_SUM, shown.wrapping_add(m.reported().rflags));
                skip_faulting(m);
            };
            let m = check(&format!("{first}, {second}"), build, faulted, &[]);
            assert_ne!(m.peek64(FLAG_SUM), 0, "accesses fault");
        }
    }
}
