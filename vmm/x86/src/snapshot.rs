//! CPU snapshots. Unlike [`CpuState`], a snapshot includes the TLB.
//!
//! A snapshot holds exactly the state that [`Cpu::hash_into`] hashes. It has no host pointers, and
//! does not depend on which code was decoded or compiled.

use serde::{Deserialize, Serialize};

use crate::cpu::Cpu;
use crate::memory::PAGE_SIZE;
use crate::state::CpuState;
use crate::tlb::TlbSnapshot;

/// All state that determines what a CPU does next, captured between two calls of [`Cpu::run`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuSnapshot {
    state: CpuState,
    /// The current code page (or `u64::MAX`), and the value that translates it to a RAM offset.
    code_page: u64,
    code_add: u64,
    tlb: TlbSnapshot,
}

impl CpuSnapshot {
    /// The architectural part.
    pub fn state(&self) -> &CpuState {
        &self.state
    }

    /// Whether all cached translations point into a RAM of `ram_bytes` bytes. They are not checked
    /// on use, so a snapshot loaded from a file must be validated with this method.
    pub fn fits(&self, ram_bytes: u64) -> bool {
        let inside = |offset: u64| {
            offset.is_multiple_of(PAGE_SIZE)
                && offset < ram_bytes
                && ram_bytes - offset >= PAGE_SIZE
        };
        let page = self.code_page;
        let code = page == u64::MAX
            || page.is_multiple_of(PAGE_SIZE) && inside(page.wrapping_add(self.code_add));
        code && self.tlb.fits(inside)
    }
}

impl Cpu {
    /// Takes a snapshot. Must not be called from a bus access.
    // Every field is named, so that a new field does not compile until it is classified here.
    pub fn save(&self) -> CpuSnapshot {
        let Self {
            code_page,
            code_add,
            tlb,
            // Part of the architectural state.
            regs: _,
            lazy: _,
            rip: _,
            rflags: _,
            retired_end: _,
            string_bytes: _,
            xmm: _,
            ymm_high: _,
            mxcsr: _,
            x87: _,
            system: _,
            watch_hits: _,
            // Derived state; see `update_mode`, `update_tables` and `update_needs_checks`.
            linear_mask: _,
            mode: _,
            mode_key: _,
            cpl: _,
            non_flat_segments: _,
            needs_checks: _,
            tlb_read: _,
            tlb_write: _,
            tlb_execute: _,
            // Valid only during a run or an instruction.
            budget,
            reserve,
            ram: _,
            coverage_counters: _,
            block: _,
            exit_block: _,
            stop: _,
            rest: _,
            next_is_specialized: _,
            shift_operand: _,
            jit_state: _,
            link: _,
            fault: _,
            fault_is_stack: _,
            no_step_trap: _,
            trap_due,
            debug_trap,
            walk_must_not_write_code: _,
            bus_calls: _,
            memory: _,
            code: _,
            bus: _,
            // Requests from the VMM, which repeats them after a restore.
            window_wanted: _,
            coverage_enabled: _,
            pause_on_atomics: _,
            shared_pages: _,
            guarded_ranges: _,
            pause_on_loads: _,
            host_breakpoints: _,
            tracked_pages: _,
            tracked_page_written: _,
            // Coverage and JIT state, which is recomputed after a restore.
            in_interrupt_handler: _,
            store_delta: _,
            jump_cache: _,
            cursor: _, // A position in the memory's protection log, independent of its contents.
            // Fixed at creation.
            model: _,
            v3: _,
            id: _,
        } = self;
        let clean = (*budget, *reserve, *trap_due, *debug_trap) == (0, 0, false, false);
        debug_assert!(clean, "snapshot taken in the middle of a run");
        CpuSnapshot {
            state: self.state(),
            code_page: *code_page,
            code_add: *code_add,
            tlb: tlb.save(),
        }
    }

    /// Restores a snapshot of this CPU, or of another with the same model and ID. The memory must
    /// be restored to the same point. Cancels any request for an interrupt window.
    pub fn restore(&mut self, saved: &CpuSnapshot) {
        let CpuSnapshot {
            state,
            code_page,
            code_add,
            tlb,
        } = saved;
        self.window_wanted = false;
        self.in_interrupt_handler = false;
        self.tracked_page_written = false;
        self.set_registers(state);
        self.tlb.restore(tlb);
        self.code_page = *code_page;
        self.code_add = *code_add;
    }
}
