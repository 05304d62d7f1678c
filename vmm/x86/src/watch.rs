//! Places in memory for which somebody outside of the machine waits, such as a debugger.
//!
//! What is executed there makes [`Cpu::run`] return. The guest sees nothing of that but the debug registers,
//! which are used for data; whoever waits so has to put the CPU back where it was, see [`Cpu::restore`].

use crate::cpu::Cpu;
use crate::flags;
use crate::memory::PAGE_SIZE;

/// Data that is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watchpoint {
    /// The linear address, a multiple of the size.
    pub address: u64,
    /// How many bytes: 1, 2, 4 or 8.
    pub size: u8,
    /// Whether it is also waited for reads.
    pub reads: bool,
}

/// What is waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchSet {
    /// Linear addresses of instructions.
    pub code: Vec<u64>,
    /// Data, in [`WatchSet::DATA_MAX`] places at most.
    pub data: Vec<Watchpoint>,
}

impl WatchSet {
    /// How many places with data there can be.
    pub const DATA_MAX: usize = 4;

    /// Whether it is waited for nothing but writes.
    pub fn is_write_only(&self) -> bool {
        self.code.is_empty() && self.data.iter().all(|data| !data.reads)
    }

    /// The debug registers that wait for the data (Intel SDM vol. 3, 18.2).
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
    /// Has [`Cpu::run`] return with [`Exit::WatchSet`](crate::Exit::Watched) whenever this is executed, read
    /// or written, until the CPU is put back or its state is set. Instructions are executed one by one for
    /// that.
    pub fn watch(&mut self, watched: &WatchSet) {
        // All that it remembers stays: with other translations a guest may fault at other times.
        self.system.dr = watched.registers();
        self.host_breakpoints = Some(watched.code.clone().into());
        self.update_tables();
        self.update_needs_checks();
    }

    /// Notes from now on whether anything is written to the pages of these linear addresses, in whatever
    /// address space, until the CPU is put back or its state is set. It goes on as fast as ever.
    pub fn track_writes(&mut self, addresses: &[u64]) {
        let pages = addresses.iter().map(|address| address & !(PAGE_SIZE - 1));
        self.tracked_pages = pages.collect();
        self.tracked_page_written = false;
        for page in &self.tracked_pages {
            self.tlb.protect_page(*page);
        }
    }

    /// Whether something was written there since the last time, perhaps.
    pub fn take_tracked_write(&mut self) -> bool {
        std::mem::take(&mut self.tracked_page_written)
    }

    pub(crate) fn is_tracked(&self, linear: u64) -> bool {
        self.tracked_pages.contains(&(linear & !(PAGE_SIZE - 1)))
    }

    /// Whether the instruction at `rip` is waited for. It is executed the next time.
    pub(crate) fn hits_host_breakpoint(&mut self) -> bool {
        let Some(watched) = &self.host_breakpoints else {
            return false;
        };
        if self.rflags & flags::RF != 0 || !watched.contains(&self.code_linear(self.rip)) {
            return false;
        }
        // Which holds for one instruction.
        self.rflags |= flags::RF;
        true
    }

    /// The place with data that the last instruction has used, if that is why a #DB would be delivered.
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
