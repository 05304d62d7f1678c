//! The SSE4.1 dot products DPPS and DPPD.
//!
//! They multiply the lanes selected by the immediate's high nibble, sum the products pairwise, and
//! write the sum to the lanes selected by the low nibble. Each step rounds and raises its
//! exceptions before the next one starts.
//!
//! The SDM's pseudocode does not fix the operand order of the additions, which matters because the
//! sum of two NaNs is the first one. This module follows Intel CPUs, which add whole vectors: DPPS
//! computes `neighbor + lane` within each half and then adds the other half's sum, and DPPD
//! computes `lane + other`. The lanes of a result can therefore hold different NaNs.

use super::float::{Addpd, Addps, Mulpd, Mulps};
use super::host::apply;
use super::shuffles::{doubles, from_doubles};
use super::{Quads, SimdFault, SimdFrame, SimdPrim};
use iced_x86::Code;

/// The primitive of a dot product.
pub(super) fn prim(code: Code) -> Option<SimdPrim> {
    match code {
        Code::Dpps_xmm_xmmm128_imm8 => Some(dpps),
        Code::Dppd_xmm_xmmm128_imm8 => Some(dppd),
        _ => None,
    }
}

fn dpps(f: &mut SimdFrame) -> Result<(), SimdFault> {
    let lanes = |bits: u8, value: Quads| {
        let value = doubles(value);
        from_doubles(core::array::from_fn(|i| {
            if bits >> i & 1 != 0 { value[i] } else { 0 }
        }))
    };
    let exchanged = |value: Quads, by: usize| {
        let value = doubles(value);
        from_doubles(core::array::from_fn(|i| value[i ^ by]))
    };
    // Lanes that do not take part are zeros: their products are +0 and raise nothing.
    let product = apply::<Mulps>(
        lanes(f.imm >> 4, f.dst),
        lanes(f.imm >> 4, f.src),
        &mut f.mxcsr,
    )?;
    let pairs = apply::<Addps>(exchanged(product, 1), product, &mut f.mxcsr)?;
    let sum = apply::<Addps>(pairs, exchanged(pairs, 2), &mut f.mxcsr)?;
    f.dst = lanes(f.imm, sum);
    Ok(())
}

fn dppd(f: &mut SimdFrame) -> Result<(), SimdFault> {
    let lanes = |bits: u8, value: Quads| -> Quads {
        core::array::from_fn(|i| if bits >> i & 1 != 0 { value[i] } else { 0 })
    };
    let product = apply::<Mulpd>(
        lanes(f.imm >> 4, f.dst),
        lanes(f.imm >> 4, f.src),
        &mut f.mxcsr,
    )?;
    let sum = apply::<Addpd>(product, [product[1], product[0]], &mut f.mxcsr)?;
    f.dst = lanes(f.imm, sum);
    Ok(())
}
