//! Tests of JIT traces with random programs that occasionally violate each assumption of a trace:
//! branches that rarely change direction, short functions that return elsewhere or are unmapped,
//! fields that move across page boundaries, and pages that evict each other from the TLB.

use std::ops::Range;

use chaosrun_x86::CpuExit;
use iced_x86::IcedError;
use iced_x86::code_asm::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::harness::TestMachine;
use crate::harness::layout::*;
use crate::modes::{check, repeat, skip_faulting};

type Done = Result<(), IcedError>;

/// Enough iterations to build traces even with a high JIT threshold.
const ROUNDS: u32 = 400;
const POINTERS: [AsmRegister64; 3] = [rsi, rbx, r9];
const VALUES: [AsmRegister64; 4] = [rax, rdx, r8, r10];
const FUNCTIONS: u64 = 4;
/// Four pages, of which the last is read-only.
const FIELDS: u64 = FREE + 0x1_0000;
/// The distance to other pages that use the same TLB slots.
const CONFLICTING: u64 = 1 << 30;

/// Every second one is in the page of the main loop.
fn function(number: u64) -> u64 {
    [CODE + 0xa00, FREE, CODE + 0xd00, FREE + 0x1fe0][number as usize]
}

struct TraceProgramWriter(ChaCha8Rng);

impl TraceProgramWriter {
    fn below(&mut self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }

    fn memory(&mut self) -> AsmMemoryOperand {
        let (pointer, field) = (self.one_of(&POINTERS), 16 * self.below(8) as i32 - 32);
        match self.below(9) {
            0 => rsp - 256 + field,
            1 => pointer + rdi * 8 + field,
            2 => ptr(0x1000 + field).gs(),
            3 => ptr(FIELDS as i32 + 0x1000 + field),
            4 => pointer + field + 4,
            _ => pointer + field,
        }
    }

    fn instruction(&mut self, a: &mut CodeAssembler) -> Done {
        let (value, other, at) = (self.one_of(&VALUES), self.one_of(&VALUES), self.memory());
        let (pointer, vector) = (self.one_of(&POINTERS), self.one_of(&[xmm0, xmm1, xmm9]));
        match self.below(36) {
            0..=2 => a.mov(value, qword_ptr(at)),
            3..=5 => a.mov(qword_ptr(at), value),
            6 | 7 => a.add(value, qword_ptr(at)),
            8 => a.xor(qword_ptr(at), value),
            9 => a.cmp(byte_ptr(at), 3),
            10 => a.inc(dword_ptr(at)),
            11 => a.adc(value, other),
            12 => a.sub(value, other),
            13 => a.shl(value, 3),
            14 => a.rol(value, 7),
            15 => a.add(pointer, 16),
            16 => a.sub(pointer, 16),
            17 => a.lea(pointer, self.one_of(&POINTERS) + 32),
            18 => a.mov(pointer, self.one_of(&POINTERS)),
            19 => a.xchg(pointer, self.one_of(&POINTERS)),
            20 => a.inc(rdi).and_then(|()| a.inc(rdi)),
            21 => a.push(value).and_then(|()| a.pop(other)),
            22 => a.paddq(vector, xmmword_ptr(at)),
            23 => a.movups(xmmword_ptr(at), vector),
            24 => a.cvtsi2sd(vector, value),
            25 => a.vpaddd(ymm1, ymm9, ymmword_ptr(at)),
            26 => a.vpxor(ymm9, ymm1, ymm0),
            27 => a.rdtsc(),
            28 => {
                a.add(value, qword_ptr(0x1010).gs())?;
                a.swapgs()?;
                a.add(other, qword_ptr(0x1018).gs())
            }
            30.. => self.flag_chain(a),
            _ => a.cmovl(value, qword_ptr(at)),
        }
    }

    /// Instructions that pass flags to each other, and others that must leave them alone.
    fn flag_chain(&mut self, a: &mut CodeAssembler) -> Done {
        let at = self.memory();
        (0..2 + self.below(7)).try_for_each(|_| {
            let (value, other) = (self.one_of(&VALUES), self.one_of(&VALUES));
            let at = qword_ptr(at + 8 * self.below(3) as i32);
            match self.below(23) {
                0 => a.adc(value, at),
                1 => a.sbb(value, other),
                2 => a.adcx(value, other),
                3 => a.adox(value, at),
                4 => a.adcx(r10d, edx),
                5 => a.adox(value, other),
                6 => a.mulx(value, other, at),
                7 => a.cmovb(value, other),
                8 => a.cmovg(value, at),
                9 => a.seto(self.one_of(&[al, ah, r8b])),
                10 => a.lea(value, other + value * 2 + 1),
                11 => a.mov(value, at),
                12 => a.mov(at, value),
                13 => a.dec(value),
                14 => a.neg(value),
                15 => a.not(value),
                16 => a.bswap(value),
                17 => a.xor(r8d, r8d),
                18 => a.mul(at),
                19 => a.andn(value, other, value),
                20 => a.rorx(value, other, 9),
                21 => a.add(value, other),
                _ => a.cmp(value, other),
            }
        })
    }

    fn straight(&mut self, a: &mut CodeAssembler) -> Done {
        (0..1 + self.below(4)).try_for_each(|_| self.instruction(a))
    }

    /// Emits code that executes only in some rounds.
    fn at_times(
        &mut self,
        a: &mut CodeAssembler,
        then: impl FnOnce(&mut Self, &mut CodeAssembler) -> Done,
    ) -> Done {
        let mut over = a.create_label();
        match self.below(3) {
            0 => a.test(r15d, self.one_of(&[1, 7, 31]))?,
            1 => a.cmp(r15, 60)?,
            _ => a.cmp(dword_ptr(DATA), 40)?,
        }
        if self.below(3) == 0 {
            a.mov(r8, r15)?;
        }
        if self.below(3) == 0 {
            a.jbe(over)
        } else {
            a.ja(over)
        }?;
        then(self, a)?;
        a.set_label(&mut over)?;
        a.nop()
    }

    fn piece(&mut self, a: &mut CodeAssembler, callees: Range<u64>) -> Done {
        self.straight(a)?;
        match self.below(12) {
            0..=3 if !callees.is_empty() => {
                a.call(function(
                    callees.start + self.below(callees.end - callees.start),
                ))?;
                // One byte, which a return may skip.
                a.cdq()
            }
            4 | 5 => self.at_times(a, Self::straight),
            6 => self.at_times(a, |this, a| {
                a.invlpg(byte_ptr(this.one_of(&[CODE, FREE, FIELDS])))
            }),
            7 => self.at_times(a, |_, a| a.call(FREE + CONFLICTING)),
            _ => Ok(()),
        }
    }

    /// The pointers begin somewhere else in each round.
    fn round(&mut self, a: &mut CodeAssembler) -> Done {
        a.mov(dword_ptr(DATA), r15d)?;
        a.xor(edi, edi)?;
        for pointer in POINTERS {
            a.imul_3(pointer, r15, self.one_of(&[0, 16, 16, 40, 0x330]))?;
            a.and(pointer, 0x1fff)?;
            a.add(
                pointer,
                (FIELDS + self.one_of(&[0xf00, 0x1000, CONFLICTING + 0xf00])) as i32,
            )?;
        }
        (0..4).try_for_each(|_| self.piece(a, 0..FUNCTIONS))?;
        let mut again = a.create_label();
        a.mov(ecx, self.one_of(&[1, 3, 21]))?;
        a.set_label(&mut again)?;
        self.piece(a, FUNCTIONS - 1..FUNCTIONS)?;
        a.add(self.one_of(&POINTERS), 16)?;
        a.sub(ecx, 1)?;
        a.jnz(again)
    }
}

fn machine(seed: u64) -> TestMachine {
    let mut writer = TraceProgramWriter(ChaCha8Rng::seed_from_u64(seed));
    let mut m = TestMachine::with_avx();
    m.load(CODE, 64, |a| repeat(a, ROUNDS, |a| writer.round(a)));
    for number in 0..FUNCTIONS {
        m.place(function(number), 64, |a| {
            writer.piece(a, number + 1..FUNCTIONS)?;
            if writer.below(4) == 0 {
                a.cmp(r15, 50)?;
                a.setb(r11b)?;
                a.add(qword_ptr(rsp), r11)?;
            }
            a.ret()
        });
    }
    m.place(FREE + 0x4000, 64, |a| a.ret());
    m.map(FREE + CONFLICTING, (FREE + 0x4000) | page::P);
    for page in (FIELDS..FIELDS + 0x4000).step_by(0x1000) {
        m.map(page + CONFLICTING, (page + 0x8000) | page::P | page::W);
    }
    m.remap(FIELDS + 0x3000, |entry| entry & !page::W);
    (FIELDS..FIELDS + 0xc000)
        .step_by(8)
        .for_each(|at| m.poke64(at, writer.0.next_u64()));
    m.change(|state| {
        state.gpr[crate::harness::reg::RSP] = STACK - writer.one_of(&[0, 0xf10, 0xff0]);
        state.segments[crate::harness::seg::GS].base = FIELDS;
        state.msrs.kernel_gs_base = FIELDS + 0xfd0;
    });
    m
}

fn compare(seeds: Range<u64>) {
    for seed in seeds {
        check(
            &format!("program {seed}"),
            || machine(seed),
            skip_faulting,
            &[211],
        );
    }
}

#[test]
fn random_programs_do_the_same_with_traces() {
    compare(0..chaosrun_test_support::cases(60));
}

#[test]
#[ignore = "a campaign of minutes"]
fn thousands_of_random_programs_do_the_same_with_traces() {
    compare(60..3000);
}

#[test]
fn a_trace_is_rebuilt_once_when_its_branch_changes_direction() {
    for (turns_at, rebuilt) in [(0, 0), (1000, 1)] {
        let (mut m, _) = TestMachine::kernel(|a| {
            repeat(a, 2000, |a| {
                let mut over = a.create_label();
                a.cmp(r15, turns_at)?;
                a.ja(over)?;
                a.inc(rbx)?;
                a.jmp(over)?;
                a.set_label(&mut over)?;
                a.nop()
            })
        });
        m.code.compile_after(24);
        assert_eq!(m.run(1 << 20), CpuExit::Halt);
        assert_eq!(m.gpr(3), turns_at as u64);
        assert!(m.code.counts().traces > 0);
        assert_eq!(m.code.counts().traces_rebuilt, rebuilt);
    }
}

#[test]
fn a_single_step_is_one_instruction_also_of_a_block_that_gets_hot() {
    let build = || {
        let (mut m, _) = TestMachine::kernel(|a| repeat(a, ROUNDS, |a| a.inc(rbx)));
        m.change(|state| state.rflags |= flag::TF);
        m
    };
    // The last rounds are without traps, so that it halts.
    let trapped = |m: &mut TestMachine| {
        let flags = m.reported().frame + 16;
        if m.gpr(15) == 1 {
            m.poke64(flags, m.peek64(flags) & !flag::TF);
        }
    };
    check("steps", build, trapped, &[]);
}
