//! Page walks for 32-bit, PAE and 4-level paging (Intel SDM vol. 3, chapter 4).

use super::is_canonical;
use super::raise::{ExecResult, FaultRaised, vector};
use crate::cpu::{Cpu, PendingFault};
use crate::mode::{cr0, cr4, efer};
use crate::tlb::{self, AccessKind};

/// Bits of a paging-structure entry.
mod pte {
    pub(super) const PRESENT: u64 = 1 << 0;
    pub(super) const WRITE: u64 = 1 << 1;
    pub(super) const USER: u64 = 1 << 2;
    pub(super) const ACCESSED: u64 = 1 << 5;
    pub(super) const DIRTY: u64 = 1 << 6;
    pub(super) const LARGE: u64 = 1 << 7;
    pub(super) const GLOBAL: u64 = 1 << 8;
    pub(super) const NX: u64 = 1 << 63;
    /// The physical address: bits 12 to 45, as CPUID reports 46 bits.
    pub(super) const ADDRESS: u64 = ((1 << 46) - 1) & !0xfff;
    /// Bits between the physical address and the software-available ones, which must be zero.
    pub(super) const RESERVED: u64 = 0x3f << 46;
}

/// Bits of a page fault's error code.
mod error {
    pub(super) const PRESENT: u32 = 1 << 0;
    pub(super) const WRITE: u32 = 1 << 1;
    pub(super) const USER: u32 = 1 << 2;
    pub(super) const RESERVED: u32 = 1 << 3;
    pub(super) const FETCH: u32 = 1 << 4;
}

/// A walk through the page tables.
struct PageWalk {
    linear: u64,
    kind: AccessKind,
    user: bool,
    /// The addresses and values of the entries passed.
    entries: [(u64, u64); 4],
    depth: usize,
    /// The R/W and U/S bits that all entries share.
    rights: u64,
    /// Whether any entry forbids execution.
    nx: bool,
}

impl PageWalk {
    fn new(linear: u64, kind: AccessKind, user: bool) -> Self {
        Self {
            linear,
            kind,
            user,
            entries: [(0, 0); 4],
            depth: 0,
            rights: pte::WRITE | pte::USER,
            nx: false,
        }
    }
}

impl Cpu {
    /// Walks the page tables and sets accessed and dirty bits. Returns the physical address and
    /// log2 of the page size, combined with [`tlb::GLOBAL`] for a global page.
    #[inline]
    pub(crate) fn walk(
        &mut self,
        linear: u64,
        kind: AccessKind,
        user: bool,
    ) -> ExecResult<(u64, u8)> {
        match self.walk_read_only(linear, kind, user) {
            Some(found) => Ok(found),
            None => self.walk_fully(linear, kind, user),
        }
    }

    /// The fast walk for long mode. It succeeds only if no entry needs updating and no fault
    /// occurs, as in the hundreds of walks after each process switch.
    #[inline]
    fn walk_read_only(&mut self, linear: u64, kind: AccessKind, user: bool) -> Option<(u64, u8)> {
        let paging = self.system.cr0 & cr0::PG != 0 && self.system.cr4 & cr4::PAE != 0;
        if !paging || !self.long_mode() || !is_canonical(linear) {
            return None;
        }
        let only_if = |condition: bool, bits: u64| if condition { bits } else { 0 };
        let writes = kind == AccessKind::Write;
        let needed =
            pte::PRESENT | pte::ACCESSED | only_if(user, pte::USER) | only_if(writes, pte::WRITE);
        let without_nx = kind == AccessKind::Execute || self.system.msrs.efer & efer::NXE == 0;
        let looked_at = needed | pte::RESERVED | only_if(without_nx, pte::NX);
        let mut entry = self.system.cr3;
        for shift in [39, 30, 21, 12] {
            let address = (entry & pte::ADDRESS) + (linear >> shift & 0x1ff) * 8;
            entry = self.memory().read_entry(address);
            if entry & (looked_at | only_if(shift == 39, pte::LARGE)) != needed {
                return None;
            }
            if shift == 12 || entry & pte::LARGE != 0 {
                let span = (1 << shift) - 1;
                let is_plain = entry & span & !0x1fff == 0 && (!writes || entry & pte::DIRTY != 0);
                let physical = entry & pte::ADDRESS & !span | linear & span;
                return is_plain.then(|| (physical, shift | self.global(entry)));
            }
        }
        None
    }

    /// The complete walk for any paging mode, including faults and updates of accessed and dirty
    /// bits.
    #[inline(never)]
    fn walk_fully(&mut self, linear: u64, kind: AccessKind, user: bool) -> ExecResult<(u64, u8)> {
        if self.system.cr0 & cr0::PG == 0 {
            return Ok((linear & u64::from(u32::MAX), 12));
        }
        if self.system.cr4 & cr4::PAE == 0 {
            return self.walk_32(linear, kind, user);
        }
        let long = self.long_mode();
        if long && !is_canonical(linear) {
            self.fault = PendingFault::NotCanonical;
            return Err(FaultRaised);
        }
        let mut walk = PageWalk::new(linear, kind, user);
        let mut table = self.system.cr3 & if long { pte::ADDRESS } else { 0xffff_ffe0 };
        let mut level = if long { 4 } else { 3 };
        loop {
            let shift = 12 + 9 * (level - 1);
            let mask = if level == 3 && !long { 3 } else { 0x1ff };
            let address = table + (linear >> shift & mask) * 8;
            let entry = self.memory().read_entry(address);
            if entry & pte::PRESENT == 0 {
                return Err(self.page_fault(&walk, 0));
            }
            let pointer = level == 3 && !long;
            let large = !pointer && (level == 2 || level == 3) && entry & pte::LARGE != 0;
            if self.has_reserved_bits(entry, level, large, long) {
                return Err(self.page_fault(&walk, error::PRESENT | error::RESERVED));
            }
            if !pointer {
                walk.rights &= entry;
                walk.nx |= entry & pte::NX != 0;
                walk.entries[walk.depth] = (address, entry);
                walk.depth += 1;
            }
            if level == 1 || large {
                let span = (1u64 << shift) - 1;
                self.finish_walk(&walk)?;
                let size = shift as u8 | self.global(entry);
                return Ok((entry & pte::ADDRESS & !span | linear & span, size));
            }
            table = entry & pte::ADDRESS;
            level -= 1;
        }
    }

    /// Reads the byte at a linear address in long mode without affecting the TLB or the page
    /// tables.
    pub(crate) fn peek_linear(&mut self, linear: u64) -> Option<u8> {
        let mut entry = self.system.cr3;
        for shift in [39, 30, 21, 12] {
            entry = self
                .memory()
                .read_entry((entry & pte::ADDRESS) + (linear >> shift & 0x1ff) * 8);
            if entry & pte::PRESENT == 0 {
                break;
            }
            if shift == 12 || entry & pte::LARGE != 0 {
                let (span, mut byte) = ((1 << shift) - 1, [0]);
                let address = entry & pte::ADDRESS & !span | linear & span;
                return self.memory().read(address, &mut byte).then_some(byte[0]);
            }
        }
        None
    }

    /// [`tlb::GLOBAL`] if the entry has its G bit set and CR4.PGE is enabled, otherwise 0.
    fn global(&self, entry: u64) -> u8 {
        if entry & pte::GLOBAL != 0 && self.system.cr4 & cr4::PGE != 0 {
            tlb::GLOBAL
        } else {
            0
        }
    }

    fn has_reserved_bits(&self, entry: u64, level: u32, large: bool, long: bool) -> bool {
        let mut reserved = pte::RESERVED;
        if self.system.msrs.efer & efer::NXE == 0 || level == 3 && !long {
            reserved |= pte::NX;
        }
        if level == 4 {
            reserved |= pte::LARGE;
        }
        if large {
            // Bit 12 of a large page's entry is PAT; the bits from 13 to its size must be zero.
            reserved |= ((1u64 << (12 + 9 * (level - 1))) - 1) & !0x1fff;
        }
        if !long {
            reserved |= 0x7ff << 52;
            if level == 3 {
                reserved |= 0x1e6;
            }
        }
        entry & reserved != 0
    }

    /// Checks the rights that a walk has collected and sets accessed and dirty bits.
    fn finish_walk(&mut self, walk: &PageWalk) -> ExecResult<()> {
        debug_assert!(
            walk.entries[..walk.depth]
                .iter()
                .all(|(_, entry)| entry & pte::PRESENT != 0),
            "a completed walk contains a non-present entry"
        );
        let write = walk.kind == AccessKind::Write;
        let denied = walk.user && walk.rights & pte::USER == 0
            || write
                && walk.rights & pte::WRITE == 0
                && (walk.user || self.system.cr0 & cr0::WP != 0)
            || walk.kind == AccessKind::Execute && walk.nx;
        if denied {
            return Err(self.page_fault(walk, error::PRESENT));
        }
        let entries = walk.entries[..walk.depth].iter().enumerate();
        let changes = entries.filter_map(|(position, &(address, entry))| {
            let dirty = write && position + 1 == walk.depth;
            let wanted = entry | pte::ACCESSED | if dirty { pte::DIRTY } else { 0 };
            (wanted != entry).then_some((address, wanted))
        });
        if self.walk_must_not_write_code
            && changes.clone().any(|(address, _)| self.is_code(address))
        {
            return Err(FaultRaised);
        }
        for (address, wanted) in changes {
            self.write_entry(address, &wanted.to_le_bytes());
        }
        Ok(())
    }

    /// Whether the page that holds the page-table entry at `address` also holds decoded code.
    fn is_code(&mut self, address: u64) -> bool {
        let offset = self.memory().offset(address);
        offset.is_some_and(|offset| self.memory().has_code(offset))
    }

    /// Writes a page-table entry, which may overwrite decoded code.
    fn write_entry(&mut self, address: u64, bytes: &[u8]) {
        self.memory().write(address, bytes);
        if self.memory().has_overwritten() {
            // The overwritten bytes may be the rest of the current block.
            self.code_overwritten();
        }
    }

    /// 32-bit paging with 4 KiB and 4 MiB pages (Intel SDM vol. 3, 4.3).
    fn walk_32(&mut self, linear: u64, kind: AccessKind, user: bool) -> ExecResult<(u64, u8)> {
        let mut walk = PageWalk::new(linear, kind, user);
        let read = |cpu: &mut Self, address: u64| {
            let mut bytes = [0xff; 4];
            cpu.memory().read(address, &mut bytes);
            u64::from(u32::from_le_bytes(bytes))
        };
        let directory = (self.system.cr3 & 0xffff_f000) + (linear >> 22 & 0x3ff) * 4;
        let entry = read(self, directory);
        if entry & pte::PRESENT == 0 {
            return Err(self.page_fault(&walk, 0));
        }
        let large = entry & pte::LARGE != 0 && self.system.cr4 & cr4::PSE != 0;
        if large && entry & 1 << 21 != 0 {
            return Err(self.page_fault(&walk, error::PRESENT | error::RESERVED));
        }
        let (address, last) = if large {
            (directory, entry)
        } else {
            let address = (entry & 0xffff_f000) + (linear >> 12 & 0x3ff) * 4;
            let last = read(self, address);
            if last & pte::PRESENT == 0 {
                return Err(self.page_fault(&walk, 0));
            }
            (address, last)
        };
        walk.rights &= entry & last;
        self.finish_walk(&walk)?;
        let dirty = if kind == AccessKind::Write {
            pte::DIRTY
        } else {
            0
        };
        if !large && entry & pte::ACCESSED == 0 {
            let entry = (entry | pte::ACCESSED) as u32;
            self.write_entry(directory, &entry.to_le_bytes());
        }
        let wanted = last | pte::ACCESSED | dirty;
        if wanted != last {
            self.write_entry(address, &(wanted as u32).to_le_bytes());
        }
        Ok(if large {
            let address = entry & 0xffc0_0000 | (entry >> 13 & 0xff) << 32;
            (address | linear & 0x3f_ffff, 22 | self.global(last))
        } else {
            (last & 0xffff_f000 | linear & 0xfff, 12 | self.global(last))
        })
    }

    #[cold]
    fn page_fault(&mut self, walk: &PageWalk, cause: u32) -> FaultRaised {
        let mut code = cause;
        if walk.kind == AccessKind::Write {
            code |= error::WRITE;
        }
        if walk.user {
            code |= error::USER;
        }
        // The I/D (fetch) bit is reported only if no-execute protection is enabled.
        let nx = self.system.msrs.efer & efer::NXE != 0 && self.system.cr4 & cr4::PAE != 0;
        if walk.kind == AccessKind::Execute && nx {
            code |= error::FETCH;
        }
        self.system.cr2 = walk.linear;
        self.raise_error(vector::PF, code)
    }
}

#[cfg(test)]
mod tests {
    use std::ptr::NonNull;

    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::{CpuMemory, CpuModel};

    /// One page table per level, each pointing to the next.
    #[repr(align(4096))]
    struct PageTables([[u64; 512]; 4]);

    #[test]
    fn read_only_walk_matches_the_full_walk() {
        let mut tables = Box::new(PageTables([[0; 512]; 4]));
        // SAFETY: the tables outlive the memory and are not accessed otherwise.
        let mut memory = unsafe { CpuMemory::new(tables.0.as_mut_ptr().cast(), 4 * 4096, 0) };
        let mut cpu = Cpu::new(0, CpuModel::default());
        let (mut random, mut short) = (ChaCha8Rng::seed_from_u64(1), [0; 64]);
        let mut below = |bound: u64| random.next_u64() % bound;
        for _ in 0..200_000 {
            let last = 3 - below(4);
            for level in 0..4 {
                let mut entry = match level == last {
                    true => 1 << 39 | pte::LARGE,
                    false => (level + 1) << 12,
                };
                entry |= pte::PRESENT | pte::WRITE | pte::USER | pte::ACCESSED | pte::DIRTY;
                entry ^= below(2) << below(64);
                memory.write(level << 12, &entry.to_le_bytes());
            }
            memory.take_written();
            cpu.memory = Some(NonNull::from(&mut memory));
            cpu.system.cr0 = cr0::PG | (below(2) * cr0::WP);
            cpu.system.cr4 = cr4::PAE | (below(2) * cr4::PGE);
            cpu.system.msrs.efer = efer::LMA | (below(2) * efer::NXE);
            let kind =
                [AccessKind::Read, AccessKind::Write, AccessKind::Execute][below(3) as usize];
            let (linear, user) = (below(4096), below(2) == 0);
            if let Some(found) = cpu.walk_read_only(linear, kind, user) {
                assert_eq!(cpu.walk_fully(linear, kind, user).ok(), Some(found));
                assert_eq!(memory.take_written(), [0; 0]);
                short[usize::from(found.1 & !tlb::GLOBAL)] += 1;
            }
        }
        assert!([12, 21, 30].iter().all(|size| short[*size] > 5_000));
    }
}
