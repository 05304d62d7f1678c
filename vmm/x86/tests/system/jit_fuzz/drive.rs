//! The fuzzer's driver: runs the machines of one program on two threads, each interpreted and
//! JIT-compiled in lockstep.

use std::thread;

use chaosrun_x86::{ActivityState, CodeStore, CpuExit};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::guest::TwoCpuGuest;
use super::layout::*;

/// The number of machines per thread, and the minimum number of instructions that each retires.
const MACHINES: u64 = 2;
const INSTRUCTIONS: u64 = 60_000;

/// A guest that has crashed this often is considered broken.
const RESTARTS: u64 = 60;

/// Counts of the events that the fuzzer provoked.
#[derive(Debug, Default)]
pub struct FuzzStats {
    programs: u64,
    guests: u64,
    instructions: u64,
    pieces: u64,
    compared_completely: u64,
    interrupts: u64,
    steps: u64,
    writes_from_outside: u64,
    restarts: u64,
    blocks_compiled: u64,
    blocks_adopted: u64,
    pages_bound: u64,
    pages_unbound: u64,
    stores_forgotten: u64,
    foreign_returns: u64,
    code_entries_cleared: u64,
}

impl FuzzStats {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.programs += other.programs;
        self.guests += other.guests;
        self.instructions += other.instructions;
        self.pieces += other.pieces;
        self.compared_completely += other.compared_completely;
        self.interrupts += other.interrupts;
        self.steps += other.steps;
        self.writes_from_outside += other.writes_from_outside;
        self.restarts += other.restarts;
        self.blocks_compiled += other.blocks_compiled;
        self.blocks_adopted += other.blocks_adopted;
        self.pages_bound += other.pages_bound;
        self.pages_unbound += other.pages_unbound;
        self.stores_forgotten += other.stores_forgotten;
        self.foreign_returns += other.foreign_returns;
        self.code_entries_cleared += other.code_entries_cleared;
    }

    /// Fails if an event that the guests are designed to provoke never happened.
    pub fn assert_all_happened(&self) {
        let rare = [
            self.interrupts,
            self.steps,
            self.writes_from_outside,
            self.stores_forgotten,
            self.foreign_returns,
            self.code_entries_cleared,
        ];
        assert!(rare.iter().all(|&count| count > 100), "{self:#?}");
        // Most execution must be in JIT code, and most guests must work as designed.
        assert!(self.blocks_compiled > 100 * self.guests, "{self:#?}");
        assert!(self.pages_unbound > 50 * self.guests, "{self:#?}");
        assert!(self.restarts < 20 * self.guests, "{self:#?}");
    }
}

/// Prints the seed if the thread panics.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!(
                "this was CHAOSRUN_HUNT_SEED={} CHAOSRUN_HUNT_COUNT=1",
                self.0
            );
        }
    }
}

/// Runs all machines of the program generated from `seed`.
pub fn fuzz_seed(seed: u64) -> FuzzStats {
    let store = CodeStore::default();
    let mut stats = FuzzStats {
        programs: 1,
        ..FuzzStats::default()
    };
    thread::scope(|scope| {
        let store = &store;
        let work = |number| {
            move || {
                let _guard = SeedOnPanic(seed);
                run_thread(seed, number, store)
            }
        };
        let threads = [0, 1].map(|number| scope.spawn(work(number)));
        for thread in threads {
            match thread.join() {
                Ok(more) => stats.add(&more),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
    });
    stats
}

/// Two copies of a guest, one interpreted and one JIT-compiled.
struct GuestPair {
    plain: TwoCpuGuest,
    compiled: TwoCpuGuest,
    turn: u64,
    restarts: u64,
    pieces: u64,
    done: bool,
}

fn run_thread(seed: u64, thread: u64, store: &CodeStore) -> FuzzStats {
    let mut random = ChaCha8Rng::seed_from_u64(seed ^ (thread + 1) << 56);
    let mut stats = FuzzStats::default();
    let mut pairs: Vec<_> = (0..MACHINES)
        .map(|_| {
            let turn = random.next_u64();
            let after = [1, 2, 2, 5, 24][(random.next_u64() % 5) as usize];
            let mut compiled = TwoCpuGuest::new(seed, turn, after);
            // One in four machines has a private code store.
            if !random.next_u64().is_multiple_of(4) {
                compiled.machine.code.share(store);
            }
            GuestPair {
                plain: TwoCpuGuest::new(seed, turn, 0),
                compiled,
                turn,
                restarts: 0,
                pieces: 0,
                done: false,
            }
        })
        .collect();
    while pairs.iter().any(|pair| !pair.done) {
        let number = (random.next_u64() % MACHINES) as usize;
        if !pairs[number].done {
            pairs[number].step(&mut random, &mut stats);
        }
        if random.next_u64().is_multiple_of(400) {
            store.flush();
        }
    }
    for mut pair in pairs {
        pair.plain.assert_same(&mut pair.compiled, "at the end");
        let counts = pair.compiled.machine.code.counts();
        stats.guests += 1;
        stats.instructions += pair.compiled.retired();
        stats.pieces += pair.pieces;
        stats.compared_completely += 1;
        stats.restarts += pair.restarts;
        // A crashed guest may have written anything there.
        let steps = pair.compiled.machine.peek64(STEPS);
        stats.steps += if steps <= pair.compiled.retired() {
            steps
        } else {
            0
        };
        stats.blocks_compiled += counts.compiled;
        stats.blocks_adopted += counts.adopted;
        stats.pages_bound += counts.bound;
        stats.pages_unbound += counts.unbound;
        stats.stores_forgotten += counts.store_flushes;
        stats.foreign_returns += counts.foreign_returns;
        stats.code_entries_cleared += counts.fast_entries_cleared;
    }
    stats
}

impl GuestPair {
    /// Runs one CPU for a time slice, then applies an external event.
    fn step(&mut self, random: &mut ChaCha8Rng, stats: &mut FuzzStats) {
        let cpu = (random.next_u64() & 1) as usize;
        let most = 2 << (random.next_u64() % 11);
        let budget = 1 + random.next_u64() % most;
        let exit = self.plain.run(cpu, budget);
        assert_eq!(self.compiled.run(cpu, budget), exit, "exit");
        self.pieces += 1;
        assert_eq!(self.plain.state(cpu), self.compiled.state(cpu), "CPU {cpu}");
        if self.pieces.is_multiple_of(8) {
            let same = self.plain.fingerprint(cpu) == self.compiled.fingerprint(cpu);
            assert!(same, "CPU {cpu}: the translations differ");
        }
        if self.pieces.is_multiple_of(128) {
            self.plain.assert_same(&mut self.compiled, "in between");
            stats.compared_completely += 1;
        }
        match exit {
            CpuExit::Budget => self.disturb(cpu, random, stats),
            // The guest faulted or crashed in some other way.
            _ => self.restart(cpu),
        }
        let lost = self.restarts > RESTARTS;
        self.done |= lost || self.compiled.retired() > INSTRUCTIONS;
    }

    fn disturb(&mut self, cpu: usize, random: &mut ChaCha8Rng, stats: &mut FuzzStats) {
        if random.next_u64().is_multiple_of(6) {
            let done = self.plain.interrupt(cpu);
            assert_eq!(self.compiled.interrupt(cpu), done, "interrupt");
            stats.interrupts += u64::from(done == Some(true));
            if done == Some(false) {
                self.restart(cpu);
            }
        }
        if random.next_u64().is_multiple_of(40) {
            let level = (random.next_u64() % SLOTS.len() as u64) as usize;
            let page = PAGES + random.next_u64() % COUNT * 0x1000;
            let from = form(level, random.next_u64() % FORMS);
            let (position, size) = SLOTS[level];
            for guest in [&mut self.plain, &mut self.compiled] {
                let mut bytes = vec![0; size as usize];
                assert!(guest.machine.memory.read(from, &mut bytes));
                guest.machine.poke(page + position, &bytes);
            }
            stats.writes_from_outside += 1;
        }
    }

    fn restart(&mut self, cpu: usize) {
        self.restarts += 1;
        let turn = self.turn.wrapping_add(self.restarts * 0x1_0000_0001);
        for guest in [&mut self.plain, &mut self.compiled] {
            guest.restart(cpu, turn);
            assert_eq!(guest.state(cpu).activity, ActivityState::Running);
        }
    }
}
