//! Lowering of MMX and SSE instructions.

use iced_x86::{Code, Instruction, OpKind};

use super::{AddressKind, BlockEnd, LoweredInsn, MemoryFields, plain};
use crate::exec::addr::{AnyAddress, BaseDisp, BaseIndexDisp};
use crate::exec::{InsnData, simd};
use crate::op::{FastAccess, Op, OpFn};

/// Lowers an MMX or SSE instruction.
pub(super) fn lower(ins: &Instruction, mem: Option<&MemoryFields>) -> Option<LoweredInsn> {
    let prim = crate::simd::prim(ins)?;
    let shape = crate::simd::shape(ins)?;
    if let Some(op) = mem.and_then(|mem| lower_move(ins, mem)) {
        return Some(LoweredInsn::op(op));
    }
    let extra = InsnData::Simd(prim, shape);
    Some(LoweredInsn::decoded_with(
        simd::execute,
        extra,
        BlockEnd::No,
    ))
}

/// The common moves of whole registers.
fn lower_move(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let (load, aligned) = match ins.code() {
        Code::Movups_xmm_xmmm128 | Code::Movupd_xmm_xmmm128 | Code::Movdqu_xmm_xmmm128 => {
            (true, false)
        }
        Code::Movaps_xmm_xmmm128 | Code::Movapd_xmm_xmmm128 | Code::Movdqa_xmm_xmmm128 => {
            (true, true)
        }
        Code::Movups_xmmm128_xmm | Code::Movupd_xmmm128_xmm | Code::Movdqu_xmmm128_xmm => {
            (false, false)
        }
        Code::Movntdq_m128_xmm
        | Code::Movaps_xmmm128_xmm
        | Code::Movapd_xmmm128_xmm
        | Code::Movdqa_xmmm128_xmm => (false, true),
        _ => return None,
    };
    let register = |n: u32| ins.op_register(n).number() as u8;
    let memory = ins.op0_kind() == OpKind::Memory || ins.op1_kind() == OpKind::Memory;
    let aux = u8::from(aligned);
    if !memory {
        return Some(Op {
            dst: register(0),
            src: register(1),
            ..plain(simd::mov_xx)
        });
    }
    let func: OpFn = match (load, mem.kind()) {
        (true, AddressKind::Based) => simd::load_x::<BaseDisp, FastAccess>,
        (true, AddressKind::Indexed) => simd::load_x::<BaseIndexDisp, FastAccess>,
        (true, AddressKind::General) => simd::load_x::<AnyAddress, FastAccess>,
        (false, AddressKind::Based) => simd::store_x::<BaseDisp, FastAccess>,
        (false, AddressKind::Indexed) => simd::store_x::<BaseIndexDisp, FastAccess>,
        (false, AddressKind::General) => simd::store_x::<AnyAddress, FastAccess>,
    };
    let register = if load { register(0) } else { register(1) };
    Some(Op {
        dst: register,
        aux,
        ..mem.put(plain(func))
    })
}
