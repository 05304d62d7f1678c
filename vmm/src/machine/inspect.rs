//! Debugger access to a machine: breakpoints, watchpoints, registers and guest memory.
//!
//! Reads have no effect on the run. After setting breakpoints or modifying state, restore a
//! snapshot before continuing the real run.

use std::sync::Arc;

use chaosrun_x86::{CpuState, PAGE_SIZE, WatchSet};

use super::vm::Machine;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::tape::StreamState;
use crate::time::VirtTime;

/// CR0.PG: paging is enabled.
const PAGING: u64 = 1 << 31;
/// IA32_EFER.LMA: long mode is active.
const LONG_MODE: u64 = 1 << 10;
/// The maximum number of page table entries that [`Machine::find_linear`] visits.
const ENTRIES_MAX: u32 = 1 << 22;
/// The present bit of a page table entry.
const PRESENT: u64 = 1;
/// The writable bit of a page table entry.
const WRITABLE: u64 = 1 << 1;
/// The large-page bit of an upper-level entry.
const LARGE: u64 = 1 << 7;
/// The physical address bits of an entry.
const FRAME: u64 = 0x000f_ffff_ffff_f000;

/// The maximum number of buffered breakpoint hits.
const HITS_MAX: usize = 1 << 16;

/// A hit of a breakpoint or watchpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakpointHit {
    /// The time of the hit.
    pub time: VirtTime,
    /// The index of the vCPU.
    pub vcpu: u32,
    /// The index of the watchpoint, or `None` for a breakpoint, whose instruction has not executed
    /// yet.
    pub data: Option<u8>,
}

/// A breakpoint's condition. It is evaluated before the instruction, with the state of the vCPU.
pub type BreakpointCondition = Arc<dyn Fn(&Machine, &CpuState) -> bool + Send + Sync>;

/// A set of breakpoints and watchpoints.
#[derive(Clone, Default)]
pub struct BreakpointSet {
    /// The instruction and data addresses.
    pub addresses: WatchSet,
    /// The condition on breakpoint hits; `None` accepts all.
    pub counts: Option<BreakpointCondition>,
}

impl From<WatchSet> for BreakpointSet {
    fn from(addresses: WatchSet) -> Self {
        Self {
            addresses,
            counts: None,
        }
    }
}

impl BreakpointSet {
    fn same_as(&self, other: &Self) -> bool {
        let counts = match (&self.counts, &other.counts) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (own, other) => own.is_none() && other.is_none(),
        };
        counts && self.addresses == other.addresses
    }
}

/// A machine's active breakpoints and their unreported hits.
#[derive(Default)]
pub(super) struct BreakpointState {
    active: Option<BreakpointSet>,
    /// Whether [`Machine::track_page_writes`] is active.
    tracks_writes: bool,
    hits: Vec<BreakpointHit>,
}

impl Machine {
    /// Sets breakpoints and watchpoints until the next restore. They occupy the guest's debug
    /// registers, which the guest could notice, so restore before continuing the real run.
    ///
    /// # Errors
    /// If the engine does not support breakpoints.
    pub fn watch(&mut self, breakpoints: &BreakpointSet) -> Result<(), EngineError> {
        if self
            .breakpoints
            .active
            .as_ref()
            .is_some_and(|on| on.same_as(breakpoints))
        {
            return Ok(());
        }
        for vcpu in 0..self.engine.vcpus() {
            self.engine.watch(vcpu, &breakpoints.addresses)?;
        }
        self.breakpoints.active = Some(breakpoints.clone());
        Ok(())
    }

    /// Records a hit on `vcpu`, unless the breakpoint's condition rejects it.
    pub(super) fn record_hit(&mut self, vcpu: u32, data: Option<u8>) -> Result<(), EngineError> {
        let on = self.breakpoints.active.as_ref();
        let counts = match on.and_then(|on| on.counts.as_ref()) {
            Some(counts) if data.is_none() => counts(self, &self.engine.state(vcpu)?),
            _ => true,
        };
        if counts && self.breakpoints.hits.len() < HITS_MAX {
            let time = self.now();
            self.breakpoints
                .hits
                .push(BreakpointHit { time, vcpu, data });
        }
        Ok(())
    }

    /// Takes the hits since the last call, in time order.
    pub fn take_hits(&mut self) -> Vec<BreakpointHit> {
        std::mem::take(&mut self.breakpoints.hits)
    }

    /// Starts tracking writes to the pages of these linear addresses, until the next restore.
    /// Unlike a watchpoint, this does not slow down each write.
    pub fn track_page_writes(&mut self, addresses: &[u64]) {
        for vcpu in 0..self.engine.vcpus() {
            self.engine.glance(vcpu, addresses);
        }
        self.breakpoints.tracks_writes = true;
    }

    /// Whether a tracked page may have been written since the last call. Always `true` without
    /// tracking.
    pub fn take_pages_written(&mut self) -> bool {
        let vcpus = 0..self.engine.vcpus();
        let written = vcpus.filter(|vcpu| self.engine.glimpsed(*vcpu)).count() > 0;
        written || !self.breakpoints.tracks_writes
    }

    /// The state of each vCPU.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn cpu_states(&self) -> Result<Vec<CpuState>, EngineError> {
        (0..self.engine.vcpus())
            .map(|vcpu| self.engine.state(vcpu))
            .collect()
    }

    /// The positions of the SDK's random streams and of the scheduler's timeslice stream.
    /// Round-robin scheduling has no such stream.
    pub fn stream_positions(&self) -> Vec<StreamState> {
        let mut drawn = self.platform.state.sdk.stream_positions();
        drawn.extend(self.scheduler.stream_position());
        drawn
    }

    /// The disks, in the order of the configuration.
    pub fn disks(&self) -> &[VirtualDisk] {
        &self.platform.disks
    }

    /// Reads guest memory at a linear address in the address space of `cpu`, ignoring privilege.
    /// Returns the number of bytes read before the first page that is unmapped or outside RAM.
    pub fn read_linear(&self, cpu: &CpuState, address: u64, into: &mut [u8]) -> usize {
        let mut done = 0;
        while done < into.len() {
            let at = address.wrapping_add(done as u64);
            let in_page = (PAGE_SIZE - at % PAGE_SIZE) as usize;
            let part = in_page.min(into.len() - done);
            let part = &mut into[done..done + part];
            match self.physical_address(cpu, at) {
                Some(physical) if self.ram.read(physical, part) => done += part.len(),
                _ => break,
            }
        }
        done
    }

    /// Writes guest memory at a linear address in the address space of `cpu`. Returns the number of
    /// bytes written before the first page that is unmapped, outside RAM or read-only (and so
    /// possibly shared with other processes).
    pub fn write_linear(&mut self, cpu: &CpuState, address: u64, bytes: &[u8]) -> usize {
        let mut done = 0;
        while done < bytes.len() {
            let at = address.wrapping_add(done as u64);
            let in_page = (PAGE_SIZE - at % PAGE_SIZE) as usize;
            let part = in_page.min(bytes.len() - done);
            let part = &bytes[done..done + part];
            match self.translate(cpu, at) {
                Some((physical, true)) if self.ram.write(physical, part) => done += part.len(),
                _ => break,
            }
        }
        done
    }

    /// Replaces the state of a vCPU with a modified copy from [`Machine::cpu_states`].
    ///
    /// # Errors
    /// If the engine does not support the state.
    pub fn set_cpu_state(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError> {
        self.engine.set_state(vcpu, state)
    }

    /// Finds the CR3 value of every process, by scanning RAM for root page tables whose upper
    /// (kernel) half equals that of `cpu`.
    pub fn address_spaces(&self, cpu: &CpuState) -> Vec<u64> {
        // The accessed and dirty bits differ between copies of an entry.
        const USED: u64 = 0x60;
        const HALF: usize = 2048;
        let half = |table: u64, into: &mut [u8; HALF]| {
            let top = table + HALF as u64;
            self.ram.read(top, into) && into[HALF - 8..] != [0; 8]
        };
        let (mut own, mut other) = ([0; HALF], [0; HALF]);
        if cpu.msrs.efer & LONG_MODE == 0 || !half(cpu.cr3 & FRAME, &mut own) {
            return Vec::new();
        }
        let plain = |entry: &[u8; 8]| u64::from_le_bytes(*entry) & !USED;
        self.ram
            .used_pages()
            .into_iter()
            .filter(|table| {
                half(*table, &mut other) && {
                    let pairs = own.as_chunks().0.iter().zip(other.as_chunks().0);
                    pairs
                        .into_iter()
                        .all(|(own, other)| plain(own) == plain(other))
                }
            })
            .collect()
    }

    /// Finds the first 4 KiB user page that starts with `bytes`, in the address space of `cpu`.
    pub fn find_linear(&self, cpu: &CpuState, bytes: &[u8]) -> Option<u64> {
        if cpu.cr0 & PAGING == 0 || cpu.msrs.efer & LONG_MODE == 0 {
            return None;
        }
        // Bound the walk, because page tables may be cyclic.
        let mut entries = ENTRIES_MAX;
        self.find_below(cpu.cr3 & FRAME, 39, 0, bytes, &mut entries)
    }

    /// Searches below one page table, which is indexed by the address bits from `shift` up.
    fn find_below(
        &self,
        table: u64,
        shift: u32,
        linear: u64,
        bytes: &[u8],
        entries: &mut u32,
    ) -> Option<u64> {
        // The upper half is the kernel's.
        let count = if shift == 39 { 256 } else { 512 };
        for index in 0..count {
            *entries = entries.checked_sub(1)?;
            let mut entry = [0; 8];
            if !self.ram.read(table + 8 * index, &mut entry) {
                return None;
            }
            let entry = u64::from_le_bytes(entry);
            if entry & PRESENT == 0 {
                continue;
            }
            let linear = linear | index << shift;
            let found = if shift == 12 {
                let mut begins = vec![0; bytes.len()];
                let same = self.ram.read(entry & FRAME, &mut begins) && begins == bytes;
                same.then_some(linear)
            } else if entry & LARGE == 0 {
                self.find_below(entry & FRAME, shift - 9, linear, bytes, entries)
            } else {
                None
            };
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Translates a linear address. `None` if it is unmapped, or if paging is enabled outside long
    /// mode.
    pub fn physical_address(&self, cpu: &CpuState, address: u64) -> Option<u64> {
        self.translate(cpu, address).map(|(physical, _)| physical)
    }

    /// Like [`Self::physical_address`], and also returns whether every level permits writes (Intel SDM vol.
    /// 3, 4.5.4 and 4.6).
    fn translate(&self, cpu: &CpuState, address: u64) -> Option<(u64, bool)> {
        if cpu.cr0 & PAGING == 0 {
            return Some((address, true));
        }
        if cpu.msrs.efer & LONG_MODE == 0 {
            return None;
        }
        let mut table = cpu.cr3 & FRAME;
        let mut writable = true;
        for shift in [39, 30, 21, 12] {
            let mut entry = [0; 8];
            let index = address >> shift & 0x1ff;
            if !self.ram.read(table + 8 * index, &mut entry) {
                return None;
            }
            let entry = u64::from_le_bytes(entry);
            if entry & PRESENT == 0 {
                return None;
            }
            writable &= entry & WRITABLE != 0;
            let within = (1 << shift) - 1;
            if shift == 12 || shift < 39 && entry & LARGE != 0 {
                return Some((entry & FRAME & !within | address & within, writable));
            }
            table = entry & FRAME;
        }
        None
    }
}
