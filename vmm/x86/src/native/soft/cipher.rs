//! Software implementation of the AES instructions (FIPS 197, 5.1 to 5.3) and of carry-less
//! multiplication.

use std::array::from_fn;
use std::sync::LazyLock;

use iced_x86::{Instruction, Mnemonic};

use super::{SoftFn, SoftOperands, Vector, vector};

/// The first rows of the MixColumns, InvMixColumns and identity matrices.
const MIX: [u8; 4] = [2, 3, 1, 1];
const UNMIX: [u8; 4] = [14, 11, 13, 9];
const IDENTITY: [u8; 4] = [1, 0, 0, 0];

/// The S-box, and its inverse.
static SBOXES: LazyLock<[[u8; 256]; 2]> = LazyLock::new(|| {
    let mut boxes = [[0; 256]; 2];
    for byte in 0..=255 {
        let inverse = (1..=255)
            .find(|other| gf_mul(byte, *other) == 1)
            .unwrap_or(0);
        let substitute = (0..5).fold(0x63, |sum, by| sum ^ inverse.rotate_left(by));
        boxes[0][usize::from(byte)] = substitute;
        boxes[1][usize::from(substitute)] = byte;
    }
    boxes
});

pub(super) fn of(ins: &Instruction) -> Option<SoftFn> {
    use Mnemonic::*;
    Some(match ins.mnemonic() {
        Aesenc | Vaesenc => |v| round(v, false, MIX),
        Aesenclast | Vaesenclast => |v| round(v, false, IDENTITY),
        Aesdec | Vaesdec => |v| round(v, true, UNMIX),
        Aesdeclast | Vaesdeclast => |v| round(v, true, IDENTITY),
        Aesimc | Vaesimc => |v| mixed(from_fn(|at| v.get(1, 1, at) as u8), UNMIX),
        Aeskeygenassist | Vaeskeygenassist => assist,
        Pclmulqdq | Vpclmulqdq => clmul,
        _ => return None,
    })
}

/// Multiplies in AES's field GF(2^8).
fn gf_mul(mut a: u8, mut b: u8) -> u8 {
    let mut product = 0;
    while b != 0 {
        product ^= a * (b & 1);
        (a, b) = ((a << 1) ^ (0x1b * (a >> 7)), b >> 1);
    }
    product
}

fn mixed(state: [u8; 16], row: [u8; 4]) -> Vector {
    let byte = |at: usize| {
        (0..4).fold(0, |sum, n| {
            sum ^ gf_mul(state[at / 4 * 4 + (at + n) % 4], row[n])
        })
    };
    vector(1, (0..16).map(|at| byte(at).into()))
}

fn round(v: &SoftOperands<'_>, backwards: bool, row: [u8; 4]) -> Vector {
    // ShiftRows takes every fifth byte (modulo 16), and InvShiftRows every thirteenth.
    let step = if backwards { 13 } else { 5 };
    let substitutes = &SBOXES[usize::from(backwards)];
    let state = mixed(
        from_fn(|at| substitutes[v.get(v.last - 1, 1, at * step % 16) as usize]),
        row,
    );
    from_fn(|quad| state[quad] ^ v.of[v.last][quad])
}

fn assist(v: &mut SoftOperands<'_>) -> Vector {
    v.each(8, |quad| {
        let word = u32::from_le_bytes(from_fn(|at| {
            SBOXES[0][v.get(1, 1, 8 * quad + 4 + at) as usize]
        }));
        u64::from(word.rotate_right(8) ^ v.immediate() as u32) << 32 | u64::from(word)
    })
}

fn clmul(v: &mut SoftOperands<'_>) -> Vector {
    let (a, b) = (
        v.of[v.last - 1][v.immediate() & 1],
        v.of[v.last][v.immediate() >> 4 & 1],
    );
    let product = (0..64).fold(0, |sum, bit| sum ^ u128::from(a * (b >> bit & 1)) << bit);
    [product as u64, (product >> 64) as u64, 0, 0]
}
