//! A machine with two CPUs that modify the code that both execute.

use chaosrun_x86::{ActivityState, Cpu, CpuExit, CpuMemory, CpuState};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::actions;
use super::code::FunctionWriter;
use super::layout::*;
use crate::harness::compare::memory;
use crate::harness::layout::{CODE, PML4, TSS, TSS_LIMIT, USER_STACK, flag, page};
use crate::harness::{ScriptedBus, TestMachine, reg};

/// A machine and its second CPU.
pub struct TwoCpuGuest {
    pub machine: TestMachine,
    second: Cpu,
    bus: ScriptedBus,
    start: CpuState,
}

impl TwoCpuGuest {
    /// Creates the guest for a seed. `turn` determines the order of its actions.
    pub fn new(seed: u64, turn: u64, after: u8) -> Self {
        let mut g = FunctionWriter {
            random: ChaCha8Rng::seed_from_u64(seed),
            v3: seed % 2 == 1,
        };
        let mut machine = if g.v3 {
            TestMachine::with_avx()
        } else {
            TestMachine::new()
        };
        machine.code.compile_after(after);
        install_functions(&mut g, &mut machine);
        install_tables(&mut g, &mut machine);
        actions::install(&mut g, &mut machine);
        machine.gate(VECTOR, HANDLER, 0, 0);
        let mut tss = vec![0; TSS_LIMIT as usize + 1];
        assert!(machine.memory.read(TSS, &mut tss));
        machine.poke(SECOND_TSS, &tss);
        machine.poke64(SECOND_TSS + 4, SECOND_STACK0);
        for (number, data) in (1..).zip(DATA_OF) {
            machine.poke64(data + USERS, USER_STACK - 0x400 * number);
        }
        let mut guest = Self {
            start: machine.cpu.state(),
            second: Cpu::new(1, machine.cpu.model().clone()),
            machine,
            bus: ScriptedBus::default(),
        };
        for cpu in 0..2 {
            guest.restart(cpu, turn);
        }
        guest
    }

    /// Restarts the main program on a CPU.
    pub fn restart(&mut self, number: usize, turn: u64) {
        let mut state = self.start.clone();
        let cpu = self.cpu(number).0;
        let old = cpu.state();
        (state.retired, state.string_bytes) = (old.retired, old.string_bytes);
        state.activity = ActivityState::Running;
        state.rip = CODE;
        state.rflags = 2 | flag::IF;
        state.gpr[reg::RSP] = STACKS[number];
        state.gpr[13] = turn
            .wrapping_add(number as u64)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        state.gpr[14] = DATA_OF[number];
        if number == 1 {
            state.tr.base = SECOND_TSS;
        }
        cpu.set_state(&state);
    }

    fn cpu(&mut self, number: usize) -> (&mut Cpu, &mut CpuMemory, &mut ScriptedBus) {
        let machine = &mut self.machine;
        match number {
            0 => (&mut machine.cpu, &mut machine.memory, &mut machine.bus),
            _ => (&mut self.second, &mut machine.memory, &mut self.bus),
        }
    }

    /// Runs a CPU.
    pub fn run(&mut self, number: usize, budget: u64) -> CpuExit {
        let machine = &mut self.machine;
        let (cpu, bus) = match number {
            0 => (&mut machine.cpu, &mut machine.bus),
            _ => (&mut self.second, &mut self.bus),
        };
        cpu.run(&mut machine.memory, &mut machine.code, bus, budget)
    }

    /// Interrupts a CPU if it accepts interrupts. Returns whether the interrupt was delivered
    /// successfully.
    pub fn interrupt(&mut self, number: usize) -> Option<bool> {
        let (cpu, memory, bus) = self.cpu(number);
        let possible = cpu.interruptible() && cpu.activity() == ActivityState::Running;
        possible.then(|| cpu.inject_interrupt(memory, bus, VECTOR).is_none())
    }

    /// The architectural state of a CPU.
    pub fn state(&mut self, number: usize) -> CpuState {
        self.cpu(number).0.state()
    }

    /// The complete state of a CPU, including the TLB.
    pub fn fingerprint(&mut self, number: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let cpu = self.cpu(number).0;
        cpu.hash_into(&mut |part| bytes.extend_from_slice(part));
        bytes
    }

    /// Instructions that were retired.
    pub fn retired(&self) -> u64 {
        self.machine.cpu.retired() + self.second.retired()
    }

    /// Asserts that two guests are equal, and shows the difference otherwise.
    pub fn assert_same(&mut self, other: &mut Self, what: &str) {
        for number in 0..2 {
            assert_eq!(
                self.state(number),
                other.state(number),
                "{what}: CPU {number}"
            );
            assert!(
                self.fingerprint(number) == other.fingerprint(number),
                "{what}: CPU {number}: the translations differ"
            );
        }
        assert_eq!(self.machine.bus, other.machine.bus, "{what}: bus accesses");
        assert_eq!(self.bus, other.bus, "{what}: accesses to the other bus");
        let (one, two) = (memory(&self.machine), memory(&other.machine));
        let differs = one.iter().zip(&two).position(|(x, y)| x != y);
        assert_eq!(differs, None, "{what}: memory differs at this address");
    }
}

fn install_functions(g: &mut FunctionWriter, m: &mut TestMachine) {
    for (level, slot) in SLOTS.iter().enumerate() {
        let forms: Vec<_> = (0..FORMS).map(|_| g.function(level)).collect();
        for (number, bytes) in (0..).zip(&forms) {
            m.poke(form(level, number), bytes);
        }
        // Some pages have equal content: initially, the second half duplicates the first.
        let half: Vec<_> = (0..COUNT / 2).map(|_| g.below(FORMS) as usize).collect();
        for page in 0..COUNT {
            let bytes = &forms[half[(page % (COUNT / 2)) as usize]];
            m.poke(PAGES + page * 0x1000 + slot.0, bytes);
        }
    }
    for number in 0..COUNT {
        let at = PAGES + number * 0x1000;
        m.map(at, at | page::P | page::W | page::U);
    }
    // After the last page.
    m.poke(
        PAGES + COUNT * 0x1000,
        &[0x90, 0x90, 0x90, 0x90, 0x90, 0xc3],
    );
    let bytes = g.beside_table();
    assert!(bytes.len() <= 0x200);
    m.poke(BESIDE_TABLE, &bytes);
    m.place(HANDLER, 64, |a| {
        use iced_x86::code_asm::*;
        a.push(rax)?;
        a.inc(qword_ptr(INTERRUPTS))?;
        a.mov(eax, 1)?;
        a.add(rax, r13)?;
        a.pop(rax)?;
        a.iretq()
    });
}

/// Maps the code pages into the alias regions, in a different order in each address space.
fn install_tables(g: &mut FunctionWriter, m: &mut TestMachine) {
    let rights = page::P | page::W | page::U;
    let mut root = vec![0; 4096];
    assert!(m.memory.read(PML4, &mut root));
    m.poke(SECOND_ROOT, &root);
    let first = ALIASES >> 39 & 511;
    for (space, root) in [PML4, SECOND_ROOT].into_iter().enumerate() {
        let upper = UPPER[space];
        m.poke64(root + 8 * first, upper | rights);
        m.poke64(upper, (upper + 0x1000) | rights);
        m.poke64(upper + 0x1000, TABLES[space] | rights);
        for region in 0..REGIONS {
            for number in 0..MAPPED {
                // Mostly in order, so that code that crosses into the next page finds its
                // continuation.
                let target = match g.below(4) {
                    0 => g.below(COUNT),
                    _ => (number + region) % COUNT,
                };
                let slot = TABLES[space] + 8 * (region * (REGION >> 12) + number);
                m.poke64(slot, (PAGES + target * 0x1000) | rights);
            }
        }
    }
}
