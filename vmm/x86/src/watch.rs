//! Breakpoints, watchpoints and write tracking set by the host, for example for a debugger.
//!
//! A hit makes [`Cpu::run`] return instead of raising an exception. Watchpoints overwrite the
//! guest's debug registers, so the caller must restore a snapshot afterwards (see
//! [`Cpu::restore`]). Nothing else is visible to the guest.

use std::ops::Range;

use crate::cpu::Cpu;
use crate::flags;
use crate::memory::PAGE_SIZE;

/// A data watchpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watchpoint {
    /// The linear address, a multiple of the size.
    pub address: u64,
    /// The size in bytes: 1, 2, 4 or 8.
    pub size: u8,
    /// Whether reads trigger it as well as writes.
    pub reads: bool,
}

/// A set of breakpoints and watchpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchSet {
    /// The linear addresses of the breakpoints.
    pub code: Vec<u64>,
    /// The watchpoints; at most [`WatchSet::DATA_MAX`].
    pub data: Vec<Watchpoint>,
}

impl WatchSet {
    /// The maximum number of watchpoints, one per debug address register.
    pub const DATA_MAX: usize = 4;

    /// The debug register values that implement the watchpoints (Intel SDM vol. 3, 18.2).
    fn registers(&self) -> [u64; 8] {
        let mut registers = [0; 8];
        for (n, data) in self.data.iter().take(Self::DATA_MAX).enumerate() {
            let length = match data.size {
                1 => 0,
                2 => 1,
                8 => 2,
                _ => 3,
            };
            let kind = if data.reads { 3 } else { 1 };
            registers[n] = data.address;
            registers[7] |= 3 << (2 * n) | (kind | length << 2) << (16 + 4 * n);
        }
        registers
    }
}

impl Cpu {
    /// Makes [`Cpu::run`] return whenever one of the breakpoints or watchpoints is hit, until the
    /// next [`Cpu::restore`] or [`Cpu::set_state`]. The CPU single-steps meanwhile.
    pub fn watch(&mut self, watched: &WatchSet) {
        // Do not flush the TLB: with different cached translations, the guest could fault at
        // different times.
        self.system.dr = watched.registers();
        self.host_breakpoints = Some(watched.code.clone().into());
        self.update_tables();
        self.update_needs_checks();
    }

    /// Tracks writes to the pages that contain these linear addresses, in any address space, until
    /// the next [`Cpu::restore`] or [`Cpu::set_state`]. Unlike [`Cpu::watch`], this does not
    /// single-step, so execution stays fast.
    pub fn track_writes(&mut self, addresses: &[u64]) {
        let pages = addresses.iter().map(|address| address & !(PAGE_SIZE - 1));
        self.tracked_pages = pages.collect();
        self.tracked_page_written = false;
        for page in &self.tracked_pages {
            self.tlb.protect_page(*page);
        }
    }

    /// Whether a tracked page may have been written since the last call.
    pub fn take_tracked_write(&mut self) -> bool {
        std::mem::take(&mut self.tracked_page_written)
    }

    /// Makes the next [`Cpu::run`] stop before a user-mode store to these whole pages of any address space,
    /// and report it to the [bus](crate::Bus::guarded_store).
    pub fn guard_stores(&mut self, ranges: Vec<Range<u64>>) {
        self.tlb.protect_ranges(&ranges);
        self.guarded_ranges = ranges;
    }

    #[inline]
    pub(crate) fn is_guarded(&self, linear: u64) -> bool {
        self.guarded_ranges.iter().any(|it| it.contains(&linear))
    }

    pub(crate) fn is_tracked(&self, linear: u64) -> bool {
        self.tracked_pages.contains(&(linear & !(PAGE_SIZE - 1)))
    }

    /// Whether `rip` is at a host breakpoint. The instruction executes normally on the next run.
    pub(crate) fn hits_host_breakpoint(&mut self) -> bool {
        let Some(watched) = &self.host_breakpoints else {
            return false;
        };
        if self.rflags & flags::RF != 0 || !watched.contains(&self.code_linear(self.rip)) {
            return false;
        }
        // RF suppresses the breakpoint for one instruction.
        self.rflags |= flags::RF;
        true
    }

    /// If the pending #DB comes from a host watchpoint, cancels it and returns the watchpoint's
    /// index.
    pub(crate) fn take_watchpoint_hit(&mut self) -> Option<u8> {
        let hits = self.system.dr[6] & 0xf;
        if self.host_breakpoints.is_none() || hits == 0 {
            return None;
        }
        self.system.dr[6] &= !0xf;
        self.debug_trap = false;
        Some(hits.trailing_zeros() as u8)
    }
}
