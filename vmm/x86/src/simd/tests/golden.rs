//! Golden digests of every MMX and SSE form on random states. Most forms run the host's own
//! instruction, and this test shows that all hosts agree on them. A form that fails on only one
//! host must be implemented in software instead.

use super::inputs::SimdRng;
use super::native::{SimdState, emulate, instruction};
use iced_x86::Code;

/// One line per form: its name and the digest of its results.
const GOLDEN: &str = include_str!("../../../tests/golden/simd.txt");

/// How many states each form starts from.
const STATES: usize = 256;

/// FNV-1a.
fn digest(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

const EMPTY: u64 = 0xcbf2_9ce4_8422_2325;

/// A random state; in half of them some exceptions are unmasked.
fn machine(random: &mut SimdRng) -> SimdState {
    let unmasked = if random.below(2) == 0 {
        0
    } else {
        random.bits() as u32 & 0x1f80
    };
    SimdState {
        memory: random.quads(),
        xmm: [random.quads(), random.quads(), random.quads()],
        mm: [random.quad(), random.quad()],
        gpr: [random.quad(), random.quad(), random.quad()],
        mxcsr: random.masked_mxcsr() & !unmasked,
        ..SimdState::default()
    }
}

fn digest_of(code: Code) -> u64 {
    let mut random = SimdRng(digest(EMPTY, format!("{code:?}").as_bytes()));
    let mut hash = EMPTY;
    for _ in 0..STATES {
        let immediate = random.bits() as u8;
        let mut state = machine(&mut random);
        let memory = random.below(2) == 0;
        // Some forms have no memory operand, and some have only a memory form.
        let instr = instruction(code, immediate, memory)
            .or_else(|| instruction(code, immediate, !memory))
            .expect("every form has an encoding");
        if code == Code::Ldmxcsr_m32 {
            state.memory[0] &= 0xffff;
        }
        let completes = emulate(&instr, &mut state).is_ok();
        hash = digest(hash, &[u8::from(completes)]);
        let quads = [state.memory, state.mm, state.xmm[0], state.xmm[1]].concat();
        for word in quads.into_iter().chain(state.gpr) {
            hash = digest(hash, &word.to_le_bytes());
        }
        hash = digest(hash, &state.flags.to_le_bytes());
        hash = digest(hash, &state.mxcsr.to_le_bytes());
    }
    hash
}

#[test]
fn every_form_matches_its_golden_digest() {
    let lines: Vec<String> = crate::simd::forms()
        .map(|code| format!("{code:?} {:016x}", digest_of(code)))
        .collect();
    let expected: Vec<&str> = GOLDEN.lines().collect();
    let differ: Vec<&String> = lines
        .iter()
        .filter(|line| !expected.contains(&line.as_str()))
        .collect();
    assert!(
        differ.is_empty() && lines.len() == expected.len(),
        "{} of {} forms differ:\n{}",
        differ.len(),
        expected.len(),
        lines.join("\n")
    );
}
