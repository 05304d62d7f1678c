//! Software implementation of FMA, F16C and the 32 AVX comparison predicates.

use std::cmp::Ordering;

use iced_x86::{CpuidFeature, Instruction, Mnemonic};

use super::number::{DOUBLE, HALF, INVALID, IeeeFormat, ROUNDING, SINGLE, SoftFloat};
use super::{SoftFn, SoftOperands, Vector, ones, vector};

pub(super) fn of(ins: &Instruction) -> Option<SoftFn> {
    use Mnemonic::*;
    Some(match ins.mnemonic() {
        Vcmpps | Vcmppd | Vcmpss | Vcmpsd => compare,
        Vcvtph2ps => from_halves,
        Vcvtps2ph => to_halves,
        _ if ins.cpuid_features() == [CpuidFeature::FMA] => fused,
        _ => return None,
    })
}

/// Computes all elements of a packed instruction under MXCSR. For a scalar one, computes the lowest
/// element and copies the others from operand `rest`.
fn elements(
    v: &mut SoftOperands<'_>,
    rest: usize,
    compute: impl Fn(IeeeFormat, usize, [u64; 3], &mut u32) -> u64,
) -> Vector {
    let shape = v.ins.memory_size();
    let (size, mut mxcsr) = (shape.element_size(), v.frame.mxcsr);
    let format = if size == 4 { SINGLE } else { DOUBLE };
    let result = v.each(size, |at| match at < shape.element_count() {
        true => compute(
            format,
            at,
            [0, 1, 2].map(|position| v.get(position, size, at)),
            &mut mxcsr,
        ),
        false => v.get(rest, size, at),
    });
    v.frame.mxcsr = mxcsr;
    result
}

/// VCMP, decoded from the individual bits of the predicate (Intel SDM vol. 2, CMPPD, table 3-1).
fn compare(v: &mut SoftOperands<'_>) -> Vector {
    let predicate = v.immediate();
    let (relation, has) = (predicate & 3, |bit: usize| predicate & bit != 0);
    elements(v, 1, |format, _, [_, a, b], mxcsr| {
        let holds = if format.first_nan(&[a, b], mxcsr).is_some() {
            if matches!(relation, 1 | 2) != has(16) {
                *mxcsr |= INVALID;
            }
            (relation == 3) != has(8)
        } else {
            let [a, b] = [a, b].map(|bits| {
                let size = format.absolute(format.operand(bits, mxcsr)) as i64;
                if bits & format.sign() == 0 {
                    size
                } else {
                    -size
                }
            });
            matches!(
                (relation, a.cmp(&b)),
                (0 | 2, Ordering::Equal) | (1 | 2, Ordering::Less)
            )
        };
        if holds != has(4) { u64::MAX } else { 0 }
    })
}

/// FMA. The high nibble of the opcode selects the operand order, and the low nibble the signs.
fn fused(v: &mut SoftOperands<'_>) -> Vector {
    let opcode = v.ins.op_code().op_code();
    elements(v, 0, |format, at, [one, two, three], mxcsr| {
        let operands = match opcode >> 4 {
            9 => [one, three, two],
            10 => [two, one, three],
            _ => [two, three, one],
        };
        if let Some(nan) = format.first_nan(&operands, mxcsr) {
            return nan;
        }
        let (negates, subtracts) = match opcode & 0xf {
            6 => (false, at % 2 == 0),
            7 => (false, at % 2 == 1),
            signs => (signs & 4 != 0, signs & 2 != 0),
        };
        let ([a, b, c], sign) = (operands, |set| u64::from(set) * format.sign());
        multiply_add(format, [a ^ sign(negates), b, c ^ sign(subtracts)], mxcsr)
    })
}

/// Computes `a * b + c` with a single rounding. No operand may be a NaN.
fn multiply_add(format: IeeeFormat, operands: [u64; 3], mxcsr: &mut u32) -> u64 {
    let before = *mxcsr;
    let [a, b, c] = operands.map(|bits| format.operand(bits, mxcsr));
    let factors = [a, b].map(|bits| format.absolute(bits));
    if factors.contains(&format.infinity()) {
        let product = (a ^ b) & format.sign() | format.infinity();
        if factors.contains(&0) || c == product ^ format.sign() {
            *mxcsr = before | INVALID;
            return format.sign() | format.infinity() | format.quiet();
        }
        return product;
    }
    if format.absolute(c) == format.infinity() {
        return c;
    }
    let [a, b, c] = [a, b, c].map(|bits| format.decode(bits));
    let product = SoftFloat {
        negative: a.negative != b.negative,
        digits: a.digits * b.digits,
        exponent: a.exponent + b.exponent,
    };
    format.round(product.plus(c, *mxcsr), mxcsr)
}

fn convert(bits: u64, from: IeeeFormat, to: IeeeFormat, mxcsr: &mut u32) -> u64 {
    if from.absolute(bits) < from.infinity() {
        return to.round(from.decode(bits), mxcsr);
    }
    let payload = from.first_nan(&[bits], mxcsr).unwrap_or(0) & ones(from.fraction);
    (bits / from.sign() * to.sign()) | to.infinity() | payload << to.fraction >> from.fraction
}

fn from_halves(v: &mut SoftOperands<'_>) -> Vector {
    let mut raised = 0;
    let result = v.each(4, |at| convert(v.get(1, 2, at), HALF, SINGLE, &mut raised));
    v.frame.mxcsr |= raised;
    result
}

fn to_halves(v: &mut SoftOperands<'_>) -> Vector {
    let mut mxcsr = v.frame.mxcsr;
    let direction = match v.immediate() & 7 {
        direction @ 0..4 => direction as u32,
        _ => mxcsr >> ROUNDING & 3,
    };
    // Tiny results are never flushed.
    let mut own = direction << ROUNDING;
    let singles = (0..v.bytes / 4).map(|at| SINGLE.operand(v.get(1, 4, at), &mut mxcsr));
    let result = vector(2, singles.map(|bits| convert(bits, SINGLE, HALF, &mut own)));
    v.frame.mxcsr = mxcsr | own & !(3 << ROUNDING);
    result
}
