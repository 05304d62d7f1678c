//! Access to multi-byte memory operands, such as vectors and FXSAVE areas.

use crate::cpu::Cpu;
use crate::memory::PAGE_SIZE;
use crate::mmu::{ExecResult, PhysicalTarget, is_canonical};
use crate::tlb::AccessKind;

impl Cpu {
    /// Reads bytes.
    pub(super) fn load_bytes(&mut self, linear: u64, bytes: &mut [u8]) -> ExecResult<()> {
        self.load_units(linear, bytes, 8)
    }

    /// Reads bytes in accesses of `unit` bytes, each of which is checked for alignment.
    pub(super) fn load_units(
        &mut self,
        linear: u64,
        bytes: &mut [u8],
        unit: usize,
    ) -> ExecResult<()> {
        if let Some((length, next)) = self.split_at_page(linear, bytes.len(), unit) {
            let (first, second) = bytes.split_at_mut(length);
            self.load_units(linear, first, unit)?;
            return self.load_units(next, second, unit);
        }
        if let Some(offset) =
            self.contiguous_offset(linear, bytes.len() as u64, AccessKind::Read)?
        {
            // SAFETY: the area lies in a page of the mapping, which nothing writes meanwhile.
            bytes.copy_from_slice(unsafe {
                std::slice::from_raw_parts(self.ram.add(offset as usize), bytes.len())
            });
            return Ok(());
        }
        for (position, chunk) in bytes.chunks_mut(unit).enumerate() {
            let at = self.wrap_linear(linear.wrapping_add((unit * position) as u64));
            let value = self.load_slow(at, chunk.len() as u64)?;
            chunk.copy_from_slice(&value.to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }

    /// Writes bytes; all of them or, if that faults, none.
    pub(super) fn store_bytes(&mut self, linear: u64, bytes: &[u8]) -> ExecResult<()> {
        self.store_units(linear, bytes, 8)
    }

    /// Writes bytes in accesses of `unit` bytes, each of which is checked for alignment. Writes
    /// nothing if any access faults.
    pub(super) fn store_units(&mut self, linear: u64, bytes: &[u8], unit: usize) -> ExecResult<()> {
        if let Some(offset) =
            self.contiguous_offset(linear, bytes.len() as u64, AccessKind::Write)?
        {
            self.write_area(linear, offset, bytes);
            return Ok(());
        }
        self.probe_units(linear, bytes.len() as u64, unit)?;
        if let Some((length, next)) = self.split_at_page(linear, bytes.len(), unit) {
            self.store_units(linear, &bytes[..length], unit)?;
            return self.store_units(next, &bytes[length..], unit);
        }
        for (position, chunk) in bytes.chunks(unit).enumerate() {
            let mut value = [0; 8];
            value[..chunk.len()].copy_from_slice(chunk);
            let at = self.wrap_linear(linear.wrapping_add((unit * position) as u64));
            self.store_slow(at, chunk.len() as u64, u64::from_le_bytes(value))?;
        }
        Ok(())
    }

    /// Checks that bytes can be written without writing them.
    pub(super) fn probe_range(&mut self, linear: u64, length: u64) -> ExecResult<()> {
        self.probe_units(linear, length, 8)
    }

    pub(super) fn probe_units(&mut self, linear: u64, length: u64, unit: usize) -> ExecResult<()> {
        if let Some((first, next)) = self.split_at_page(linear, length as usize, unit) {
            self.probe_units(linear, first as u64, unit)?;
            return self.probe_units(next, length - first as u64, unit);
        }
        if self
            .contiguous_offset(linear, length, AccessKind::Write)?
            .is_some()
        {
            return Ok(());
        }
        for start in (0..length).step_by(unit) {
            let at = self.wrap_linear(linear.wrapping_add(start));
            self.probe_write(at, (length - start).min(unit as u64))?;
        }
        Ok(())
    }

    /// If a page boundary lies between two units of an area, as it often does in Linux's XSAVE areas, returns
    /// the bytes before it and its address. Each part then needs only one translation.
    fn split_at_page(&self, linear: u64, length: usize, unit: usize) -> Option<(usize, u64)> {
        let first = (PAGE_SIZE - linear % PAGE_SIZE) as usize;
        (first < length && first.is_multiple_of(unit))
            .then(|| (first, self.wrap_linear(linear.wrapping_add(first as u64))))
    }

    /// Returns the RAM offset of an area that lies in one page of RAM and needs no per-access
    /// checks (breakpoints, alignment). One translation then serves the whole area, and its fault
    /// is the area's fault.
    fn contiguous_offset(
        &mut self,
        linear: u64,
        length: u64,
        kind: AccessKind,
    ) -> ExecResult<Option<u64>> {
        if linear % PAGE_SIZE + length > PAGE_SIZE
            || self.watches_data()
            || self.checks_alignment()
            || self.mode.bits == 64 && !is_canonical(linear)
        {
            return Ok(None);
        }
        let user = self.cpl == 3;
        Ok(match self.translate(linear, kind, user)? {
            PhysicalTarget::Ram(offset) => Some(offset),
            PhysicalTarget::Device(_) => None,
        })
    }
}
