//! What compiled code has in a form of its own, which is made when it is entered and undone when it is left.

use crate::cpu::Cpu;
use crate::exec::v3::AVX_STATE;
use crate::flags::{LazyFlags, OF};
use crate::memory::PAGE_SIZE;
use crate::mode::{cr0, cr4};
use crate::tlb::FastTlb;

/// See the module.
#[derive(Default)]
#[repr(C)]
pub(crate) struct JitState {
    /// The linear address of the last byte of the page that is executed.
    pub(super) page_end: u64,
    /// The arithmetic flags, as SETO and LAHF leave them in EAX; its upper half means nothing.
    pub(super) flags: u32,
    /// A bit for each [`JitFeature`] that can be used. Only handlers change what that depends on.
    pub(super) usable: u8,
}

/// A part of the processor that may be off, or that there may not be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JitFeature {
    Sse = 1,
    Avx = 2,
    /// The general instructions of x86-64-v3.
    V3 = 4,
    /// What only the kernel may do for certain.
    Kernel = 8,
    /// STI of the kernel, as long as nobody waits for it.
    Sti = 16,
    /// The host's floating-point instructions, once it has the guest's MXCSR.
    Floats = 32,
    /// SSE, once the host has the [vector registers](super::vectors).
    Xmm = 64,
    /// AVX, likewise.
    Ymm = 128,
}

/// Compiled code is entered. Returns what it looks into.
pub(super) extern "sysv64" fn begin(cpu: &mut Cpu) -> *const FastTlb {
    let page = (cpu.code_page.wrapping_add(cpu.store_delta) / PAGE_SIZE) as u32;
    assert!(
        cpu.code_page != u64::MAX && page != 0,
        "compiled code is executed in a page that is bound"
    );
    let bits = cpu.lazy.bits();
    cpu.jit_state = JitState {
        page_end: cpu.code_page | (PAGE_SIZE - 1),
        flags: u16::from_le_bytes([u8::from(bits & OF != 0), bits as u8]).into(),
        usable: usable(cpu),
    };
    cpu.tlb
        .fast_tlb(cpu.cpl == 3, page, (cpu.code_page, cpu.code_add))
}

/// Compiled code is left.
pub(super) extern "sysv64" fn end(cpu: &mut Cpu) {
    let [overflow, others, ..] = cpu.jit_state.flags.to_le_bytes();
    cpu.lazy = LazyFlags::from_bits((u64::from(overflow) * OF) | u64::from(others));
    let known = cpu.block_key_at(cpu.jit_state.page_end).is_some();
    assert!(known, "a shortcut leads to a page that the TLB has");
}

fn usable(cpu: &Cpu) -> u8 {
    let system = &cpu.system;
    let sse = (system.cr0 & (cr0::EM | cr0::TS) == 0) & (system.cr4 & cr4::OSFXSR != 0);
    // XCR0 has the state of AVX on no processor that has not AVX.
    let avx = (system.cr0 & cr0::TS == 0)
        & (system.cr4 & cr4::OSXSAVE != 0)
        & (system.xcr0 & AVX_STATE == AVX_STATE);
    let kernel = cpu.cpl == 0;
    let bit = |feature: JitFeature, usable: bool| feature as u8 * u8::from(usable);
    bit(JitFeature::Sse, sse)
        | bit(JitFeature::Avx, avx)
        | bit(JitFeature::V3, cpu.v3)
        | bit(JitFeature::Kernel, kernel)
        | bit(JitFeature::Sti, kernel & !cpu.window_wanted)
}
