//! The pieces that the code of an operation is put together from.
//!
//! Between two operations nothing is in the host's registers but RDI, the CPU, and what
//! has a [home](super::pinned) there. The host's flags may be the guest's: what goes by them has no entry for
//! handlers, and is left to its own by those who come from one.

use dynasmrt::x64::X64Relocation;
use dynasmrt::{DynasmApi, VecAssembler};

use super::access::MemAccess;
use super::encode::{self, HostOperand};
use super::pinned::pinned_register;
use super::state::JitFeature;
use super::stubs::SharedStubs;
use super::trace::SharedLookup;
use super::{PatchSite, field};
use crate::cpu::{seg, slot};
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// An assembler.
pub(super) type Asm = VecAssembler<X64Relocation>;

/// Appends instructions.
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

/// The host's registers that operations are made of, by their encoding.
pub(super) const RAX: u8 = 0;
pub(super) const RCX: u8 = 1;
pub(super) const RDX: u8 = 2;
pub(super) const R10: u8 = 10;
pub(super) const R11: u8 = 11;

/// Jumps and CALL with an operand of 32 bits.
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

/// Where a jump leads that is not taken usually, or not for long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColdPath {
    Exit(BlockExit),
    /// To a stub and `back` to a position, or to the handler of operation `index` if the stub fails.
    Slow {
        slow_path: SlowPath,
        index: usize,
        back: usize,
    },
    /// `back` to the guard with an index if its page gets a shortcut, and else astray.
    PageGuardMiss {
        index: usize,
        back: usize,
    },
    /// To what finds the block that the exit with this index leads to. If it is to another page, RAX is its
    /// target.
    Link(usize),
    /// The same with RCX the last byte of the target's page.
    LinkPage(usize),
}

/// Why compiled code is left, mostly with the index of an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockExit {
    /// Its handler takes over.
    Handler(usize),
    /// The budget does not cover what begins there.
    OutOfBudget(usize),
    /// The block is worth a trace.
    Hot,
    /// A joint of a trace leads elsewhere than it used to.
    GuardFailed(usize),
    /// What was to share its lookup is in two pages.
    CrossesPage(usize),
}

/// What a stub does that may fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SlowPath {
    /// It finds so many bytes that have no shortcut.
    TlbMiss(MemAccess, u16),
    /// The same, and fails unless they are aligned.
    AlignedTlbMiss(MemAccess, u16),
    /// The same for several operations.
    SharedTlbMiss(MemAccess, u16),
    /// The one at this address makes a [`JitFeature`] usable.
    Enable(usize),
}

/// The block that an operation is of.
#[derive(Clone, Copy)]
pub(super) struct BlockOrigin {
    /// Its place in the store.
    pub store_addr: u32,
    /// The distance to its page from the one that the CPU knows to be executed, in bytes.
    pub page: i64,
    /// Whether it is noted which ways its branch goes.
    pub counts_edges: bool,
    /// Whether the block that its branch leads to if it is taken is likely to be compiled next.
    pub taken_follows: bool,
}

/// Code for a block or a trace, as it is being made: what is usually executed, and the rest, which lies
/// elsewhere so that the usual lies close together.
pub(super) struct Emitter<'a> {
    pub asm: Asm,
    pub cold: Asm,
    pub stubs: &'a SharedStubs,
    /// Where the code of `asm` will be.
    pub base: usize,
    pub origin: BlockOrigin,
    /// Where among the shortcuts the block counts its executions, and by how much; a trace does not.
    pub counter: Option<(i32, i8)>,
    /// For each operation of a trace, how it shares its lookup.
    pub lookups: &'a [Option<SharedLookup>],
    /// The number of the kept pointer that RAX has.
    pub in_rax: Option<u8>,
    /// Whether the operation's flags are only for a branch that takes them from the host.
    pub skip_flag_store: bool,
    /// The operations.
    pub ops: &'a [Op],
    /// Jumps to the cold code, by the positions behind them.
    pub jumps: Vec<(usize, ColdPath)>,
    /// Jumps within the code that have no target yet, and their targets.
    pub patches: Vec<(usize, usize)>,
    /// Jumps to other blocks.
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    pub exits: Vec<Box<PatchSite>>,
    /// Whether the host's flags are the guest's.
    pub flags_in_host: bool,
    /// The parts of the processor that can be used if code gets here, a bit for each.
    pub usable: u8,
}

impl<'a> Emitter<'a> {
    /// One for these places of hot and cold code, at the entry. `None` if this host does not allow code.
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

    /// The current position.
    pub(super) fn here(&self) -> usize {
        self.asm.offset().0
    }

    /// Where the guest's register at a byte offset is, or the part of it that begins there.
    pub(super) fn guest_operand(&mut self, from: u8) -> HostOperand {
        match pinned_register(from) {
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
        let place = self.guest_operand(from);
        self.load(host, size, place);
    }

    /// The same, sign-extended to 64 bits.
    pub(super) fn get_signed(&mut self, host: u8, from: u8, size: u64) {
        let place = self.guest_operand(from);
        self.load_signed(host, 8, size, place);
    }

    /// A register of the host whose lowest `size` bytes are those of the guest's: its home, or `spare`.
    pub(super) fn source(&mut self, from: u8, size: u64, scratch: u8) -> u8 {
        pinned_whole(from).unwrap_or_else(|| {
            self.get(scratch, from, size);
            scratch
        })
    }

    /// Writes the guest's register. With 4 bytes the host's upper half is zero.
    pub(super) fn put(&mut self, to: u8, host: u8, size: u64) {
        match pinned_register(to) {
            None => self.save(host, if size == 4 { 8 } else { size }, slot_of(to)),
            Some(own) if !to.is_multiple_of(8) => {
                let feature = self.guest_operand(to);
                self.save(host, 1, feature);
                self.load(own, 8, slot_of(to & !7));
            }
            // It was made there.
            Some(own) if own == host => assert!(size >= 4, "a part leaves the rest alone"),
            Some(own) => {
                let opcode = 0x8a | u8::from(size > 1);
                self.instruction(size, &[opcode], own, HostOperand::Host(host));
            }
        }
    }

    /// MOV or MOVZX to a register of the host.
    pub(super) fn load(&mut self, host: u8, size: u64, from: HostOperand) {
        let opcode: &[u8] = match size {
            1 => &[0x0f, 0xb6],
            2 => &[0x0f, 0xb7],
            _ => &[0x8b],
        };
        self.instruction(size.max(4), opcode, host, from);
    }

    /// MOV, MOVSX or MOVSXD to the lowest `to` bytes of a register of the host, 4 or 8.
    pub(super) fn load_signed(&mut self, host: u8, to: u64, size: u64, from: HostOperand) {
        let opcode: &[u8] = match size {
            1 => &[0x0f, 0xbe],
            2 => &[0x0f, 0xbf],
            4 => &[0x63],
            _ => &[0x8b],
        };
        self.instruction(to, opcode, host, from);
    }

    /// MOV from a register of the host.
    pub(super) fn save(&mut self, host: u8, size: u64, to: HostOperand) {
        let opcode = if size == 1 { 0x88 } else { 0x89 };
        self.instruction(size, &[opcode], host, to);
    }

    /// An instruction on a register and an operand of `size` bytes.
    pub(super) fn instruction(&mut self, size: u64, opcode: &[u8], host: u8, operand: HostOperand) {
        encode::instruction(&mut self.asm, size, opcode, host, operand);
    }

    /// Puts a constant into a register of the host. Flags stay.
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

    /// RAX becomes the effective address of the operation's memory operand, with the segment's base if
    /// that is asked for. Changes RCX.
    pub(super) fn address(&mut self, op: &Op, with_segment: bool) {
        self.effective(op, RAX, 8);
        if with_segment && op.seg >= SEGMENT_FS {
            let base = field::register(op.seg);
            asm!(self, add rax, QWORD [BYTE rdi + base]);
        }
    }

    /// A register of the host becomes the lowest `size` bytes, 4 or 8, of an effective address. Changes RAX
    /// and RCX.
    pub(super) fn effective(&mut self, op: &Op, to: u8, size: u64) {
        let size = if op.asize & 3 == 1 { 4 } else { size };
        let disp = op.disp;
        let base = op.base != ZERO;
        if op.base == RIP {
            // The slot is not kept up by compiled code.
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

    /// A register of the host becomes the linear address so many bytes from the start of the block.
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

    /// Has the handler of operation `index` take over if a part of the processor can't be used. Nothing
    /// within a block changes that, and whoever gets behind the first operation that asks has got an
    /// answer: so the others need not ask.
    pub(super) fn require(&mut self, index: usize, feature: JitFeature) {
        self.require_or_retry(index, feature);
        self.usable |= feature as u8;
    }

    /// The same for a part without which the handler may succeed, so that the next operation has to ask
    /// again if handlers lead back to it. Changes RDX.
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

    /// Jumps to cold code.
    pub(super) fn jump(&mut self, opcode: &[u8], cold_path: ColdPath) {
        let jump_end = self.jump_unresolved(opcode);
        self.jumps.push((jump_end, cold_path));
    }

    /// A jump that has no target yet. Returns the position behind it.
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

/// Where the CPU has a register or a part of it.
fn slot_of(offset: u8) -> HostOperand {
    HostOperand::At(field::CPU, field::register(offset).into())
}

/// The host's register that has all of the guest's register at a byte offset, and not of a part of it.
pub(super) fn pinned_whole(offset: u8) -> Option<u8> {
    pinned_register(offset).filter(|_| offset.is_multiple_of(8))
}

/// The host's register in which `size` bytes for the guest's register are best made before they are put
/// there.
pub(super) fn dest_register(to: u8, size: u64, scratch: u8) -> u8 {
    pinned_whole(to).filter(|_| size >= 4).unwrap_or(scratch)
}
