//! Rounds and message schedules of SHA-1 and SHA-256 (FIPS 180-4, 4.1.1, 4.1.2, 6.1.2 and 6.2.2), in the
//! order of words that Intel SDM vol. 2 gives for each instruction.

use std::array::from_fn;

use iced_x86::{Instruction, Mnemonic};

use super::{Compute, Values, Vector};
use crate::hosted::stubs::IN_XMM0;

/// The words of an XMM register, the lowest first.
type Words = [u32; 4];

pub(super) fn of(ins: &Instruction) -> Option<Compute> {
    use Mnemonic::*;
    Some(match ins.mnemonic() {
        Sha1rnds4 => |v| with(v, |state, words| rounds_1(state, words, v.immediate() & 3)),
        Sha1nexte => |v| {
            with(v, |[.., a], [w3, w2, w1, w0]| {
                [w3, w2, w1, w0.wrapping_add(a.rotate_left(30))]
            })
        },
        Sha1msg1 => |v| {
            with(v, |[w3, w2, w1, w0], [_, _, w5, w4]| {
                [w5 ^ w3, w4 ^ w2, w3 ^ w1, w2 ^ w0]
            })
        },
        Sha1msg2 => |v| with(v, schedule_1),
        Sha256rnds2 => |v| {
            let [first, second, ..] = words(v.frame.vectors[IN_XMM0]);
            with(v, |cdgh, abef| rounds_256(cdgh, abef, [first, second]))
        },
        Sha256msg1 => |v| {
            with(v, |words, [behind, ..]| {
                let next = [words[1], words[2], words[3], behind];
                from_fn(|n| words[n].wrapping_add(small_sigma(next[n], [7, 18, 3])))
            })
        },
        Sha256msg2 => |v| with(v, schedule_256),
        _ => return None,
    })
}

fn words(vector: Vector) -> Words {
    from_fn(|n| (vector[n / 2] >> (n % 2 * 32)) as u32)
}

/// What `compute` makes of the first two operands.
fn with(v: &Values<'_>, compute: impl Fn(Words, Words) -> Words) -> Vector {
    let [a, b, c, d] = compute(words(v.of[0]), words(v.of[1])).map(u64::from);
    [a | b << 32, c | d << 32, 0, 0]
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

/// Four rounds of a quarter of all. The highest word has E added already.
fn rounds_1([mut d, mut c, mut b, mut a]: Words, words: Words, quarter: usize) -> Words {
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

fn schedule_1(begun: Words, [w15, w14, w13, _]: Words) -> Words {
    let w16 = (begun[3] ^ w13).rotate_left(1);
    let last = [w16, w15, w14, w13];
    from_fn(|n| (begun[n] ^ last[n]).rotate_left(1))
}

fn large_sigma(word: u32, by: [u32; 3]) -> u32 {
    word.rotate_right(by[0]) ^ word.rotate_right(by[1]) ^ word.rotate_right(by[2])
}

fn small_sigma(word: u32, by: [u32; 3]) -> u32 {
    word.rotate_right(by[0]) ^ word.rotate_right(by[1]) ^ word >> by[2]
}

/// Two rounds, of words that have their constants added already.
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

fn schedule_256(begun: Words, [_, _, w14, w15]: Words) -> Words {
    let next = |n: usize, earlier| begun[n].wrapping_add(small_sigma(earlier, [17, 19, 10]));
    let (w16, w17) = (next(0, w14), next(1, w15));
    [w16, w17, next(2, w16), next(3, w17)]
}
