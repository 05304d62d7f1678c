//! CPU state in the form that JIT code uses. It is derived on entry to JIT code and written back on
//! exit.

use crate::cpu::Cpu;
use crate::exec::v3::AVX_STATE;
use crate::flags::{LazyFlags, OF};
use crate::memory::PAGE_SIZE;
use crate::mode::{cr0, cr4};
use crate::tlb::FastTlb;

/// The state that is valid only while JIT code runs.
#[derive(Default)]
#[repr(C)]
pub(crate) struct JitState {
    /// The linear address of the last byte of the current code page.
    pub(super) page_end: u64,
    /// The arithmetic flags as SETO and LAHF leave them in EAX. The upper 16 bits are undefined.
    pub(super) flags: u32,
    /// One bit per available [`JitFeature`]. Only interpreter handlers change the state that these
    /// depend on.
    pub(super) usable: u8,
}

/// A run-time precondition of JIT code, such as a CPU feature that may be absent or disabled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JitFeature {
    Sse = 1,
    Avx = 2,
    /// The CPU model is x86-64-v3.
    V3 = 4,
    /// The CPU is at privilege level 0.
    Kernel = 8,
    /// STI needs no exit: the CPU is at privilege level 0 and no interrupt window is requested.
    Sti = 16,
    /// The guest's MXCSR is loaded into the host.
    Floats = 32,
    /// SSE is enabled and the [XMM registers](super::vectors) are loaded into the host.
    Xmm = 64,
    /// AVX is enabled and the YMM registers are loaded into the host.
    Ymm = 128,
}

/// Called on entry to JIT code. Sets up the [`JitState`] and returns the fast TLB to use.
pub(super) extern "sysv64" fn begin(cpu: &mut Cpu) -> *const FastTlb {
    let page = (cpu.code_page.wrapping_add(cpu.store_delta) / PAGE_SIZE) as u32;
    assert!(
        cpu.code_page != u64::MAX && page != 0,
        "entered JIT code in an unbound page"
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

/// Called on exit from JIT code. Writes back the flags and the current code page.
pub(super) extern "sysv64" fn end(cpu: &mut Cpu) {
    let [overflow, others, ..] = cpu.jit_state.flags.to_le_bytes();
    cpu.lazy = LazyFlags::from_bits((u64::from(overflow) * OF) | u64::from(others));
    let known = cpu.block_key_at(cpu.jit_state.page_end).is_some();
    assert!(known, "a fast TLB entry has no matching TLB entry");
}

fn usable(cpu: &Cpu) -> u8 {
    let system = &cpu.system;
    let sse = (system.cr0 & (cr0::EM | cr0::TS) == 0) & (system.cr4 & cr4::OSFXSR != 0);
    // The CPU model need not be checked: XCR0 can enable AVX state only if the model has AVX.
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
