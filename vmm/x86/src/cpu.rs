//! The [`Cpu`] struct: registers, caches, and the methods through which the VMM controls a vCPU.

use std::ptr::{NonNull, null};
use std::sync::atomic::AtomicU32;

use crate::block::BasicBlock;
use crate::flags::{self, LazyFlags};
use crate::jit::{CodeCache, JitState, JumpCache};
use crate::memory::PAGE_SIZE;
use crate::memory::ProtectionCursor;
use crate::mode::CpuMode;
use crate::op::OpPtr;
use crate::simd::MXCSR_MASK;
use crate::state::{
    ActivityState, BYTES_PER_INSTRUCTION, CpuState, Msrs, SegmentRegister, TableRegister, X87,
};
use crate::tlb::{self, Tlb};
use crate::{Bus, BusAccess, CpuMemory, CpuModel};

/// Indices of the pseudo-registers that follow the sixteen general registers in [`Cpu::regs`].
pub(crate) mod slot {
    /// Always zero: the base or index of a memory operand that has none.
    pub(crate) const ZERO: usize = 16;
    /// The instruction pointer at the start of the current block.
    pub(crate) const RIP: usize = 17;
    /// The segment bases that address generation adds: ES, CS, SS, DS, FS, GS.
    pub(crate) const SEGMENTS: usize = 18;
    /// The total number of slots.
    pub(crate) const COUNT: usize = 24;
}

/// General registers by their encoding.
pub(crate) mod gpr {
    pub(crate) const RAX: usize = 0;
    pub(crate) const RCX: usize = 1;
    pub(crate) const RDX: usize = 2;
    pub(crate) const RBX: usize = 3;
    pub(crate) const RSP: usize = 4;
    pub(crate) const RBP: usize = 5;
    pub(crate) const RSI: usize = 6;
    pub(crate) const RDI: usize = 7;
}

/// Segment registers by their encoding.
pub(crate) mod seg {
    pub(crate) const ES: usize = 0;
    pub(crate) const CS: usize = 1;
    pub(crate) const SS: usize = 2;
    pub(crate) const DS: usize = 3;
    pub(crate) const FS: usize = 4;
    pub(crate) const GS: usize = 5;
}

/// The reason why an instruction did not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PendingFault {
    /// An exception with its vector, its error code if it has one, and CR2 for a page fault.
    Exception { vector: u8, error: Option<u32> },
    /// A memory operand with a non-canonical address: #SS or #GP, as the operand decides.
    NotCanonical,
    /// A store to a page shared with another vCPU, before which the CPU must pause. Invisible to
    /// the guest.
    Contested,
    /// Not an exception: user code is about to store to this [guarded](Cpu::guard_stores) address.
    Guarded(u64),
    /// The guest used a feature that the CPU does not implement.
    Unimplemented(String),
}

/// System registers that no hot path reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct SystemRegisters {
    pub segments: [SegmentRegister; 6],
    pub ldtr: SegmentRegister,
    pub tr: SegmentRegister,
    pub gdtr: TableRegister,
    pub idtr: TableRegister,
    pub cr0: u64,
    pub cr2: u64,
    pub cr3: u64,
    pub cr4: u64,
    pub xcr0: u64,
    pub dr: [u64; 8],
    pub msrs: Msrs,
    pub activity: ActivityState,
    pub interrupt_shadow: u8,
    pub nmi_blocked: bool,
}

/// One virtual CPU.
#[repr(C)]
pub struct Cpu {
    /// The general registers, followed by the pseudo-registers of [`slot`].
    pub(crate) regs: [u64; slot::COUNT],
    pub(crate) lazy: LazyFlags,
    /// Instructions left in the current chunk of the budget. A block is charged in full on entry.
    pub(crate) budget: i64,
    /// Added to a linear address in the current code page, gives its address in the code store. The
    /// sum is less than the page size if the page is not bound to the store.
    pub(crate) store_delta: u64,
    /// The input of the last shift by a constant, from which JIT code can recompute the shift's
    /// flags.
    pub(crate) shift_operand: u64,
    /// State that is valid only while JIT code runs.
    pub(crate) jit_state: JitState,
    /// Host address of offset 0 of guest RAM; set by `attach`.
    pub(crate) ram: *mut u8,
    pub(crate) tlb_read: *const tlb::TlbEntry,
    pub(crate) tlb_write: *const tlb::TlbEntry,
    pub(crate) tlb_execute: *const tlb::TlbEntry,
    /// The block being executed.
    pub(crate) block: *const BasicBlock,
    /// The linear address of the current code page, or `u64::MAX`.
    pub(crate) code_page: u64,
    /// Added to a linear address in the current code page, gives its RAM offset.
    pub(crate) code_add: u64,
    /// The edge coverage counters, or null if coverage is off.
    pub(crate) coverage_counters: *const AtomicU32,
    /// All ones in 64-bit mode; 32 bits otherwise.
    pub(crate) linear_mask: u64,
    pub(crate) mode: CpuMode,
    /// Cached `mode.key()`, which every branch to another page needs.
    pub(crate) mode_key: u64,
    pub(crate) cpl: u8,
    /// One bit per segment that can reject accesses; see `exec::segment_check`.
    pub(crate) non_flat_segments: u8,
    /// Set by a slow path to end the block after the current instruction.
    pub(crate) exit_block: bool,
    /// Set when the bus asks `run` to return.
    pub(crate) stop: bool,
    /// Whether the run loop must check something before each block: an interrupt shadow,
    /// single-stepping, breakpoints or an interrupt window.
    pub(crate) needs_checks: bool,
    /// The instruction pointer while no block runs.
    pub(crate) rip: u64,
    /// RFLAGS without the arithmetic flags; bit 1 is set.
    pub(crate) rflags: u64,
    /// Instructions of the running block that are not retired yet, as of the last slow path.
    pub(crate) rest: u8,
    /// While a `DecodedInsn` executes: whether the next op has a specialized handler.
    pub(crate) next_is_specialized: bool,
    /// The link of `block` to be set once the next block is known.
    pub(crate) link: Option<usize>,
    /// The budget that is not in the current chunk.
    pub(crate) reserve: i64,
    /// `retired` as it will be when budget and reserve are used up.
    pub(crate) retired_end: u64,
    /// Bytes processed by string instructions that have not been charged to the budget yet.
    pub(crate) string_bytes: u64,
    pub(crate) xmm: [[u64; 2]; 16],
    /// The upper halves of the YMM registers.
    pub(crate) ymm_high: [[u64; 2]; 16],
    /// Whether the CPU model is x86-64-v3.
    pub(crate) v3: bool,
    pub(crate) mxcsr: u32,
    pub(crate) x87: X87,
    pub(crate) system: SystemRegisters,
    pub(crate) fault: PendingFault,
    pub(crate) fault_is_stack: bool,
    pub(crate) window_wanted: bool,
    /// Whether an interrupt was delivered since the last IRET, SYSRET or restore. Only coverage
    /// depends on it.
    pub(crate) in_interrupt_handler: bool,
    /// Whether this vCPU's branches count as coverage.
    pub(crate) coverage_enabled: bool,
    /// The number of bus accesses so far; only differences matter.
    pub(crate) bus_calls: u64,
    /// Data breakpoints hit by the current instruction or by a MOV SS directly before it.
    pub(crate) watch_hits: u8,
    /// The current instruction (SYSCALL, INT n) suppresses the single-step trap after it.
    pub(crate) no_step_trap: bool,
    /// Whether to pause before the next atomic instruction in user mode.
    pub(crate) pause_on_atomics: bool,
    /// Sorted RAM offsets of the pages shared with other vCPUs. The CPU pauses before storing to
    /// one.
    pub(crate) shared_pages: Vec<u64>,
    /// The linear ranges of [`Cpu::guard_stores`].
    pub(crate) guarded_ranges: Vec<std::ops::Range<u64>>,
    /// Whether loads from those pages pause too.
    pub(crate) pause_on_loads: bool,
    /// A single-step trap is due because SYSCALL or SYSRET left TF set.
    pub(crate) trap_due: bool,
    /// The #DB being delivered does not set RF in its frame.
    pub(crate) debug_trap: bool,
    /// Makes a page walk fail instead of setting accessed or dirty bits in a page that holds
    /// decoded code.
    pub(crate) walk_must_not_write_code: bool,
    pub(crate) tlb: Box<Tlb>,
    pub(crate) cursor: ProtectionCursor,
    /// Linear addresses of the breakpoints set by the host (for a debugger).
    pub(crate) host_breakpoints: Option<Box<[u64]>>,
    /// Linear addresses of the pages whose writes are tracked; see [`Cpu::track_writes`].
    pub(crate) tracked_pages: Box<[u64]>,
    /// Whether one of `tracked_pages` was written.
    pub(crate) tracked_page_written: bool,
    pub(crate) model: CpuModel,
    pub(crate) id: u32,
    pub(crate) memory: Option<NonNull<CpuMemory>>,
    pub(crate) code: Option<NonNull<CodeCache>>,
    pub(crate) bus: Option<NonNull<dyn Bus>>,
    /// The caches of return addresses and indirect jump targets for JIT code.
    pub(crate) jump_cache: JumpCache,
}

// SAFETY: `attach` sets the pointers, and they are used only while the borrows passed to it last.
// They are never dereferenced between runs.
unsafe impl Send for Cpu {}

impl std::fmt::Debug for Cpu {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cpu")
            .field("id", &self.id)
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

impl Cpu {
    /// A CPU after power-on reset (Intel SDM vol. 3, table 10-1). `id` is its index and APIC ID.
    /// CPU 0 runs; the others wait for a start-up IPI.
    pub fn new(id: u32, model: CpuModel) -> Self {
        let tlb = Tlb::new();
        let mut cpu = Self {
            regs: [0; slot::COUNT],
            lazy: LazyFlags::default(),
            budget: 0,
            ram: std::ptr::null_mut(),
            tlb_read: null(),
            tlb_write: null(),
            tlb_execute: null(),
            block: null(),
            jump_cache: JumpCache::new(),
            code_page: u64::MAX,
            code_add: 0,
            store_delta: 0,
            shift_operand: 0,
            jit_state: JitState::default(),
            coverage_counters: null(),
            in_interrupt_handler: false,
            coverage_enabled: true,
            linear_mask: u64::from(u32::MAX),
            mode: CpuMode::default(),
            mode_key: 0,
            cpl: 0,
            non_flat_segments: 0,
            exit_block: false,
            stop: false,
            needs_checks: false,
            rip: 0,
            rflags: 2,
            rest: 0,
            next_is_specialized: false,
            link: None,
            reserve: 0,
            retired_end: 0,
            string_bytes: 0,
            xmm: [[0; 2]; 16],
            ymm_high: [[0; 2]; 16],
            v3: model.avx2,
            mxcsr: 0x1f80,
            x87: X87::default(),
            system: SystemRegisters::default(),
            fault: PendingFault::NotCanonical,
            fault_is_stack: false,
            window_wanted: false,
            bus_calls: 0,
            watch_hits: 0,
            no_step_trap: false,
            pause_on_atomics: false,
            shared_pages: Vec::new(),
            guarded_ranges: Vec::new(),
            pause_on_loads: false,
            trap_due: false,
            debug_trap: false,
            walk_must_not_write_code: false,
            tlb,
            cursor: ProtectionCursor::default(),
            host_breakpoints: None,
            tracked_pages: Box::default(),
            tracked_page_written: false,
            model,
            id,
            memory: None,
            code: None,
            bus: None,
        };
        let mut state = crate::reset::power_on(&cpu.model);
        if id != 0 {
            state.activity = ActivityState::WaitForSipi;
        }
        cpu.set_state(&state);
        cpu
    }

    /// Whether a maskable interrupt would be accepted now: IF is set and there is no interrupt
    /// shadow.
    pub fn interruptible(&self) -> bool {
        self.rflags & flags::IF != 0 && self.system.interrupt_shadow == 0
    }

    /// Whether an NMI would be accepted now. The STI shadow blocks NMIs like the MOV SS shadow
    /// does: the SDM allows this (vol. 2, STI), and hypervisors rely on it.
    pub fn nmi_acceptable(&self) -> bool {
        !self.system.nmi_blocked && self.system.interrupt_shadow == 0
    }

    /// Asks [`Self::run`] to return [`crate::CpuExit::InterruptWindow`] as soon as
    /// [`Self::interruptible`] is true, or cancels that request.
    pub fn request_interrupt_window(&mut self, wanted: bool) {
        self.window_wanted = wanted;
        self.update_needs_checks();
    }

    /// Handles INIT: resets the CPU and leaves it waiting for a start-up IPI (Intel SDM vol. 3,
    /// table 10-1 and 11.4.2). The x87 and SSE state, most MSRs and the TSC are preserved.
    pub fn init(&mut self) {
        let state = crate::reset::init(&self.model, &self.state());
        self.set_state(&state);
    }

    /// A start-up IPI: a CPU in `WaitForSipi` starts in real mode at `vector << 12`; any other
    /// ignores it.
    pub fn sipi(&mut self, vector: u8) {
        if self.system.activity != ActivityState::WaitForSipi {
            return;
        }
        let mut state = self.state();
        crate::reset::start_up(&mut state, vector);
        self.set_state(&state);
    }

    /// Instructions retired since power-on. During a bus access this is the count before the
    /// accessing instruction.
    pub fn retired(&self) -> u64 {
        self.retired_end
            .wrapping_sub((self.budget + self.reserve) as u64)
    }

    /// Whether the CPU runs, is halted, waits for a start-up IPI or is shut down.
    pub fn activity(&self) -> ActivityState {
        self.system.activity
    }

    /// The model that this CPU was created with.
    pub fn model(&self) -> &CpuModel {
        &self.model
    }

    /// A copy of the architectural state. Not to be called from a bus access.
    pub fn state(&self) -> CpuState {
        let mut gpr = [0; 16];
        gpr.copy_from_slice(&self.regs[..16]);
        let system = &self.system;
        CpuState {
            gpr,
            rip: self.rip,
            rflags: self.rflags(),
            segments: system.segments,
            ldtr: system.ldtr,
            tr: system.tr,
            gdtr: system.gdtr,
            idtr: system.idtr,
            cr0: system.cr0,
            cr2: system.cr2,
            cr3: system.cr3,
            cr4: system.cr4,
            xcr0: system.xcr0,
            dr: system.dr,
            xmm: self.xmm,
            ymm_high: self.ymm_high,
            mxcsr: self.mxcsr,
            x87: self.x87,
            msrs: system.msrs.clone(),
            activity: system.activity,
            interrupt_shadow: system.interrupt_shadow,
            nmi_blocked: system.nmi_blocked,
            pending_breakpoints: self.watch_hits,
            retired: self.retired(),
            string_bytes: self.string_bytes,
        }
    }

    /// Replaces the architectural state and empties the translation caches.
    pub fn set_state(&mut self, state: &CpuState) {
        self.flush_tlb();
        self.set_registers(state);
    }

    /// Replaces the architectural state, and leaves the TLB to the caller.
    pub(crate) fn set_registers(&mut self, state: &CpuState) {
        self.regs = [0; slot::COUNT];
        self.regs[..16].copy_from_slice(&state.gpr);
        self.rip = state.rip;
        self.system = SystemRegisters {
            segments: state.segments,
            ldtr: state.ldtr,
            tr: state.tr,
            gdtr: state.gdtr,
            idtr: state.idtr,
            cr0: state.cr0,
            cr2: state.cr2,
            cr3: state.cr3,
            cr4: state.cr4,
            xcr0: state.xcr0,
            dr: state.dr,
            msrs: state.msrs.clone(),
            activity: state.activity,
            interrupt_shadow: state.interrupt_shadow,
            nmi_blocked: state.nmi_blocked,
        };
        self.set_rflags(state.rflags);
        self.xmm = state.xmm;
        self.ymm_high = state.ymm_high;
        // JIT code loads this into the host's MXCSR, where a reserved bit would fault.
        self.mxcsr = state.mxcsr & MXCSR_MASK;
        self.x87 = state.x87;
        self.watch_hits = state.pending_breakpoints;
        self.no_step_trap = false;
        self.trap_due = false;
        self.debug_trap = false;
        self.host_breakpoints = None;
        self.tracked_pages = Box::default();
        self.retired_end = state.retired;
        self.budget = 0;
        self.reserve = 0;
        self.string_bytes = state.string_bytes % BYTES_PER_INSTRUCTION;
        self.update_mode();
    }

    /// Feeds the architectural state and the TLB, which together determine what the CPU does next,
    /// to `sink`. Equal CPUs feed equal bytes.
    pub fn hash_into(&self, sink: &mut dyn FnMut(&[u8])) {
        self.state().hash_into(sink);
        sink(&self.code_page.to_le_bytes());
        self.tlb.hash_into(sink);
    }

    /// RFLAGS with the arithmetic flags materialized.
    pub(crate) fn rflags(&self) -> u64 {
        // The arithmetic flags must live only in `lazy`, or a stale one would leak into the result.
        debug_assert_eq!(
            self.rflags & (flags::ARITHMETIC | 2),
            2,
            "`rflags` must not contain arithmetic flags"
        );
        self.rflags | self.lazy.bits()
    }

    /// Sets RFLAGS as a whole.
    pub(crate) fn set_rflags(&mut self, value: u64) {
        let known = flags::ARITHMETIC
            | flags::TF
            | flags::IF
            | flags::DF
            | flags::IOPL
            | flags::NT
            | flags::RF
            | flags::VM
            | flags::AC
            | flags::VIF
            | flags::VIP
            | flags::ID;
        self.lazy = LazyFlags::from_bits(value);
        self.rflags = value & known & !flags::ARITHMETIC | 2;
        self.update_needs_checks();
    }

    /// Recomputes `needs_checks`.
    pub(crate) fn update_needs_checks(&mut self) {
        self.needs_checks = self.window_wanted
            || self.system.interrupt_shadow != 0
            || self.rflags & (flags::TF | flags::RF) != 0
            || self.system.dr[7] & 0xff != 0
            || self.host_breakpoints.is_some();
    }

    /// Lends the CPU its memory and its bus until the next call of `detach`.
    pub(crate) fn attach(&mut self, memory: &mut CpuMemory, bus: &mut dyn Bus) {
        if self.ram != memory.base() {
            self.ram = memory.base();
            self.tlb.clear_fast_data();
        }
        self.block = null();
        self.link = None;
        self.memory = Some(NonNull::from(memory));
        self.sync_protections();
        debug_assert!(
            self.tlb_is_consistent(),
            "a fast TLB write entry points to a clean page or to a page with code"
        );
        let bus: NonNull<dyn Bus + '_> = NonNull::from(bus);
        // SAFETY: only the lifetime changes; `detach` clears the pointer before the borrow ends.
        self.bus = Some(unsafe {
            std::mem::transmute::<NonNull<dyn Bus + '_>, NonNull<dyn Bus + 'static>>(bus)
        });
    }

    /// Lends the CPU its code cache, after invalidating code that has been overwritten. Required
    /// before executing instructions.
    pub(crate) fn attach_code(&mut self, code: &mut CodeCache) {
        code.sync(self.memory());
        self.mode.pauses = code.jit.store().has_pauses();
        self.code = Some(NonNull::from(code));
        self.select_counters();
    }

    /// Prepares for executing JIT code. The caller holds the code store's execution lock.
    pub(crate) fn enter_code(&mut self) {
        if self.code().jit.is_outdated() {
            self.code().jit.detach_all();
        }
        let generation = self.code().jit.generation();
        self.jump_cache.sync(generation);
        self.update_store_delta();
    }

    /// Clears the fast TLB's code entries for pages that were unbound. Calling this before each
    /// block is enough, because an instruction that overwrites code always ends its block.
    #[inline]
    pub(crate) fn sync_bindings(&mut self) {
        let mut code = self.code.expect("no code cache is attached");
        // SAFETY: as in `memory`; the TLB is not part of the code cache.
        let jit = &mut unsafe { code.as_mut() }.jit;
        if self.jump_cache.binding_epoch != jit.binding_epoch() {
            self.jump_cache.binding_epoch = jit.binding_epoch();
            jit.counts.fast_entries_cleared +=
                self.tlb.clear_unbound_code(|index| jit.bound(index));
        }
    }

    /// Handles a write to decoded code, possibly the current block's, by ending that block after
    /// the current instruction. Chained JIT blocks do not check for this, so the chunk's budget is
    /// withdrawn to end the chain too. The run loop then looks up the page's binding again, which
    /// JIT code relies on.
    #[cold]
    pub(crate) fn code_overwritten(&mut self) {
        self.exit_block = true;
        self.reserve += self.budget;
        self.budget = 0;
        // No code cache is attached during interrupt injection and the like. The next run
        // invalidates the code.
        if self.code.is_some() {
            let (code, memory) = self.code_and_memory();
            code.drop_overwritten(memory);
        }
    }

    /// Recomputes `store_delta` from the binding of the current code page.
    #[inline]
    pub(crate) fn update_store_delta(&mut self) {
        let page = self.code_page;
        if page != u64::MAX {
            debug_assert!(
                page.is_multiple_of(PAGE_SIZE) && self.code_add.is_multiple_of(PAGE_SIZE),
                "`code_page` and `code_add` must be page-aligned"
            );
            let index = page.wrapping_add(self.code_add) / PAGE_SIZE;
            let bound = self.code().jit.bound(index);
            self.store_delta = (u64::from(bound) << PAGE_SIZE.trailing_zeros()).wrapping_sub(page);
        }
    }

    /// Whether all TLB entries point into RAM, and fast write entries only to dirty pages without
    /// code.
    fn tlb_is_consistent(&mut self) -> bool {
        let memory = self.memory.expect("no memory is attached");
        // SAFETY: as in `sync_protections`.
        let memory = unsafe { memory.as_ref() };
        self.tlb.is_consistent(
            |offset| offset < memory.size(),
            |offset| memory.is_dirty_data(offset),
        )
    }

    /// Ends the borrows of `attach` and `attach_code`.
    pub(crate) fn detach(&mut self) {
        self.memory = None;
        self.code = None;
        self.bus = None;
        self.block = null();
    }

    /// The memory lent by `attach`.
    #[inline]
    pub(crate) fn memory(&mut self) -> &mut CpuMemory {
        let mut memory = self.memory.expect("no memory is attached");
        // SAFETY: `attach` got it from a unique borrow that lasts until `detach`; the result borrows
        // the CPU, so that no second reference can be made from it.
        unsafe { memory.as_mut() }
    }

    /// Whether `size` bytes at `offset` are RAM.
    pub(crate) fn is_ram(&self, offset: u64, size: u64) -> bool {
        let memory = self.memory.expect("no memory is attached");
        // SAFETY: as in `sync_protections`.
        let ram = unsafe { memory.as_ref() }.size();
        offset <= ram && size <= ram - offset
    }

    /// The code cache lent by `attach_code`.
    #[inline]
    pub(crate) fn code(&mut self) -> &mut CodeCache {
        let mut code = self.code.expect("no code cache is attached");
        // SAFETY: as in `memory`.
        unsafe { code.as_mut() }
    }

    /// Borrows the code cache and the memory at once.
    pub(crate) fn code_and_memory(&mut self) -> (&mut CodeCache, &mut CpuMemory) {
        let mut code = self.code.expect("no code cache is attached");
        let mut memory = self.memory.expect("no memory is attached");
        // SAFETY: as in `memory`; the two borrows are disjoint.
        unsafe { (code.as_mut(), memory.as_mut()) }
    }

    /// Applies the memory's new write protections to the TLB.
    pub(crate) fn sync_protections(&mut self) {
        let memory = self.memory.expect("no memory is attached");
        // SAFETY: as in `memory`; this is a shared reference, and no other reference is live.
        let memory = unsafe { memory.as_ref() };
        if memory.has_new_protections(&self.cursor) {
            match memory.protections_since(&mut self.cursor) {
                None => self.tlb.protect_all(),
                Some(pages) => pages.iter().for_each(|&page| self.tlb.protect(page)),
            }
        }
    }

    /// Calls the bus for the instruction that is being executed.
    pub(crate) fn with_bus<T>(
        &mut self,
        call: impl FnOnce(&mut dyn Bus, &mut BusAccess) -> T,
    ) -> T {
        let mut access = BusAccess {
            vcpu: self.id,
            retired: self.retired().wrapping_sub(u64::from(self.rest)),
            stop: false,
        };
        self.bus_calls = self.bus_calls.wrapping_add(1);
        let mut bus = self.bus.expect("no bus is attached");
        // SAFETY: as in `memory`.
        let result = call(unsafe { bus.as_mut() }, &mut access);
        if access.stop {
            self.stop = true;
            self.exit_block = true;
        }
        result
    }

    /// The instruction pointer of the op at `at`.
    pub(crate) fn rip_at(&self, at: OpPtr) -> u64 {
        self.mode
            .wrap(self.regs[slot::RIP].wrapping_add(u64::from(at.at)))
    }

    /// The instruction pointer after the op at `at`.
    pub(crate) fn rip_after(&self, at: OpPtr) -> u64 {
        self.mode
            .wrap(self.regs[slot::RIP].wrapping_add(u64::from(at.at) + u64::from(at.len)))
    }
}
