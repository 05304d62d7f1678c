//! Software implementation of the AVX and AVX2 element operations that cannot be built from
//! per-lane SSE: broadcasts, permutes, blends, variable shifts and tests.

use iced_x86::{Instruction, Mnemonic};

use super::{SoftFn, SoftOperands, Vector};
use crate::flags::{CF, ZF};

pub(super) fn of(ins: &Instruction) -> Option<SoftFn> {
    use Mnemonic::*;
    Some(match ins.mnemonic() {
        Vpbroadcastb => broadcast::<1>,
        Vpbroadcastw => broadcast::<2>,
        Vpbroadcastd | Vbroadcastss => broadcast::<4>,
        Vpbroadcastq | Vbroadcastsd => broadcast::<8>,
        Vbroadcastf128 | Vbroadcasti128 => broadcast::<16>,
        Vextractf128 | Vextracti128 => |v| v.each(8, |at| v.of[1][v.immediate() % 2 * 2 + at % 2]),
        Vinsertf128 | Vinserti128 => |v| {
            v.each(8, |at| {
                if at / 2 == v.immediate() % 2 {
                    v.of[2][at % 2]
                } else {
                    v.of[1][at]
                }
            })
        },
        Vperm2f128 | Vperm2i128 => |v| {
            v.each(8, |at| match v.immediate() >> (at / 2 * 4) & 0b1011 {
                half @ 0..4 => v.of[1 + half / 2][half % 2 * 2 + at % 2],
                _ => 0,
            })
        },
        Vpermd | Vpermps => |v| v.each(4, |at| v.get(2, 4, v.get(1, 4, at) as usize % 8)),
        Vpermq | Vpermpd => |v| v.each(8, |at| v.of[1][v.immediate() >> (2 * at) & 3]),
        Vpermilps => |v| {
            v.each(4, |at| {
                let chosen = match v.last {
                    1 => v.immediate() >> (at % 4 * 2),
                    _ => v.get(2, 4, at) as usize,
                };
                v.get(1, 4, at / 4 * 4 + chosen % 4)
            })
        },
        Vpermilpd => |v| {
            v.each(8, |at| {
                let chosen = match v.last {
                    1 => v.immediate() >> at,
                    _ => v.of[2][at] as usize >> 1,
                };
                v.of[1][at / 2 * 2 + chosen % 2]
            })
        },
        Vpblendd => |v| v.each(4, |at| v.get(1 + (v.immediate() >> at & 1), 4, at)),
        Vpblendvb => blend::<1>,
        Vblendvps => blend::<4>,
        Vblendvpd => blend::<8>,
        Vpmovmskb => signs::<1>,
        Vmovmskps => signs::<4>,
        Vmovmskpd => signs::<8>,
        Vpsllvd => |v| shift(v, 4, u64::unbounded_shl),
        Vpsllvq => |v| shift(v, 8, u64::unbounded_shl),
        Vpsrlvd => |v| shift(v, 4, u64::unbounded_shr),
        Vpsrlvq => |v| shift(v, 8, u64::unbounded_shr),
        Vpsravd => |v| shift(v, 4, |value, by| (value as i32).unbounded_shr(by) as u64),
        Vptest => |v| test(v, u64::MAX),
        Vtestps => |v| test(v, 1 << 63 | 1 << 31),
        Vtestpd => |v| test(v, 1 << 63),
        _ => return None,
    })
}

fn broadcast<const SIZE: usize>(v: &mut SoftOperands<'_>) -> Vector {
    v.each(1, |at| v.get(1, 1, at % SIZE))
}

fn blend<const SIZE: usize>(v: &mut SoftOperands<'_>) -> Vector {
    v.each(SIZE, |at| {
        v.get(
            1 + (v.get(3, SIZE, at) >> (8 * SIZE - 1)) as usize,
            SIZE,
            at,
        )
    })
}

fn signs<const SIZE: usize>(v: &mut SoftOperands<'_>) -> Vector {
    let each = (0..v.bytes / SIZE).map(|at| v.get(1, SIZE, at) >> (8 * SIZE - 1) << at);
    [each.sum(), 0, 0, 0]
}

fn shift(v: &SoftOperands<'_>, size: usize, how: fn(u64, u32) -> u64) -> Vector {
    v.each(size, |at| {
        how(v.get(1, size, at), v.get(2, size, at).min(64) as u32)
    })
}

/// Sets ZF and CF as VPTEST does, considering only `bits` of each quadword.
fn test(v: &mut SoftOperands<'_>, bits: u64) -> Vector {
    let none = |flip: u64| (0..4).all(|at| (v.of[0][at] ^ flip) & v.of[1][at] & bits == 0);
    v.frame.flags = u64::from(none(0)) * ZF + u64::from(none(u64::MAX)) * CF;
    v.of[0]
}
