//! The JIT's [`Emitter`] and its basic building blocks: register moves, address computation and
//! jumps to cold code.
//!
//! Between two ops, the only live host registers are RDI, which points to the CPU, and the
//! [pinned](super::pinned) ones. The host flags may also hold the guest flags. An op that relies on
//! that has no entry point from the interpreter.

use dynasmrt::x64::X64Relocation;
use dynasmrt::{DynasmApi, VecAssembler};

use super::access::MemAccess;
use super::encode::{self, HostOperand};
use super::pinned::RegisterMap;
use super::state::JitFeature;
use super::stubs::SharedStubs;
use super::trace::{HostFlagUse, SharedLookup};
use super::{PatchSite, field};
use crate::cpu::{seg, slot};
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// An assembler.
pub(super) type Asm = VecAssembler<X64Relocation>;

/// Appends instructions to the hot code.
macro_rules! asm {
    ($emitter:expr, $($code:tt)*) => {
        dynasmrt::dynasm!($emitter.asm ; .arch x64 ; $($code)*)
    };
}
pub(super) use asm;

/// Appends instructions to the cold code.
macro_rules! aside {
    ($emitter:expr, $($code:tt)*) => {
        dynasmrt::dynasm!($emitter.cold ; .arch x64 ; $($code)*)
    };
}
pub(super) use aside;

/// Encodings of the scratch registers and of R10, which points to the fast TLB.
pub(super) const RAX: u8 = 0;
pub(super) const RCX: u8 = 1;
pub(super) const RDX: u8 = 2;
pub(super) const R10: u8 = 10;
pub(super) const R11: u8 = 11;

/// Opcodes of jumps and CALL with a 32-bit displacement.
pub(super) const CALL: &[u8] = &[0xe8];
pub(super) const JB: &[u8] = &[0x0f, 0x82];
pub(super) const JAE: &[u8] = &[0x0f, 0x83];
pub(super) const JE: &[u8] = &[0x0f, 0x84];
pub(super) const JNE: &[u8] = &[0x0f, 0x85];
pub(super) const JBE: &[u8] = &[0x0f, 0x86];
pub(super) const JA: &[u8] = &[0x0f, 0x87];
pub(super) const JS: &[u8] = &[0x0f, 0x88];
pub(super) const JMP: &[u8] = &[0xe9];

/// Memory at RAX.
pub(super) const AT_RAX: HostOperand = HostOperand::At(RAX, 0);

const ZERO: u8 = slot::ZERO as u8 * 8;
const RIP: u8 = slot::RIP as u8 * 8;
const SEGMENT_FS: u8 = (slot::SEGMENTS + seg::FS) as u8 * 8;

/// The cold code that a jump from the hot code leads to: a rare case, or a jump that is not chained
/// yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColdPath {
    Exit(BlockExit),
    /// Calls a stub and resumes at position `back`. If the stub fails, falls back to the
    /// interpreter for op `index`.
    Slow {
        slow_path: SlowPath,
        index: usize,
        back: usize,
    },
    /// A trace's page guard missed. Retries it at position `back` if the fast TLB entry can be
    /// filled, and leaves the trace otherwise.
    PageGuardMiss {
        index: usize,
        back: usize,
    },
    /// Looks up the target block of the exit with this index. For a jump to another page, RAX holds
    /// the target address.
    Link(usize),
    /// Like `Link`, but RCX holds the address of the last byte of the target page.
    LinkPage(usize),
}

/// The reason for leaving JIT code, usually with the index of an op.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockExit {
    /// The op falls back to its interpreter handler.
    Handler(usize),
    /// The budget does not cover the instructions that start at the op.
    OutOfBudget(usize),
    /// The block has become hot enough for a trace.
    Hot,
    /// A guard of a trace failed.
    GuardFailed(usize),
    /// Accesses that share a TLB lookup straddle a page boundary.
    CrossesPage(usize),
}

/// The work of a slow-path stub, which may fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SlowPath {
    /// Translates an access of this size after a fast TLB miss.
    TlbMiss(MemAccess, u16),
    /// Like `TlbMiss`, but fails if the access is misaligned.
    AlignedTlbMiss(MemAccess, u16),
    /// Like `TlbMiss`, for a lookup shared by several ops.
    SharedTlbMiss(MemAccess, u16),
    /// Calls the stub at this address to enable a [`JitFeature`].
    Enable(usize),
}

/// Information about the block that the current op belongs to.
#[derive(Clone, Copy)]
pub(super) struct BlockOrigin {
    /// The block's address in the code store.
    pub store_addr: u32,
    /// The distance in bytes from the CPU's current code page to the block's page. Nonzero only
    /// within traces.
    pub page: i64,
    /// The coverage counters that the block's branch updates.
    pub edge_counters: crate::coverage::EdgeCounters,
    /// Whether the target of the taken branch is likely to be compiled next.
    pub taken_follows: bool,
}

/// Generates the host code of a block or trace. Rarely executed code goes into a separate cold
/// buffer, which keeps the hot code dense.
pub(super) struct Emitter<'a> {
    pub asm: Asm,
    pub cold: Asm,
    pub stubs: &'a SharedStubs,
    /// The address at which the hot code will be installed.
    pub base: usize,
    pub origin: BlockOrigin,
    /// The offset of the block's counters within the fast TLB, and their increment. `None` for
    /// traces.
    pub counter: Option<(i32, i8)>,
    /// For each op of a trace, its part in a shared TLB lookup.
    pub lookups: &'a [Option<SharedLookup>],
    /// The number of the cached host pointer that RAX currently holds.
    pub in_rax: Option<u8>,
    pub registers: RegisterMap,
    /// The op's part in passing flags within a trace.
    pub host_flags: HostFlagUse,
    /// Whether the op's flags are read only from the host flags, and so need not be stored.
    pub skip_flag_store: bool,
    /// The ops being compiled.
    pub ops: &'a [Op],
    /// Jumps to cold code, each with the position of the jump's end.
    pub jumps: Vec<(usize, ColdPath)>,
    /// Forward jumps within the hot code to fix up, as (end of the jump, target).
    pub patches: Vec<(usize, usize)>,
    /// Jumps to other blocks.
    #[expect(
        clippy::vec_box,
        reason = "JIT code points to the elements, so they must not move"
    )]
    pub exits: Vec<Box<PatchSite>>,
    /// Whether the host flags currently equal the guest flags.
    pub flags_in_host: bool,
    /// One bit per [`JitFeature`] that is known to be enabled at this point of the code.
    pub usable: u8,
}

impl<'a> Emitter<'a> {
    /// Creates an emitter for the given addresses of hot and cold code. Returns `None` if the host
    /// cannot run JIT code.
    pub(super) fn new(
        ops: &'a [Op],
        origin: BlockOrigin,
        (hot, cold): (*mut u8, *mut u8),
    ) -> Option<Self> {
        let mut new = Self {
            asm: Asm::new_with_capacity(hot as usize, 128 + 48 * ops.len(), 0, 0, 0, 0, 0),
            cold: Asm::new_with_capacity(cold as usize, 128 + 48 * ops.len(), 0, 0, 0, 0, 0),
            stubs: super::stubs::stubs()?,
            base: hot as usize,
            origin,
            counter: None,
            lookups: &[],
            in_rax: None,
            registers: RegisterMap::DEFAULT,
            host_flags: HostFlagUse::default(),
            skip_flag_store: false,
            ops,
            jumps: Vec::with_capacity(8 + ops.len()),
            patches: Vec::new(),
            exits: Vec::new(),
            flags_in_host: false,
            usable: 0,
        };
        new.asm.push(super::patch::CALL_PROLOGUE);
        Some(new)
    }

    /// The current position in the hot code.
    pub(super) fn here(&self) -> usize {
        self.asm.offset().0
    }

    /// The host register pinned to the guest register that contains byte offset `offset`, if any.
    fn pinned_register(&self, offset: u8) -> Option<u8> {
        self.registers.host(usize::from(offset / 8))
    }

    /// Like [`Self::pinned_register`], but `None` for a high byte register.
    pub(super) fn pinned_whole(&self, offset: u8) -> Option<u8> {
        self.pinned_register(offset)
            .filter(|_| offset.is_multiple_of(8))
    }

    /// The best host register in which to compute `size` bytes for guest register `to`: its pinned
    /// register if possible, otherwise `scratch`.
    pub(super) fn dest_register(&self, to: u8, size: u64, scratch: u8) -> u8 {
        self.pinned_whole(to)
            .filter(|_| size >= 4)
            .unwrap_or(scratch)
    }

    /// Returns the host operand that holds the guest register (or high byte register) at byte
    /// offset `from`.
    pub(super) fn guest_operand(&mut self, from: u8) -> HostOperand {
        match self.pinned_register(from) {
            None => slot_of(from),
            Some(host) if from.is_multiple_of(8) => HostOperand::Host(host),
            Some(host) => {
                // AH and the like, which are rare.
                self.save(host, 8, slot_of(from & !7));
                slot_of(from)
            }
        }
    }

    /// Reads the guest's register at a byte offset, zero-extended from `size` bytes.
    pub(super) fn get(&mut self, host: u8, from: u8, size: u64) {
        let operand = self.guest_operand(from);
        self.load(host, size, operand);
    }

    /// Like [`Self::get`], but sign-extends to 64 bits.
    pub(super) fn get_signed(&mut self, host: u8, from: u8, size: u64) {
        let operand = self.guest_operand(from);
        self.load_signed(host, 8, size, operand);
    }

    /// Returns a host register whose low `size` bytes hold the guest register: its pinned register,
    /// or `scratch` after a load.
    pub(super) fn source(&mut self, from: u8, size: u64, scratch: u8) -> u8 {
        self.pinned_whole(from).unwrap_or_else(|| {
            self.get(scratch, from, size);
            scratch
        })
    }

    /// Writes `host` to a guest register. For a 4-byte write, the upper half of `host` must be
    /// zero.
    pub(super) fn put(&mut self, to: u8, host: u8, size: u64) {
        match self.pinned_register(to) {
            None => self.save(host, if size == 4 { 8 } else { size }, slot_of(to)),
            Some(own) if !to.is_multiple_of(8) => {
                let feature = self.guest_operand(to);
                self.save(host, 1, feature);
                self.load(own, 8, slot_of(to & !7));
            }
            // The result was computed in the pinned register itself.
            Some(own) if own == host => assert!(
                size >= 4,
                "an 8- or 16-bit result cannot be computed in place"
            ),
            Some(own) => {
                let opcode = 0x8a | u8::from(size > 1);
                self.instruction(size, &[opcode], own, HostOperand::Host(host));
            }
        }
    }

    /// MOV or MOVZX into a host register.
    pub(super) fn load(&mut self, host: u8, size: u64, from: HostOperand) {
        let opcode: &[u8] = match size {
            1 => &[0x0f, 0xb6],
            2 => &[0x0f, 0xb7],
            _ => &[0x8b],
        };
        self.instruction(size.max(4), opcode, host, from);
    }

    /// MOV, MOVSX or MOVSXD into the low `to` bytes (4 or 8) of a host register.
    pub(super) fn load_signed(&mut self, host: u8, to: u64, size: u64, from: HostOperand) {
        let opcode: &[u8] = match size {
            1 => &[0x0f, 0xbe],
            2 => &[0x0f, 0xbf],
            4 => &[0x63],
            _ => &[0x8b],
        };
        self.instruction(to, opcode, host, from);
    }

    /// MOV from a host register.
    pub(super) fn save(&mut self, host: u8, size: u64, to: HostOperand) {
        let opcode = if size == 1 { 0x88 } else { 0x89 };
        self.instruction(size, &[opcode], host, to);
    }

    /// An instruction on a register and an operand of `size` bytes.
    pub(super) fn instruction(&mut self, size: u64, opcode: &[u8], host: u8, operand: HostOperand) {
        encode::instruction(&mut self.asm, size, opcode, host, operand);
    }

    /// Loads a constant into a host register. Preserves the flags.
    pub(super) fn constant(&mut self, host: u8, value: u64) {
        if let Ok(value) = u32::try_from(value) {
            if host >= 8 {
                self.asm.push(0x41);
            }
            self.asm.push(0xb8 | host & 7);
            self.asm.push_i32(value as i32);
        } else if let Ok(value) = i32::try_from(value as i64) {
            asm!(self, mov Rq(host), DWORD value);
        } else {
            asm!(self, mov Rq(host), QWORD value as i64);
        }
    }

    /// Loads RAX with the effective address of the op's memory operand, plus the segment base if
    /// `with_segment`. Clobbers RCX.
    pub(super) fn address(&mut self, op: &Op, with_segment: bool) {
        self.effective(op, RAX, 8);
        if with_segment && op.seg >= SEGMENT_FS {
            let base = field::register(op.seg);
            asm!(self, add rax, QWORD [BYTE rdi + base]);
        }
    }

    /// Loads host register `to` with the low `size` bytes (4 or 8) of an effective address.
    /// Clobbers RAX and RCX.
    pub(super) fn effective(&mut self, op: &Op, to: u8, size: u64) {
        let size = if op.asize & 3 == 1 { 4 } else { size };
        let disp = op.disp;
        let base = op.base != ZERO;
        if op.base == RIP {
            // JIT code does not keep the RIP slot up to date.
            self.rip(to, disp.into());
            if size == 4 {
                self.load(to, 4, HostOperand::Host(to));
            }
        } else if op.index != ZERO {
            let base = base.then(|| self.source(op.base, 8, RAX));
            let index = self.source(op.index, 8, RCX);
            encode::lea(&mut self.asm, size, to, base, (index, op.scale), disp);
        } else if base {
            let base = self.source(op.base, 8, RAX);
            match disp {
                0 if (base, size) == (to, 8) => {}
                0 => self.load(to, size, HostOperand::Host(base)),
                _ => self.instruction(size, &[0x8d], to, HostOperand::At(base, disp)),
            }
        } else {
            let address = disp as i64 as u64;
            self.constant(
                to,
                if size == 4 {
                    address & u64::from(u32::MAX)
                } else {
                    address
                },
            );
        }
    }

    /// Loads host register `to` with the linear address `distance` bytes from the start of the
    /// block.
    pub(super) fn rip(&mut self, to: u8, distance: i64) {
        let position = u64::from(self.origin.store_addr) % PAGE_SIZE;
        let from_end = self.origin.page + distance + position as i64 - (PAGE_SIZE as i64 - 1);
        self.constant(to, from_end as u64);
        self.instruction(
            8,
            &[0x03],
            to,
            HostOperand::At(field::CPU, field::PAGE_END.into()),
        );
    }

    /// Emits a check that falls back to the interpreter for op `index` if `feature` is unavailable.
    /// Availability cannot change within a block, and execution only gets past this op if the
    /// feature is available, so later ops omit the check.
    pub(super) fn require(&mut self, index: usize, feature: JitFeature) {
        self.require_or_retry(index, feature);
        self.usable |= feature as u8;
    }

    /// Like [`Self::require`], for a feature without which the interpreter may still succeed.
    /// Execution can then re-enter the code after this op, so later ops of a block must check
    /// again. Clobbers RDX.
    pub(super) fn require_or_retry(&mut self, index: usize, feature: JitFeature) {
        if self.usable & feature as u8 != 0 {
            return;
        }
        if self.counter.is_none() {
            self.usable |= feature as u8;
        }
        asm!(self, test BYTE [BYTE rdi + field::USABLE], feature as i8);
        let back = self.jump_unresolved(JE);
        let slow = |stub| ColdPath::Slow {
            slow_path: SlowPath::Enable(stub),
            index,
            back,
        };
        let cold_path = match feature {
            JitFeature::Floats => slow(self.stubs.floats),
            JitFeature::Xmm => slow(self.stubs.vectors[0]),
            JitFeature::Ymm => slow(self.stubs.vectors[1]),
            _ => ColdPath::Exit(BlockExit::Handler(index)),
        };
        self.jumps.push((back, cold_path));
    }

    /// Emits a jump to cold code.
    pub(super) fn jump(&mut self, opcode: &[u8], cold_path: ColdPath) {
        let jump_end = self.jump_unresolved(opcode);
        self.jumps.push((jump_end, cold_path));
    }

    /// Emits a jump whose target is filled in later. Returns the position of its end.
    pub(super) fn jump_unresolved(&mut self, opcode: &[u8]) -> usize {
        self.asm.extend(opcode);
        self.asm.push_i32(0);
        self.here()
    }

    /// Reads memory at RAX, zero-extended.
    pub(super) fn read(&mut self, host: u8, size: u64) {
        self.load(host, size, AT_RAX);
    }

    /// Writes memory at RAX.
    pub(super) fn write(&mut self, host: u8, size: u64) {
        self.save(host, size, AT_RAX);
    }
}

/// The location of a guest register, or part of one, in the `Cpu` struct.
fn slot_of(offset: u8) -> HostOperand {
    HostOperand::At(field::CPU, field::register(offset).into())
}
