//! The MMU: loads and stores by linear address, with a fast path through the TLB and a slow path
//! for page walks, MMIO and faults.

mod raise;
mod walk;

use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};

use crate::cpu::{Cpu, PendingFault};
use crate::memory::PAGE_SIZE;
use crate::tlb::{self, AccessKind};
use crate::word::OperandInt;

pub(crate) use raise::{ExecResult, FaultRaised, vector};

/// The result of translating a linear address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PhysicalTarget {
    /// An offset in the host mapping.
    Ram(u64),
    /// A guest-physical address outside RAM.
    Device(u64),
}

/// Selects at compile time whether a handler is the fast or the slow instantiation.
///
/// The fast one handles only TLB hits. On the first miss it restarts the op in the slow one, so it
/// must not change any state before its last access.
pub(crate) trait AccessPath {
    /// Whether this is the slow path, which walks page tables, accesses devices and splits accesses
    /// across pages.
    const SLOW: bool;
}

/// The [`AccessPath`] that handles every case.
pub(crate) struct FastAccess;
/// See [`AccessPath`].
pub(crate) struct SlowAccess;

impl AccessPath for FastAccess {
    const SLOW: bool = false;
}
impl AccessPath for SlowAccess {
    const SLOW: bool = true;
}

impl Cpu {
    /// The host address of `T` at `linear` if the TLB entry in `table` covers all of it.
    #[inline(always)]
    fn hit<T: OperandInt>(&self, table: *const tlb::TlbEntry, linear: u64) -> Option<*mut T> {
        // SAFETY: the tables have `tlb::ENTRIES` entries and `index` is smaller than that.
        let entry = unsafe { &*table.add(tlb::index(linear)) };
        // Compare the page of the last byte, so that an access that crosses into the next page
        // misses.
        if linear.wrapping_add(T::SIZE - 1) & !(PAGE_SIZE - 1) == entry.tag {
            let offset = linear.wrapping_add(entry.add);
            debug_assert!(
                self.is_ram(offset, T::SIZE),
                "{linear:#x} is translated to {offset:#x}, which is not RAM"
            );
            // SAFETY: entries translate to pages inside the mapping of guest RAM.
            Some(unsafe { self.ram.add(offset as usize).cast() })
        } else {
            None
        }
    }

    /// Returns the key of the block at `rip` and makes its page the current code page, if the TLB
    /// has that page.
    #[inline(always)]
    pub(crate) fn block_key_at(&mut self, rip: u64) -> Option<u64> {
        let page = rip & !(PAGE_SIZE - 1);
        if page != self.code_page {
            // SAFETY: the tables have `tlb::ENTRIES` entries and `index` is smaller than that.
            let entry = unsafe { *self.tlb_execute.add(tlb::index(rip)) };
            if entry.tag != page {
                return None;
            }
            self.code_page = page;
            self.code_add = entry.add;
            self.update_store_delta();
        }
        Some(rip.wrapping_add(self.code_add) << 4 | self.mode_key)
    }

    /// Reads from linear memory.
    #[inline(always)]
    pub(crate) fn load<T: OperandInt, P: AccessPath>(&mut self, linear: u64) -> ExecResult<T> {
        if P::SLOW {
            return self.load_slow(linear, T::SIZE).map(T::low);
        }
        match self.hit::<T>(self.tlb_read, linear) {
            // SAFETY: `hit` returns addresses inside guest RAM; any bytes are a valid integer.
            Some(pointer) => Ok(unsafe { pointer.read_unaligned() }),
            None => Err(FaultRaised),
        }
    }

    /// Writes to linear memory.
    #[inline(always)]
    pub(crate) fn store<T: OperandInt, P: AccessPath>(
        &mut self,
        linear: u64,
        value: T,
    ) -> ExecResult<()> {
        if P::SLOW {
            return self.store_slow(linear, T::SIZE, value.wide());
        }
        match self.hit::<T>(self.tlb_write, linear) {
            Some(pointer) => {
                // SAFETY: `hit` returns addresses inside guest RAM, which nothing else refers to
                // while the CPU runs.
                unsafe { pointer.write_unaligned(value) };
                Ok(())
            }
            None => Err(FaultRaised),
        }
    }

    /// Reads, modifies and writes linear memory. `change` runs once it is certain that the write
    /// will succeed.
    #[inline(always)]
    pub(crate) fn modify<T: OperandInt, P: AccessPath>(
        &mut self,
        linear: u64,
        change: impl FnOnce(&mut Self, T) -> T,
    ) -> ExecResult<()> {
        if P::SLOW {
            let old = self.load_to_modify(linear, T::SIZE)?;
            let new = change(self, T::low(old));
            return self.store_slow(linear, T::SIZE, new.wide());
        }
        match self.hit::<T>(self.tlb_write, linear) {
            Some(pointer) => {
                // SAFETY: as in `load` and `store`.
                let old = unsafe { pointer.read_unaligned() };
                let new = change(self, old);
                // SAFETY: as in `load` and `store`.
                unsafe { pointer.write_unaligned(new) };
                Ok(())
            }
            None => Err(FaultRaised),
        }
    }

    /// Reads `size` bytes (1 to 8) at `linear`, from RAM or a device.
    #[inline(never)]
    pub(crate) fn load_slow(&mut self, linear: u64, size: u64) -> ExecResult<u64> {
        self.check_data(linear, size, AccessKind::Read)?;
        let user = self.cpl == 3;
        self.read_as(linear, size, user)
    }

    /// Reads with an explicit privilege, for descriptor tables and the like.
    pub(crate) fn read_as(&mut self, linear: u64, size: u64, user: bool) -> ExecResult<u64> {
        let first = self.translate(linear, AccessKind::Read, user)?;
        let in_page = PAGE_SIZE - linear % PAGE_SIZE;
        if in_page >= size {
            return Ok(self.read_physical(first, size));
        }
        let second = self.translate(
            self.wrap_linear(linear.wrapping_add(in_page)),
            AccessKind::Read,
            user,
        )?;
        let low = self.read_physical(first, in_page);
        let high = self.read_physical(second, size - in_page);
        Ok(low | high << (8 * in_page))
    }

    /// Reads `size` bytes that are going to be written.
    pub(crate) fn load_to_modify(&mut self, linear: u64, size: u64) -> ExecResult<u64> {
        self.check_data(linear, size, AccessKind::Write)?;
        let user = self.cpl == 3;
        let (first, second) = self.translate_write(linear, size, user)?;
        let Some((second, in_page)) = second else {
            return Ok(self.read_physical(first, size));
        };
        let low = self.read_physical(first, in_page);
        let high = self.read_physical(second, size - in_page);
        Ok(low | high << (8 * in_page))
    }

    /// Writes `size` bytes (1 to 8) at `linear`, to RAM or a device.
    #[inline(never)]
    pub(crate) fn store_slow(&mut self, linear: u64, size: u64, value: u64) -> ExecResult<()> {
        self.check_data(linear, size, AccessKind::Write)?;
        let user = self.cpl == 3;
        self.write_as(linear, size, value, user)
    }

    /// Writes with an explicit privilege.
    pub(crate) fn write_as(
        &mut self,
        linear: u64,
        size: u64,
        value: u64,
        user: bool,
    ) -> ExecResult<()> {
        let (first, second) = self.translate_write(linear, size, user)?;
        let Some((second, in_page)) = second else {
            self.write_physical(first, size, value);
            self.enable_fast_stores(linear, user, first);
            return Ok(());
        };
        self.write_physical(first, in_page, value);
        self.write_physical(second, size - in_page, value >> (8 * in_page));
        Ok(())
    }

    /// Checks that a byte can be read without reading it.
    pub(crate) fn probe_read(&mut self, linear: u64) -> ExecResult<()> {
        self.check_data(linear, 1, AccessKind::Read)?;
        let user = self.cpl == 3;
        self.translate(linear, AccessKind::Read, user).map(drop)
    }

    /// Checks that `size` bytes at `linear` can be written without writing them.
    pub(crate) fn probe_write(&mut self, linear: u64, size: u64) -> ExecResult<()> {
        self.check_data(linear, size, AccessKind::Write)?;
        let user = self.cpl == 3;
        self.translate_write(linear, size, user).map(drop)
    }

    /// Translates a write. If it spans two pages, also returns the second target and the number of
    /// bytes in the first page.
    fn translate_write(
        &mut self,
        linear: u64,
        size: u64,
        user: bool,
    ) -> ExecResult<(PhysicalTarget, Option<(PhysicalTarget, u64)>)> {
        let first = self.translate(linear, AccessKind::Write, user)?;
        let in_page = PAGE_SIZE - linear % PAGE_SIZE;
        if in_page >= size {
            return Ok((first, None));
        }
        let second = self.translate(
            self.wrap_linear(linear.wrapping_add(in_page)),
            AccessKind::Write,
            user,
        )?;
        Ok((first, Some((second, in_page))))
    }

    /// Truncates a linear address to the width of the current mode.
    #[inline(always)]
    pub(crate) fn wrap_linear(&self, linear: u64) -> u64 {
        linear & self.linear_mask
    }

    fn read_physical(&mut self, target: PhysicalTarget, size: u64) -> u64 {
        match target {
            PhysicalTarget::Ram(offset) => {
                // SAFETY: `translate` returns offsets inside the mapping, and callers stay in the
                // page.
                let target = unsafe { self.ram.add(offset as usize) };
                if size == 8 {
                    // Most reads have 8 bytes, and a constant size avoids a `memcpy` call.
                    //
                    // SAFETY: as above; any bytes are a valid integer.
                    return unsafe { target.cast::<u64>().read_unaligned() };
                }
                let mut bytes = [0; 8];
                // SAFETY: as above.
                unsafe {
                    std::ptr::copy_nonoverlapping(target, bytes.as_mut_ptr(), size as usize);
                }
                u64::from_le_bytes(bytes)
            }
            PhysicalTarget::Device(gpa) => self.read_device(gpa, size),
        }
    }

    fn read_device(&mut self, gpa: u64, size: u64) -> u64 {
        if size.is_power_of_two() {
            return self.with_bus(|bus, at| bus.read_mmio(at, gpa, size as u8));
        }
        (0..size).fold(0, |value, n| {
            value | self.with_bus(|bus, at| bus.read_mmio(at, gpa + n, 1)) << (8 * n)
        })
    }

    /// Writes bytes to an offset that `translate` returned, within the page.
    fn write_ram(&mut self, offset: u64, bytes: &[u8]) {
        debug_assert!(
            offset % PAGE_SIZE + bytes.len() as u64 <= PAGE_SIZE,
            "a RAM write must not cross a page boundary"
        );
        if self.memory().note_write(offset, bytes.len() as u64) {
            self.code_overwritten();
        }
        // SAFETY: `translate` returns offsets inside the mapping, and callers stay in the page.
        unsafe {
            let target = self.ram.add(offset as usize);
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), target, bytes.len());
        }
    }

    /// Writes bytes within one page at `linear`, which `translate` resolved to `offset`.
    pub(crate) fn write_area(&mut self, linear: u64, offset: u64, bytes: &[u8]) {
        self.write_ram(offset, bytes);
        self.enable_fast_stores(linear, self.cpl == 3, PhysicalTarget::Ram(offset));
    }

    fn write_physical(&mut self, target: PhysicalTarget, size: u64, value: u64) {
        match target {
            PhysicalTarget::Ram(offset) => {
                self.write_ram(offset, &value.to_le_bytes()[..size as usize])
            }
            PhysicalTarget::Device(gpa) if size.is_power_of_two() => {
                self.with_bus(|bus, at| {
                    bus.write_mmio(at, gpa, size as u8, value & (u64::MAX >> (64 - 8 * size)))
                });
            }
            PhysicalTarget::Device(gpa) => {
                for n in 0..size {
                    self.with_bus(|bus, at| {
                        bus.write_mmio(at, gpa + n, 1, value >> (8 * n) & 0xff)
                    });
                }
            }
        }
    }

    /// Returns the host address of `size` bytes at `linear` and fills the fast TLB. Returns `None`
    /// if the access needs more than a translation and dirty tracking.
    pub(crate) fn host_address(&mut self, linear: u64, size: u64, write: bool) -> Option<*mut u8> {
        let spans = linear % PAGE_SIZE + size > PAGE_SIZE;
        if spans || !is_canonical(linear) || self.checks_alignment() || self.watches_data() {
            return None;
        }
        let user = self.cpl == 3;
        let kind = if write {
            AccessKind::Write
        } else {
            AccessKind::Read
        };
        let offset = self.translate_for_jit(linear, kind)?;
        if write {
            if self.memory().has_code(offset) || self.memory().observation.watches_page(offset) {
                return None;
            }
            self.memory().note_write(offset, size);
            self.enable_fast_stores(linear, user, PhysicalTarget::Ram(offset));
        }
        self.tlb.fill_fast_entry(kind, user, linear, self.ram);
        // SAFETY: `translate` returns offsets inside the mapping.
        Some(unsafe { self.ram.add(offset as usize) })
    }

    /// Like [`Self::host_address`], but tries the fast TLB first.
    #[inline]
    pub(crate) fn host_address_cached(
        &mut self,
        linear: u64,
        size: u64,
        kind: AccessKind,
    ) -> Option<*mut u8> {
        let known = self.tlb.lookup_fast(kind, self.cpl == 3, linear, size);
        known.or_else(|| self.host_address(linear, size, kind == AccessKind::Write))
    }

    /// Translates `linear` to a RAM offset for JIT code that continues afterwards. Fails rather
    /// than overwrite decoded code.
    #[inline]
    pub(crate) fn translate_for_jit(&mut self, linear: u64, kind: AccessKind) -> Option<u64> {
        // Page tables can share a page with instructions, so setting an accessed bit can overwrite
        // code, even that of the current block, which this machine may not have decoded. Leave that
        // case to the interpreter: the fallback finds the block first, while the page is unchanged.
        self.walk_must_not_write_code = true;
        let target = self.translate(linear, kind, self.cpl == 3);
        self.walk_must_not_write_code = false;
        let Ok(PhysicalTarget::Ram(offset)) = target else {
            return None;
        };
        assert!(
            !self.exit_block,
            "a translation for JIT code must not overwrite code"
        );
        Some(offset)
    }

    /// Lets later stores to the page take the fast path, if it is dirty, has no code and is not
    /// tracked.
    fn enable_fast_stores(&mut self, linear: u64, user: bool, target: PhysicalTarget) {
        if let PhysicalTarget::Ram(offset) = target
            && self.memory().is_dirty_data(offset)
            && !self.is_tracked(linear)
        {
            self.tlb.unprotect(user, linear);
        }
    }

    /// Translates a linear address for an access, through the TLB or the page tables.
    pub(crate) fn translate(
        &mut self,
        linear: u64,
        kind: AccessKind,
        user: bool,
    ) -> ExecResult<PhysicalTarget> {
        if kind == AccessKind::Write && user && self.is_guarded(linear) {
            self.fault = PendingFault::Guarded(linear);
            return Err(FaultRaised);
        }
        let tracked = kind == AccessKind::Write && self.is_tracked(linear);
        self.tracked_page_written |= tracked;
        if let Some(add) = self.tlb.find(kind, user, linear) {
            self.check_shared_access(linear.wrapping_add(add), kind, user)?;
            return Ok(PhysicalTarget::Ram(linear.wrapping_add(add)));
        }
        let (gpa, span) = self.walk(linear, kind, user)?;
        let Some(offset) = self.memory().offset(gpa) else {
            return Ok(PhysicalTarget::Device(gpa));
        };
        debug_assert_eq!(
            offset % PAGE_SIZE,
            linear % PAGE_SIZE,
            "translation must preserve the page offset"
        );
        if kind != AccessKind::Execute {
            // A page that missed the TLB is rarely in the host's caches. Fetch it while the TLB is updated.
            //
            // SAFETY: a prefetch never faults, whatever the address.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(self.ram.wrapping_add(offset as usize).cast()) };
        }
        self.check_shared_access(offset, kind, user)?;
        let fast = kind != AccessKind::Write || self.memory().is_dirty_data(offset) && !tracked;
        self.tlb.insert(kind, user, linear, offset, span, fast);
        Ok(PhysicalTarget::Ram(offset))
    }

    /// Aborts the instruction, as a page fault would, if it is a user-mode access to a shared page
    /// before which the CPU must pause.
    #[inline]
    fn check_shared_access(&mut self, offset: u64, kind: AccessKind, user: bool) -> ExecResult<()> {
        if user
            && (kind == AccessKind::Write || kind == AccessKind::Read && self.pause_on_loads)
            && self
                .shared_pages
                .binary_search(&(offset & !(PAGE_SIZE - 1)))
                .is_ok()
        {
            self.fault = PendingFault::Contested;
            return Err(FaultRaised);
        }
        Ok(())
    }

    /// Raises the exceptions that depend on the address of a data access alone.
    fn check_data(&mut self, linear: u64, size: u64, kind: AccessKind) -> ExecResult<()> {
        if self.mode.bits == 64 {
            let last = linear.wrapping_add(size - 1);
            if !is_canonical(linear) || !is_canonical(last) {
                self.fault = PendingFault::NotCanonical;
                return Err(FaultRaised);
            }
        }
        if self.checks_alignment() && !linear.is_multiple_of(size) {
            return Err(self.raise_error(vector::AC, 0));
        }
        if self.watches_data() {
            self.check_data_breakpoints(linear, size, kind == AccessKind::Write);
        }
        Ok(())
    }

    /// Writes to the stack: a non-canonical address is a #SS.
    #[inline(always)]
    pub(crate) fn store_stack<P: AccessPath>(&mut self, linear: u64, value: u64) -> ExecResult<()> {
        let result = self.store::<u64, P>(linear, value);
        if P::SLOW && result.is_err() {
            self.convert_to_stack_fault();
        }
        result
    }

    /// Reads from the stack: a non-canonical address is a #SS.
    #[inline(always)]
    pub(crate) fn load_stack<P: AccessPath>(&mut self, linear: u64) -> ExecResult<u64> {
        let result = self.load::<u64, P>(linear);
        if P::SLOW && result.is_err() {
            self.convert_to_stack_fault();
        }
        result
    }
}

/// Whether bits 47 to 63 are equal.
#[inline(always)]
pub(crate) fn is_canonical(linear: u64) -> bool {
    (linear as i64) << 16 >> 16 == linear as i64
}
