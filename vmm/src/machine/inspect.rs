//! What a machine is at a moment, for people who look at it. Looking changes nothing; what they change is
//! for machines that are put back where they were saved.

use std::sync::Arc;

use chaosrun_x86::{CpuState, PAGE_SIZE, WatchSet};

use super::run_loop::Machine;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::ram::map::{HIGH_RAM_START, LOW_RAM_MAX};
use crate::tape::StreamState;
use crate::time::VirtTime;

/// CR0.PG: linear addresses go through page tables.
const PAGING: u64 = 1 << 31;
/// IA32_EFER.LMA: these have the form for 64 bits.
const LONG_MODE: u64 = 1 << 10;
/// How many entries of page tables are looked at in a search.
const ENTRIES_MAX: u32 = 1 << 22;
/// Of an entry: it says something.
const PRESENT: u64 = 1;
/// Of an entry: what it leads to may be written.
const WRITABLE: u64 = 1 << 1;
/// Of an entry above the last level: it is the page itself.
const LARGE: u64 = 1 << 7;
/// The physical address in an entry.
const FRAME: u64 = 0x000f_ffff_ffff_f000;

/// The most times that are kept of what somebody waits for, until they are taken.
const HITS_MAX: usize = 1 << 16;

/// Something that was waited for has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakpointHit {
    /// When.
    pub time: VirtTime,
    /// On which vCPU.
    pub vcpu: u32,
    /// The number of the data that were used; none for an instruction, which is about to be executed.
    pub data: Option<u8>,
}

/// Whether an instruction that is waited for counts: it is asked in front of it, with the state of its vCPU.
pub type BreakpointCondition = Arc<dyn Fn(&Machine, &CpuState) -> bool + Send + Sync>;

/// For what somebody waits.
#[derive(Clone, Default)]
pub struct BreakpointSet {
    /// Instructions and data.
    pub what: WatchSet,
    /// Which of the instructions count; none if all do.
    pub counts: Option<BreakpointCondition>,
}

impl From<WatchSet> for BreakpointSet {
    fn from(what: WatchSet) -> Self {
        Self { what, counts: None }
    }
}

impl BreakpointSet {
    fn same_as(&self, other: &Self) -> bool {
        let counts = match (&self.counts, &other.counts) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (own, other) => own.is_none() && other.is_none(),
        };
        counts && self.what == other.what
    }
}

/// For what somebody waits, and when it came.
#[derive(Default)]
pub(super) struct BreakpointState {
    active: Option<BreakpointSet>,
    /// Whether it is noted if some pages are written to.
    tracks_writes: bool,
    hits: Vec<BreakpointHit>,
}

impl Machine {
    /// Waits for something from now on, until the machine is put back where it was saved; else the guest
    /// would see what its debug registers are used for.
    ///
    /// # Errors
    /// If the engine can't wait.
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
            self.engine.watch(vcpu, &breakpoints.what)?;
        }
        self.breakpoints.active = Some(breakpoints.clone());
        Ok(())
    }

    /// Something that is waited for has come on a vCPU.
    pub(super) fn record_hit(&mut self, vcpu: u32, data: Option<u8>) -> Result<(), EngineError> {
        let on = self.breakpoints.active.as_ref().filter(|_| data.is_none());
        let counts = match on.and_then(|on| on.counts.as_ref()) {
            Some(counts) => counts(self, &self.engine.state(vcpu)?),
            None => true,
        };
        if counts && self.breakpoints.hits.len() < HITS_MAX {
            let time = self.now();
            self.breakpoints
                .hits
                .push(BreakpointHit { time, vcpu, data });
        }
        Ok(())
    }

    /// Takes notice of what has come since the last time, in the order of time.
    pub fn take_hits(&mut self) -> Vec<BreakpointHit> {
        std::mem::take(&mut self.breakpoints.hits)
    }

    /// Notes from now on whether a vCPU writes to the pages of these linear addresses, until the machine is
    /// put back where it was saved. Unlike to wait for each write, that takes no time.
    pub fn track_page_writes(&mut self, addresses: &[u64]) {
        for vcpu in 0..self.engine.vcpus() {
            self.engine.glance(vcpu, addresses);
        }
        self.breakpoints.tracks_writes = true;
    }

    /// Whether one may have done so since the last time.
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

    /// How far the streams are from which turns and programs' random numbers are drawn. There are no turns to
    /// be drawn where all are equal.
    pub fn stream_positions(&self) -> Vec<StreamState> {
        let mut drawn = self.platform.state.sdk.stream_positions();
        drawn.extend(self.scheduler.stream_position());
        drawn
    }

    /// The disks, in the order of the configuration.
    pub fn disks(&self) -> &[VirtualDisk] {
        &self.platform.disks
    }

    /// Reads what a processor in the state `by` finds from a linear address on, whatever its privilege is.
    /// How many bytes there are before the first page that it does not have, or that is no RAM.
    pub fn read_linear(&self, cpu: &CpuState, address: u64, into: &mut [u8]) -> usize {
        let mut done = 0;
        while done < into.len() {
            let at = address.wrapping_add(done as u64);
            let in_page = (PAGE_SIZE - at % PAGE_SIZE) as usize;
            let part = in_page.min(into.len() - done);
            let part = &mut into[done..done + part];
            match self.physical(cpu, at) {
                Some(physical) if self.ram.read(physical, part) => done += part.len(),
                _ => break,
            }
        }
        done
    }

    /// Writes what a processor in the state `by` finds from a linear address on. How many bytes there are
    /// before the first page that it does not have, that it may not write, since others may use it as well,
    /// or that is no RAM.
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

    /// Replaces the state of a vCPU, which is one of [`Machine::cpu_states`].
    ///
    /// # Errors
    /// If the engine does not support the state.
    pub fn set_cpu_state(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError> {
        self.engine.set_state(vcpu, state)
    }

    /// What CR3 is while each program runs, as a processor in the state `by` knows them: the page tables
    /// whose upper half, which is the kernel's, says the same as its own.
    pub fn address_spaces(&self, cpu: &CpuState) -> Vec<u64> {
        // That something was used is noted in each table apart.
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
        let low = self.ram.size().min(LOW_RAM_MAX);
        let high = HIGH_RAM_START..HIGH_RAM_START + self.ram.size() - low;
        let tables = (0..low).step_by(4096).chain(high.step_by(4096));
        tables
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

    /// The first page of a program's memory that begins with these bytes, as a processor in the state `by`
    /// sees it.
    pub fn find_linear(&self, cpu: &CpuState, bytes: &[u8]) -> Option<u64> {
        if cpu.cr0 & PAGING == 0 || cpu.msrs.efer & LONG_MODE == 0 {
            return None;
        }
        // Page tables may lead back to themselves.
        let mut entries = ENTRIES_MAX;
        self.find_below(cpu.cr3 & FRAME, 39, 0, bytes, &mut entries)
    }

    /// The same below one table, whose entries are for addresses that differ from bit `shift` on.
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

    /// Where a linear address lies in physical memory. None if that page is not there, and where paging has
    /// another form than that of long mode.
    fn physical(&self, cpu: &CpuState, address: u64) -> Option<u64> {
        self.translate(cpu, address).map(|(physical, _)| physical)
    }

    /// The same, with whether all entries on the way let the page be written (Intel SDM vol. 3, 4.5.4 and
    /// 4.6).
    fn translate(&self, cpu: &CpuState, address: u64) -> Option<(u64, bool)> {
        if cpu.cr0 & PAGING == 0 {
            return Some((address, true));
        }
        if cpu.msrs.efer & LONG_MODE == 0 {
            return None;
        }
        let (mut table, mut writable) = (cpu.cr3 & FRAME, true);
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
