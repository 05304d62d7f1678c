//! Test support that runs one program under several JIT configurations in lockstep and checks that
//! the results are identical.

use chaosrun_x86::{CodeStore, CpuExit};
use iced_x86::code_asm::*;
use iced_x86::{Decoder, DecoderOptions, IcedError};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::harness::TestMachine;
use crate::harness::compare::{assert_same, assert_same_cpu};

/// The configurations: the JIT threshold, and whether the machine uses the shared code store.
const MODES: [(u8, bool); 5] = [(0, false), (1, false), (24, false), (24, true), (2, true)];

/// One machine per configuration. The first only interprets.
pub fn machines(build: impl Fn() -> TestMachine) -> [TestMachine; MODES.len()] {
    let store = CodeStore::default();
    MODES.map(|(after, shares)| {
        let mut m = build();
        m.code.compile_after(after);
        if shares {
            m.code.share(&store);
        }
        m
    })
}

/// Whether all are equal.
pub fn all_equal<T: PartialEq>(of: &[T]) -> bool {
    of.windows(2).all(|pair| pair[0] == pair[1])
}

/// A loop that is executed `rounds` times, counted in R15, and then the end.
pub fn repeat(
    a: &mut CodeAssembler,
    rounds: u32,
    body: impl FnOnce(&mut CodeAssembler) -> Result<(), IcedError>,
) -> Result<(), IcedError> {
    a.mov(r15d, rounds)?;
    let mut again = a.create_label();
    a.set_label(&mut again)?;
    body(a)?;
    a.dec(r15d)?;
    let mut out = a.create_label();
    a.jz(out)?;
    a.jmp(again)?;
    a.set_label(&mut out)?;
    a.hlt()
}

/// Makes the handler that just reported return past the faulting instruction.
pub fn skip_faulting(m: &mut TestMachine) {
    let event = m.reported();
    if !matches!(event.vector, 0 | 6 | 12..=14 | 17 | 19) {
        return;
    }
    let mut code = [0; 15];
    assert!(m.memory.read(event.rip, &mut code));
    let instruction = Decoder::new(64, &code, DecoderOptions::NONE).decode();
    m.poke64(event.frame, event.rip + instruction.len() as u64);
}

/// Runs machines of all modes side by side with budgets from `next` until they halt, and compares them
/// after every run. `stopped` is called for each of them when it stops. Returns the first.
#[track_caller]
pub fn side_by_side(
    what: &str,
    build: &dyn Fn() -> TestMachine,
    stopped: &dyn Fn(&mut TestMachine),
    mut next: impl FnMut() -> u64,
) -> TestMachine {
    let mut machines = machines(build);
    for _ in 0..1_000_000 {
        let budget = next();
        let exits = machines.each_mut().map(|m| m.run(budget));
        let [first, others @ ..] = &mut machines;
        for (other, exit) in others.iter().zip(&exits[1..]) {
            assert_eq!(*exit, exits[0], "{what}");
            assert_same_cpu(first, other, what);
        }
        match exits[0] {
            CpuExit::Budget => {}
            CpuExit::Halt => {
                let [first, others @ ..] = machines;
                others
                    .iter()
                    .for_each(|other| assert_same(&first, other, what));
                return first;
            }
            CpuExit::Stop | CpuExit::InterruptWindow => machines.iter_mut().for_each(stopped),
            ref other => panic!("{what}: unexpected exit {other:?}"),
        }
    }
    panic!("{what}: no end");
}

/// Runs all configurations in lockstep with various slice lengths. They must be equal after every
/// slice, and reach the same final state for every slicing. Returns the interpreted machine of the
/// unsliced run.
#[track_caller]
pub fn check(
    what: &str,
    build: impl Fn() -> TestMachine,
    stopped: impl Fn(&mut TestMachine),
    budgets: &[u64],
) -> TestMachine {
    let whole = side_by_side(what, &build, &stopped, || 1 << 40);
    for &budget in budgets {
        let name = format!("{what}, budgets of {budget}");
        let pieces = side_by_side(&name, &build, &stopped, || budget);
        assert_same(&whole, &pieces, &name);
    }
    let mut random = ChaCha8Rng::seed_from_u64(what.len() as u64);
    let name = format!("{what}, random budgets");
    let next = || {
        let most = 2 << (random.next_u64() % 7);
        1 + random.next_u64() % most
    };
    let pieces = side_by_side(&name, &build, &stopped, next);
    assert_same(&whole, &pieces, &name);
    whole
}

/// Budgets that together interrupt a loop of any length at every instruction.
pub const ALL_CUTS: [u64; 12] = [1, 2, 3, 4, 5, 6, 7, 11, 13, 17, 29, 64];
