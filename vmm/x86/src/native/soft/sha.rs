//! Software implementation of the SHA extensions: rounds and message schedules of SHA-1 and SHA-256
//! (FIPS 180-4, 4.1.1, 4.1.2, 6.1.2 and 6.2.2), with the word order that Intel SDM vol. 2 gives for
//! each instruction.

use std::array::from_fn;

use iced_x86::{Instruction, Mnemonic};

use super::SoftFn;
use crate::native::stubs::IN_XMM0;

/// The words of an XMM register, the lowest first.
type Words = [u32; 4];

/// Computes an instruction's result from its two operands, XMM0 and its immediate.
type ShaStep = fn([Words; 3], u8) -> Words;

const STEPS: [(Mnemonic, ShaStep); 7] = [
    (Mnemonic::Sha256rnds2, |[cdgh, abef, xmm0], _| {
        rounds_256(cdgh, abef, [xmm0[0], xmm0[1]])
    }),
    (Mnemonic::Sha256msg1, |[words, following, _], _| {
        let next = [words[1], words[2], words[3], following[0]];
        from_fn(|n| words[n].wrapping_add(small_sigma(next[n], [7, 18, 3])))
    }),
    (Mnemonic::Sha256msg2, |[begun, last, _], _| {
        schedule_256(begun, last)
    }),
    (Mnemonic::Sha1rnds4, |[state, words, _], quarter| {
        rounds_1(state, words, quarter & 3)
    }),
    (Mnemonic::Sha1nexte, |[[.., a], [w3, w2, w1, w0], _], _| {
        [w3, w2, w1, w0.wrapping_add(a.rotate_left(30))]
    }),
    (
        Mnemonic::Sha1msg1,
        |[[w3, w2, w1, w0], [_, _, w5, w4], _], _| [w5 ^ w3, w4 ^ w2, w3 ^ w1, w2 ^ w0],
    ),
    (Mnemonic::Sha1msg2, |[begun, last, _], _| {
        schedule_1(begun, last)
    }),
];

/// The index that identifies a SHA instruction to [`compute`], or `None` for other instructions.
pub(crate) fn number(ins: &Instruction) -> Option<u8> {
    let position = STEPS.iter().position(|step| step.0 == ins.mnemonic());
    position.map(|position| position as u8)
}

/// Computes the result of SHA instruction `number` from its two operands, XMM0 and its immediate.
#[inline]
pub(crate) fn compute(number: u8, operands: [[u64; 2]; 3], immediate: u8) -> [u64; 2] {
    let words = |halves: [u64; 2]| from_fn(|n| (halves[n / 2] >> (n % 2 * 32)) as u32);
    let [a, b, c, d] = STEPS[usize::from(number)].1(operands.map(words), immediate).map(u64::from);
    [a | b << 32, c | d << 32]
}

pub(super) fn of(ins: &Instruction) -> Option<SoftFn> {
    number(ins)?;
    Some(|v| {
        let operands = [v.of[0], v.of[1], v.frame.vectors[IN_XMM0]].map(|[a, b, ..]| [a, b]);
        let number = number(v.ins).expect("checked above to be a SHA instruction");
        let [low, high] = compute(number, operands, v.ins.immediate8());
        [low, high, 0, 0]
    })
}

fn sum<const N: usize>(words: [u32; N]) -> u32 {
    words.into_iter().fold(0, u32::wrapping_add)
}

fn choice(x: u32, y: u32, z: u32) -> u32 {
    x & y ^ !x & z
}

fn majority(x: u32, y: u32, z: u32) -> u32 {
    x & y ^ x & z ^ y & z
}

/// Four SHA-1 rounds; `quarter` selects the round function and constant. E has already been added
/// to the highest word.
fn rounds_1([mut d, mut c, mut b, mut a]: Words, words: Words, quarter: u8) -> Words {
    let mut e = 0;
    for word in words.into_iter().rev() {
        let (mixed, constant) = match quarter {
            0 => (choice(b, c, d), 0x5a82_7999),
            1 => (b ^ c ^ d, 0x6ed9_eba1),
            2 => (majority(b, c, d), 0x8f1b_bcdc),
            _ => (b ^ c ^ d, 0xca62_c1d6),
        };
        let new = sum([mixed, a.rotate_left(5), word, e, constant]);
        (e, d, c, b, a) = (d, c, b.rotate_left(30), a, new);
    }
    [d, c, b, a]
}

fn schedule_1(partial: Words, [w15, w14, w13, _]: Words) -> Words {
    let w16 = (partial[3] ^ w13).rotate_left(1);
    let last = [w16, w15, w14, w13];
    from_fn(|n| (partial[n] ^ last[n]).rotate_left(1))
}

fn large_sigma(word: u32, by: [u32; 3]) -> u32 {
    word.rotate_right(by[0]) ^ word.rotate_right(by[1]) ^ word.rotate_right(by[2])
}

fn small_sigma(word: u32, by: [u32; 3]) -> u32 {
    word.rotate_right(by[0]) ^ word.rotate_right(by[1]) ^ word >> by[2]
}

/// Two SHA-256 rounds. The round constants have already been added to `words`.
fn rounds_256(cdgh: Words, abef: Words, words: [u32; 2]) -> Words {
    let ([mut h, mut g, mut d, mut c], [mut f, mut e, mut b, mut a]) = (cdgh, abef);
    for word in words {
        let first = sum([h, large_sigma(e, [6, 11, 25]), choice(e, f, g), word]);
        let new = sum([first, large_sigma(a, [2, 13, 22]), majority(a, b, c)]);
        (h, g, f, e) = (g, f, e, d.wrapping_add(first));
        (d, c, b, a) = (c, b, a, new);
    }
    [f, e, b, a]
}

fn schedule_256(partial: Words, [_, _, w14, w15]: Words) -> Words {
    let next = |n: usize, earlier| partial[n].wrapping_add(small_sigma(earlier, [17, 19, 10]));
    let (w16, w17) = (next(0, w14), next(1, w15));
    [w16, w17, next(2, w16), next(3, w17)]
}
