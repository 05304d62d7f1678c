//! A CPU as it is saved and put back: unlike [`CpuState`], with what it remembers of page tables.
//!
//! What is saved is what [`Cpu::hash_into`] feeds. It has no host pointers, and nothing in it depends on
//! which code was decoded or compiled.

use serde::{Deserialize, Serialize};

use crate::cpu::Cpu;
use crate::memory::PAGE_SIZE;
use crate::state::CpuState;
use crate::tlb::TlbSnapshot;

/// Everything of a CPU that decides what it does next, between two calls of [`Cpu::run`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuSnapshot {
    state: CpuState,
    /// The page that instructions come from, or `u64::MAX`, and what to add to get its offset.
    code_page: u64,
    code_add: u64,
    tlb: TlbSnapshot,
}

impl CpuSnapshot {
    /// The architectural part.
    pub fn state(&self) -> &CpuState {
        &self.state
    }

    /// Whether what it remembers of page tables leads into a RAM of so many bytes. That is not looked at
    /// again when it is used, so whoever got this from a file has to ask.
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
    /// Saves the CPU. Not to be called from a bus access.
    pub fn save(&self) -> CpuSnapshot {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            code_page,
            code_add,
            tlb,
            // In the architectural state.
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
            // Follow from it: see `update_mode`, `update_tables` and `refresh_attention`.
            linear_mask: _,
            mode: _,
            mode_key: _,
            cpl: _,
            non_flat_segments: _,
            needs_checks: _,
            tlb_read: _,
            tlb_write: _,
            tlb_execute: _,
            // Are of a run or of an instruction, and nothing of them outlives it.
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
            // What the machine has asked for, which it asks for again.
            window_wanted: _,
            coverage_enabled: _,
            pause_on_atomics: _,
            shared_pages: _,
            host_breakpoints: _,
            tracked_pages: _,
            tracked_page_written: _,
            // Are for coverage and compiled code, and are found anew where a CPU is put back.
            in_interrupt_handler: _,
            store_delta: _,
            jump_cache: _,
            // How far it has followed the protections of its memory, not of this one's content.
            cursor: _,
            // What it is.
            model: _,
            v3: _,
            id: _,
        } = self;
        let clean = (*budget, *reserve, *trap_due, *debug_trap) == (0, 0, false, false);
        debug_assert!(clean, "nothing of a run is left over behind it");
        CpuSnapshot {
            state: self.state(),
            code_page: *code_page,
            code_add: *code_add,
            tlb: tlb.save(),
        }
    }

    /// Puts back what was saved of this CPU, or of another one with the same model and number. Its memory has
    /// to be what it was then. It is asked for no interrupt window.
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
