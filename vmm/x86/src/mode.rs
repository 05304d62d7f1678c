//! CPU modes, control register bits, and the derived state that decoding and address generation
//! depend on.

use crate::cpu::{Cpu, seg, slot};
use crate::flags;
use crate::state::SegmentRegister;
use crate::tlb::{ALWAYS_MISS, AccessKind};

/// CR0 bits.
pub(crate) mod cr0 {
    pub(crate) const PE: u64 = 1 << 0;
    pub(crate) const MP: u64 = 1 << 1;
    pub(crate) const EM: u64 = 1 << 2;
    pub(crate) const TS: u64 = 1 << 3;
    pub(crate) const ET: u64 = 1 << 4;
    pub(crate) const NE: u64 = 1 << 5;
    pub(crate) const WP: u64 = 1 << 16;
    pub(crate) const AM: u64 = 1 << 18;
    pub(crate) const NW: u64 = 1 << 29;
    pub(crate) const CD: u64 = 1 << 30;
    pub(crate) const PG: u64 = 1 << 31;
}

/// CR4 bits.
pub(crate) mod cr4 {
    pub(crate) const TSD: u64 = 1 << 2;
    pub(crate) const DE: u64 = 1 << 3;
    pub(crate) const PSE: u64 = 1 << 4;
    pub(crate) const PAE: u64 = 1 << 5;
    pub(crate) const MCE: u64 = 1 << 6;
    pub(crate) const PGE: u64 = 1 << 7;
    pub(crate) const PCE: u64 = 1 << 8;
    pub(crate) const OSFXSR: u64 = 1 << 9;
    pub(crate) const OSXMMEXCPT: u64 = 1 << 10;
    pub(crate) const OSXSAVE: u64 = 1 << 18;
    /// The bits that the CPU model has.
    pub(crate) const ALLOWED: u64 =
        TSD | DE | PSE | PAE | MCE | PGE | PCE | OSFXSR | OSXMMEXCPT | OSXSAVE;
}

/// EFER bits.
pub(crate) mod efer {
    pub(crate) const SCE: u64 = 1 << 0;
    pub(crate) const LME: u64 = 1 << 8;
    pub(crate) const LMA: u64 = 1 << 10;
    pub(crate) const NXE: u64 = 1 << 11;
}

/// Bits of a segment's access rights.
pub(crate) mod access {
    pub(crate) const SYSTEM: u16 = 1 << 4;
    pub(crate) const PRESENT: u16 = 1 << 7;
    pub(crate) const LONG: u16 = 1 << 13;
    pub(crate) const BIG: u16 = 1 << 14;
}

/// How code is decoded and how wide the stack is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuMode {
    /// Default operand and address size: 16, 32 or 64.
    pub bits: u8,
    /// Width of the stack pointer: 16, 32 or 64.
    pub stack_bits: u8,
    /// CR0.PE.
    pub protected: bool,
    /// Whether blocks have preemption points before atomic instructions. It is the same for all
    /// CPUs that share code.
    pub pauses: bool,
}

impl Default for CpuMode {
    fn default() -> Self {
        Self {
            bits: 16,
            stack_bits: 16,
            protected: false,
            pauses: false,
        }
    }
}

/// Bits of a descriptor's type: code; expand-down (or conforming code); writable data (or readable
/// code).
pub(crate) const CODE: u16 = 8;
pub(crate) const EXPAND_DOWN: u16 = 4;
pub(crate) const WRITABLE: u16 = 2;

impl CpuMode {
    /// The four bits that the mode contributes to a block's key.
    pub(crate) const fn key(self) -> u64 {
        self.bits as u64 >> 5 | ((self.stack_bits == 32) as u64) << 2 | (self.protected as u64) << 3
    }

    /// 64-bit mode.
    pub(crate) const LONG: Self = Self {
        bits: 64,
        stack_bits: 64,
        protected: true,
        pauses: false,
    };

    /// Truncates an instruction pointer to the width of the mode.
    #[inline(always)]
    pub(crate) fn wrap(self, rip: u64) -> u64 {
        if self.bits == 64 {
            rip
        } else {
            rip & u64::from(u32::MAX)
        }
    }
}

impl Cpu {
    /// Whether EFER.LMA is set.
    pub(crate) fn long_mode(&self) -> bool {
        self.system.msrs.efer & efer::LMA != 0
    }

    /// Recomputes the state derived from CS, SS, CR0, EFER and the privilege level. Must be called
    /// after any of them changes.
    pub(crate) fn update_mode(&mut self) {
        let cs = self.system.segments[seg::CS];
        let ss = self.system.segments[seg::SS];
        let protected = self.system.cr0 & cr0::PE != 0;
        let bits = if self.long_mode() && cs.access & access::LONG != 0 {
            64
        } else if protected && cs.access & access::BIG != 0 {
            32
        } else {
            16
        };
        let stack_bits = match bits {
            64 => 64,
            _ if protected && ss.access & access::BIG != 0 => 32,
            _ => 16,
        };
        self.mode = CpuMode {
            bits,
            stack_bits,
            protected,
            pauses: self.mode.pauses,
        };
        self.mode_key = self.mode.key();
        self.linear_mask = if bits == 64 {
            u64::MAX
        } else {
            u64::from(u32::MAX)
        };
        self.cpl = if protected {
            (ss.access >> 5 & 3) as u8
        } else {
            0
        };
        for (index, segment) in self.system.segments.iter().enumerate() {
            let ignored = bits == 64 && index < seg::FS;
            self.regs[slot::SEGMENTS + index] = if ignored { 0 } else { segment.base };
        }
        self.non_flat_segments = non_flat_segments(self.mode, &self.system.segments);
        self.code_page = u64::MAX;
        self.update_tables();
        self.update_needs_checks();
    }

    /// Selects the TLB tables for the privilege level. If every access must be checked (alignment
    /// checks, data breakpoints), selects tables that always miss.
    pub(crate) fn update_tables(&mut self) {
        let user = self.cpl == 3;
        self.tlb_execute = self.tlb.table(AccessKind::Execute, user);
        if self.watches_data() || self.checks_alignment() {
            if self.tlb_read != ALWAYS_MISS.as_ptr() {
                self.tlb.clear_fast_data();
            }
            self.tlb_read = ALWAYS_MISS.as_ptr();
            self.tlb_write = ALWAYS_MISS.as_ptr();
        } else {
            self.tlb_read = self.tlb.table(AccessKind::Read, user);
            self.tlb_write = self.tlb.table(AccessKind::Write, user);
        }
    }

    /// Whether a data breakpoint is enabled in DR7.
    pub(crate) fn watches_data(&self) -> bool {
        let dr7 = self.system.dr[7];
        (0..4).any(|n| dr7 >> (2 * n) & 3 != 0 && dr7 >> (16 + 4 * n) & 3 != 0)
    }

    /// Whether unaligned accesses raise #AC (Intel SDM vol. 3, 6.15, interrupt 17).
    pub(crate) fn checks_alignment(&self) -> bool {
        self.cpl == 3 && self.system.cr0 & cr0::AM != 0 && self.rflags & flags::AC != 0
    }

    /// Flushes the whole TLB.
    pub(crate) fn flush_tlb(&mut self) {
        self.tlb.flush();
        self.code_page = u64::MAX;
    }

    /// Flushes the non-global TLB entries, as a write to CR3 does.
    pub(crate) fn flush_address_space(&mut self) {
        self.tlb.flush_address_space();
        self.code_page = u64::MAX;
        self.flush_tlb_if_crowded();
    }

    /// Flushes the TLB if it has grown large. Called at HLT and on a switch of the address space.
    pub(crate) fn flush_tlb_if_crowded(&mut self) {
        if self.tlb.is_crowded() {
            self.flush_tlb();
        }
    }
}

/// The access rights of a writable, expand-up data segment.
const FLAT: u16 = access::PRESENT | access::SYSTEM | WRITABLE;

/// Whether a segment allows every ordinary access in the 32-bit address range.
fn is_flat(index: usize, segment: &SegmentRegister) -> bool {
    let kind = segment.access & (FLAT | CODE | EXPAND_DOWN);
    // For CS, flat means a readable code segment, conforming or not.
    let permits = match index {
        seg::CS => kind & !EXPAND_DOWN == FLAT | CODE,
        _ => kind == FLAT,
    };
    permits && segment.limit == u32::MAX
}

/// One bit per segment that is not flat; 0 in modes that do not check segments.
fn non_flat_segments(mode: CpuMode, segments: &[SegmentRegister; 6]) -> u8 {
    if mode.bits == 64 || !mode.protected {
        return 0;
    }
    let non_flat = segments.iter().enumerate();
    non_flat
        .filter(|(index, segment)| !is_flat(*index, segment))
        .fold(0, |bits, (index, _)| bits | 1 << index)
}
