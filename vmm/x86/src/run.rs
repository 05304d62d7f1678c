//! The run loop: finds or decodes the next block, executes it, and handles faults, traps and the
//! instruction budget.

use crate::block::BasicBlock;
use crate::code::{self, DecodedBlock};
use crate::cpu::{Cpu, PendingFault, slot};
use crate::exit::Unimplemented;
use crate::flags;
use crate::jit::{self, JumpTarget};
use crate::memory::PAGE_SIZE;
use crate::mmu::{ExecResult, FaultRaised, PhysicalTarget, vector};
use crate::op::{BlockFlow, dispatch};
use crate::state::ActivityState;
use crate::tlb::AccessKind;
use crate::{Bus, CodeCache, CodeStore, CpuExit, CpuMemory, ExecutedBlock};

/// The maximum number of instructions in one chain of handlers. It bounds the stack depth in builds
/// that do not turn tail calls into jumps.
const CHUNK: i64 = if cfg!(debug_assertions) { 1024 } else { 8192 };

/// The next block to execute.
enum NextBlock {
    /// JIT code that the budget covers.
    Compiled(JumpTarget),
    /// A decoded block.
    Decoded(*const BasicBlock),
}

impl Cpu {
    /// Runs at most `budget` instructions and returns the reason for stopping. With
    /// [`CpuExit::Budget`], exactly `budget` instructions were retired. Delivering a fault counts
    /// as one instruction, so that a guest that only faults still exhausts its budget. A CPU that
    /// is not `Running` returns [`CpuExit::Halt`] immediately.
    ///
    /// Decoded and compiled code is kept in `code`, which all CPUs of a machine should share.
    pub fn run(
        &mut self,
        memory: &mut CpuMemory,
        code: &mut CodeCache,
        bus: &mut dyn Bus,
        budget: u64,
    ) -> CpuExit {
        if self.system.activity != ActivityState::Running {
            return CpuExit::Halt;
        }
        let budget = budget.min(i64::MAX as u64 >> 8);
        self.attach(memory, bus);
        self.attach_code(code);
        let before = self.retired();
        self.retired_end = self.retired().wrapping_add(budget);
        self.budget = 0;
        self.reserve = budget as i64;
        let store = self.code().jit.store().clone();
        let exit = self.run_attached(&store);
        self.age_traces(self.retired().wrapping_sub(before));
        self.detach();
        self.shared_pages.clear();
        self.guarded_ranges.clear();
        if std::mem::take(&mut self.pause_on_loads) {
            self.tlb.set_slow_loads(&[]);
        }
        // Virtual time derives from this count, so any error in it would be visible to the guest.
        let retired = self.retired().wrapping_sub(before);
        assert!(
            retired <= budget && (exit != CpuExit::Budget || retired == budget),
            "retired {retired} instructions with a budget of {budget} and exit {exit:?}"
        );
        // Discard the unused budget.
        self.retired_end = self.retired();
        self.budget = 0;
        self.reserve = 0;
        exit
    }

    /// Makes [`Cpu::run`] return [`CpuExit::Paused`] before the next atomic instruction or futex
    /// call in 64-bit user mode. Requires a [`CodeStore`] with preemption points.
    pub fn pause_at_atomics(&mut self, wanted: bool) {
        self.pause_on_atomics = wanted;
    }

    /// Makes the next [`Cpu::run`] return [`CpuExit::Paused`] before a user-mode store to a page
    /// that user code recently accessed on one of the `others`, according to their TLBs.
    pub fn pause_at_stores<'a>(&mut self, others: impl Iterator<Item = &'a Self>) {
        self.shared_pages = others
            .flat_map(|other| {
                [AccessKind::Read, AccessKind::Write].map(|kind| other.tlb.user_pages(kind))
            })
            .flatten()
            .collect();
        self.shared_pages.sort_unstable();
        self.tlb.protect_among(&self.shared_pages);
    }

    /// Like [`Cpu::pause_at_stores`], for both loads from and stores to the pages that `others` have written.
    /// Loads alone would depend on the JIT, which may omit one that follows a store.
    pub fn pause_at_shared_accesses<'a>(&mut self, others: impl Iterator<Item = &'a Self>) {
        self.shared_pages = others
            .flat_map(|other| other.tlb.user_pages(AccessKind::Write))
            .collect();
        self.shared_pages.sort_unstable();
        self.tlb.protect_among(&self.shared_pages);
        self.tlb.set_slow_loads(&self.shared_pages);
        self.pause_on_loads = true;
    }

    fn run_attached(&mut self, store: &CodeStore) -> CpuExit {
        self.stop = false;
        let logs_blocks = self.memory().observation.executed.is_some();
        let mut entered = store.enter();
        self.enter_code();
        loop {
            if store.has_pending_patches() {
                drop(entered);
                store.apply_pending();
                entered = store.enter();
                self.enter_code();
            }
            if self.stop {
                return CpuExit::Stop;
            }
            if self.needs_checks
                && let Some(exit) = self.check_pending_events()
            {
                return exit;
            }
            let left = self.budget + self.reserve;
            debug_assert!(left >= 0, "the run exceeded its budget");
            if left <= 0 {
                return CpuExit::Budget;
            }
            if self.needs_checks && self.hits_host_breakpoint() {
                return CpuExit::Watched(None);
            }
            if self.needs_checks && self.hits_code_breakpoint() {
                if let Some(exit) = self.deliver_debug() {
                    return exit;
                }
                // The handler may have a breakpoint on its first instruction too.
                self.budget -= 1;
                continue;
            }
            let single = self.needs_checks && self.must_single_step();
            self.budget = if single { 1 } else { left.min(CHUNK) };
            self.reserve = left - self.budget;
            self.no_step_trap = false;
            // A write to code since the last block happened outside any block, so there is none to
            // end.
            self.exit_block = false;
            let is_logged = logs_blocks && self.cpl == 3;
            let found = self.find(single || is_logged);
            if self.exit_block && found.is_ok() {
                // The page walk set an accessed bit inside decoded code. That may have invalidated
                // the block just found, and it withdrew the chunk's budget, so start over.
                continue;
            }
            let before = (self.system.interrupt_shadow, self.rflags);
            if single {
                // RF applies to one instruction, and is cleared before that executes.
                self.rflags &= !flags::RF;
            }
            self.sync_bindings();
            let flow = match found {
                Ok(NextBlock::Compiled(target)) => jit::start(self, target),
                Ok(NextBlock::Decoded(block)) if is_logged => self.enter_logged_block(block),
                Ok(NextBlock::Decoded(block)) => self.enter_block(block),
                Err(FaultRaised) => BlockFlow::Fault,
            };
            self.end_block();
            let exit = match flow {
                BlockFlow::Block if single => self.finish_single_step(before),
                BlockFlow::Block => None,
                BlockFlow::Halt => self.halted(single, before.1),
                BlockFlow::Fault => self.faulted(),
                BlockFlow::Pause => {
                    // The instruction has not executed, so restore its RF.
                    self.rflags |= before.1 & flags::RF;
                    Some(CpuExit::Paused)
                }
            };
            if let Some(exit) = exit {
                return exit;
            }
        }
    }

    #[inline]
    fn end_block(&mut self) {
        // The block has refunded the instructions that it did not execute.
        self.rest = 0;
        if self.stop {
            self.report_watched_edge();
        }
    }

    /// Handles a retired HLT. `before` is RFLAGS before the instruction.
    fn halted(&mut self, single: bool, before: u64) -> Option<CpuExit> {
        self.system.interrupt_shadow = 0;
        self.update_needs_checks();
        // A pending debug trap prevents the halt.
        if single && self.take_debug_traps(before & flags::TF != 0) {
            return self.deliver_debug();
        }
        self.system.activity = ActivityState::Halted;
        self.flush_tlb_if_crowded();
        Some(CpuExit::Halt)
    }

    /// Delivers the fault of an instruction or instruction fetch.
    fn faulted(&mut self) -> Option<CpuExit> {
        self.system.interrupt_shadow = 0;
        self.watch_hits = 0;
        self.update_needs_checks();
        // Delivery may store to a user stack and cannot be aborted, so suspend pausing at shared
        // pages.
        let shared_pages = std::mem::take(&mut self.shared_pages);
        if let Err(exit) = self.deliver_fault() {
            return Some(exit);
        }
        self.tlb.protect_among(&shared_pages);
        if self.pause_on_loads {
            self.tlb.set_slow_loads(&shared_pages);
        }
        self.shared_pages = shared_pages;
        // Charge the delivery. Otherwise a handler whose first instruction faults would loop
        // forever.
        self.budget -= 1;
        None
    }

    /// Handles a pending debug trap or interrupt window before the next instruction.
    fn check_pending_events(&mut self) -> Option<CpuExit> {
        if self.trap_due && self.take_debug_traps(false) {
            return self.deliver_debug();
        }
        if self.window_wanted && self.interruptible() {
            self.window_wanted = false;
            self.update_needs_checks();
            return Some(CpuExit::InterruptWindow);
        }
        None
    }

    /// Delivers the #DB that DR6 describes.
    fn deliver_debug(&mut self) -> Option<CpuExit> {
        if let Some(data) = self.take_watchpoint_hit() {
            return Some(CpuExit::Watched(Some(data)));
        }
        self.fault = PendingFault::Exception {
            vector: vector::DB,
            error: None,
        };
        self.deliver_fault().err()
    }

    /// Whether instructions have to be executed one at a time.
    fn must_single_step(&self) -> bool {
        self.system.interrupt_shadow != 0
            || self.rflags & (flags::TF | flags::RF) != 0
            || self.system.dr[7] & 0xff != 0
            || self.host_breakpoints.is_some()
    }

    /// Handles the end of a single step (one instruction, or one iteration of a repeated one): ends
    /// the interrupt shadow and delivers debug traps. `before` holds the shadow and RFLAGS before
    /// the step.
    fn finish_single_step(&mut self, before: (u8, u64)) -> Option<CpuExit> {
        if before.0 != 0 {
            self.system.interrupt_shadow = 0;
        }
        self.update_needs_checks();
        if self.system.interrupt_shadow & 2 != 0 {
            // MOV SS and POP SS delay debug traps until after the next instruction.
            return None;
        }
        if self.take_debug_traps(before.1 & flags::TF != 0) {
            return self.deliver_debug();
        }
        None
    }

    /// Finds the block to execute at `rip`. A `single` step always uses a decoded block, because
    /// JIT code may return without executing anything.
    fn find(&mut self, single: bool) -> ExecResult<NextBlock> {
        let link = self.link.take();
        let linear = self.code_linear(self.rip);
        let page = linear & !(PAGE_SIZE - 1);
        let stays = page == self.code_page;
        if stays {
            self.update_store_delta();
        } else {
            self.enter_page(linear)?;
        }
        let key = linear.wrapping_add(self.code_add) << 4 | self.mode_key;
        // If a link is pending and the block is already decoded, use the decoded block so that the
        // link gets set.
        if self.mode_key == jit::MODE
            && !single
            && (link.is_none() || self.code().blocks.find_fast(key).is_none())
            && let Some(target) = self.compiled_at(linear, key)
            && self.budget >= i64::from(target.len)
        {
            return Ok(NextBlock::Compiled(target));
        }
        let link = if stays { link } else { None };
        self.find_block(linear, key, link).map(NextBlock::Decoded)
    }

    /// Finds or decodes the block with `key` at `linear`, and stores it in `link` of the previous
    /// block.
    fn find_block(
        &mut self,
        linear: u64,
        key: u64,
        link: Option<usize>,
    ) -> ExecResult<*const BasicBlock> {
        if let Some(block) = self.code().blocks.find_fast(key) {
            self.link_to(link, block);
            return Ok(block);
        }
        let found = self.code().blocks.find(key);
        let found = match found {
            Some(block) => match self.code().blocks.second_page(block) {
                None => Some(block),
                Some(second) if self.second_page(linear)? & !(PAGE_SIZE - 1) == second => {
                    Some(block)
                }
                Some(second) => {
                    // The second page has been remapped.
                    self.code().invalidate_page(second);
                    None
                }
            },
            None => None,
        };
        // The page walk for the second page may have overwritten the block.
        //
        // SAFETY: blocks stay allocated until the cache is cleared.
        let found = found.filter(|&block| unsafe { (*block).valid.get() });
        let block = match found {
            Some(block) => block,
            None => self.decode(linear, key)?,
        };
        // SAFETY: as above.
        let (valid, spans) = unsafe { ((*block).valid.get(), (*block).spans) };
        assert!(valid, "the block cache returned an invalidated block");
        if !spans {
            self.link_to(link, block);
        }
        Ok(block)
    }

    fn link_to(&mut self, link: Option<usize>, block: *const BasicBlock) {
        if let Some(link) = link
            && !self.block.is_null()
        {
            // SAFETY: `self.block` is the last block executed, and `decode` resets it before
            // clearing the cache.
            unsafe { (&(*self.block).links)[link].set(block) };
        }
    }

    /// Looks up the page that instructions are fetched from.
    fn enter_page(&mut self, linear: u64) -> ExecResult<()> {
        let offset = self.translate_code(linear)?;
        self.code_page = linear & !(PAGE_SIZE - 1);
        self.code_add = offset.wrapping_sub(linear);
        self.update_store_delta();
        Ok(())
    }

    /// The offset in RAM of the instruction byte at `linear`.
    fn translate_code(&mut self, linear: u64) -> ExecResult<u64> {
        let user = self.cpl == 3;
        match self.translate(linear, AccessKind::Execute, user)? {
            PhysicalTarget::Ram(offset) => Ok(offset),
            PhysicalTarget::Device(gpa) => Err(self.raise_unimplemented(format!(
                "code at physical address {gpa:#x}, which is not RAM"
            ))),
        }
    }

    /// The RAM offset of the page after the one that contains `linear`.
    fn second_page(&mut self, linear: u64) -> ExecResult<u64> {
        let next = self.wrap_linear((linear & !(PAGE_SIZE - 1)).wrapping_add(PAGE_SIZE));
        self.translate_code(next)
    }

    /// Decodes a block, with the following page's bytes if the first instruction needs them.
    fn decode(&mut self, linear: u64, key: u64) -> ExecResult<*const BasicBlock> {
        if self.code().blocks.is_full() {
            self.block = std::ptr::null();
            let (code, memory) = self.code_and_memory();
            code.clear(memory);
            self.update_store_delta();
        }
        let offset = key >> 4;
        let in_page = PAGE_SIZE - offset % PAGE_SIZE;
        let mode = self.mode;
        let mut bytes = [0; 16];
        let block = match self.build(key) {
            Some(block) => block,
            None => {
                let second = self.second_page(linear)?;
                // SAFETY: both ranges lie within pages of the mapping; an instruction that does not
                // fit in the page starts within its last 15 bytes.
                unsafe {
                    let first = in_page as usize;
                    std::ptr::copy_nonoverlapping(
                        self.ram.add(offset as usize),
                        bytes.as_mut_ptr(),
                        first,
                    );
                    let rest = bytes.len() - first;
                    std::ptr::copy_nonoverlapping(
                        self.ram.add(second as usize),
                        bytes.as_mut_ptr().add(first),
                        rest,
                    );
                }
                let mut block = code::build(&bytes, key, mode, 1, true)
                    .expect("sixteen bytes hold an instruction");
                block.second_page = Some(second);
                block
            }
        };
        Ok(self.insert(block))
    }

    /// Decodes a block if its first instruction does not span two pages.
    fn build(&self, key: u64) -> Option<DecodedBlock> {
        let offset = key >> 4;
        let in_page = PAGE_SIZE - offset % PAGE_SIZE;
        // SAFETY: the range lies within a page of the mapping, and nothing writes it meanwhile.
        let code =
            unsafe { std::slice::from_raw_parts(self.ram.add(offset as usize), in_page as usize) };
        code::build(code, key, self.mode, usize::MAX, true)
    }

    /// Finds or decodes the block with `key`, which must not span two pages. Never flushes the
    /// cache.
    pub(crate) fn block_in_page(&mut self, key: u64) -> *const BasicBlock {
        if let Some(block) = self.code().blocks.find(key) {
            return block;
        }
        let block = self.build(key).expect("a compiled block can be decoded");
        self.insert(block)
    }

    /// Puts a block into the cache.
    fn insert(&mut self, block: DecodedBlock) -> *const BasicBlock {
        let is_user = self.cpl == 3;
        let (code, memory) = self.code_and_memory();
        let block = code.insert(block, memory, is_user);
        self.update_store_delta();
        self.sync_protections();
        block
    }

    /// Executes a block, or as much of it as the chunk's budget covers.
    fn enter_block(&mut self, block: *const BasicBlock) -> BlockFlow {
        // SAFETY: the cache's blocks live until it is cleared, which only `decode` does.
        let len = unsafe { (*block).len };
        self.regs[slot::RIP] = self.rip;
        self.block = block;
        if self.budget >= i64::from(len) {
            crate::exec::control::count_execution(self, block);
            self.budget -= i64::from(len);
            // SAFETY: as above.
            return dispatch(self, unsafe { BasicBlock::start(block) });
        }
        // SAFETY: as above.
        let cut = {
            let count = self.budget as u8;
            let ram = self.ram;
            let mode = self.mode;
            // SAFETY: as above.
            let all = self
                .code()
                .jit
                .original_ops(block, unsafe { BasicBlock::ops(block) });
            // SAFETY: as above.
            unsafe { code::truncate(block, all, count, ram, mode) }
        };
        self.budget -= i64::from(len);
        let flow = dispatch(self, cut.start());
        // Links from a truncated block are meaningless.
        self.link = None;
        self.block = std::ptr::null();
        flow
    }

    /// Executes a block without chaining to the next, and logs it.
    #[cold]
    fn enter_logged_block(&mut self, block: *const BasicBlock) -> BlockFlow {
        // SAFETY: as in `enter_block`.
        let (offset, len) = unsafe { ((*block).key >> 4, i64::from((*block).len)) };
        let left = self.budget + self.reserve;
        self.budget = self.budget.min(len);
        self.reserve = left - self.budget;
        let flow = self.enter_block(block);
        let started =
            left - self.budget - self.reserve + i64::from(matches!(flow, BlockFlow::Fault));
        if let Some(log) = &mut self.memory().observation.executed {
            log.push(ExecutedBlock {
                offset,
                instructions: started.clamp(0, len) as u8,
            });
        }
        flow
    }

    /// Builds the exit for an unimplemented instruction, including its bytes.
    pub(crate) fn unimplemented(&mut self, description: String) -> CpuExit {
        let mut bytes = Vec::new();
        let start = self.code_linear(self.rip);
        let user = self.cpl == 3;
        for n in 0..15 {
            match self.translate(
                self.wrap_linear(start.wrapping_add(n)),
                AccessKind::Execute,
                user,
            ) {
                Ok(PhysicalTarget::Ram(offset)) => {
                    // SAFETY: `translate` returns offsets inside the mapping.
                    bytes.push(unsafe { *self.ram.add(offset as usize) });
                }
                _ => break,
            }
        }
        let mut decoder = iced_x86::Decoder::with_ip(
            u32::from(self.mode.bits),
            &bytes,
            self.rip,
            iced_x86::DecoderOptions::NONE,
        );
        let instruction = decoder.decode();
        if instruction.len() > 0 && instruction.len() <= bytes.len() {
            bytes.truncate(instruction.len());
        }
        let description = if description.is_empty() {
            code::disassemble(&instruction)
        } else {
            format!("{} ({description})", code::disassemble(&instruction))
        };
        CpuExit::Unimplemented(Box::new(Unimplemented {
            vcpu: self.id,
            description,
            bytes,
            rip: self.rip,
            bits: self.mode.bits,
        }))
    }
}

/// Support for operations that need the memory and the bus outside [`Cpu::run`].
impl Cpu {
    pub(crate) fn with_attached<T>(
        &mut self,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.attach(memory, bus);
        self.rest = 0;
        let result = work(self);
        self.exit_block = false;
        self.detach();
        result
    }
}
