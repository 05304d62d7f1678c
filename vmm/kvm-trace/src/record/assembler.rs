//! An assembler for the few eBPF instructions that the tracer needs. The encoding is that of RFC 9669.

use std::os::fd::{AsRawFd, OwnedFd};

/// R0 holds results and R1 to R5 arguments. Calls preserve R6 to R9, and R10 is the frame pointer.
#[derive(Clone, Copy)]
pub(super) enum BpfRegister {
    R0,
    R1,
    R2,
    R3,
    R4,
    R6 = 6,
    R7,
    R10 = 10,
}
use BpfRegister::R0;

/// The kernel's helper functions, with their numbers in `linux/bpf.h`.
#[derive(Clone, Copy)]
pub(super) enum BpfHelper {
    KtimeGetNs = 5,
    GetCurrentPidTgid = 14,
    GetNsCurrentPidTgid = 120,
    RingbufReserve = 131,
    RingbufSubmit = 132,
}

/// A forward jump whose target is not yet known.
#[must_use]
pub(super) struct BpfJump(usize);

#[derive(Default)]
pub(super) struct BpfAssembler(Vec<u64>);

impl BpfAssembler {
    fn emit(&mut self, opcode: u8, to: BpfRegister, from: u8, offset: i16, immediate: i32) {
        let registers = to as u64 | u64::from(from) << 4;
        let operands =
            u64::from(offset.cast_unsigned()) | u64::from(immediate.cast_unsigned()) << 16;
        self.0
            .push(u64::from(opcode) | registers << 8 | operands << 16);
    }

    /// A 64-bit load, in which `source` selects how the kernel interprets `value`.
    fn emit_wide(&mut self, to: BpfRegister, source: u8, value: u64) {
        self.emit(0x18, to, source, 0, value as i32);
        self.emit(0, R0, 0, 0, (value >> 32) as i32);
    }

    pub fn set(&mut self, to: BpfRegister, value: u64) {
        self.emit_wide(to, 0, value);
    }

    pub fn set_map(&mut self, to: BpfRegister, map: &OwnedFd) {
        self.emit_wide(to, 1, map.as_raw_fd() as u64);
    }

    /// Loads the address of the only element of an array map.
    pub fn set_map_value(&mut self, to: BpfRegister, map: &OwnedFd) {
        self.emit_wide(to, 2, map.as_raw_fd() as u64);
    }

    pub fn copy(&mut self, to: BpfRegister, from: BpfRegister) {
        self.emit(0xbf, to, from as u8, 0, 0);
    }

    pub fn add(&mut self, to: BpfRegister, from: BpfRegister) {
        self.emit(0x0f, to, from as u8, 0, 0);
    }

    pub fn add_constant(&mut self, to: BpfRegister, value: i32) {
        self.emit(0x07, to, 0, 0, value);
    }

    pub fn mask(&mut self, to: BpfRegister, mask: i32) {
        self.emit(0x57, to, 0, 0, mask);
    }

    /// Loads `size` bytes and zero-extends them.
    pub fn load(&mut self, size: u8, to: BpfRegister, base: BpfRegister, offset: i16) {
        self.emit(0x61 | size_bits(size), to, base as u8, offset, 0);
    }

    pub fn store(&mut self, size: u8, base: BpfRegister, offset: i16, from: BpfRegister) {
        self.emit(0x63 | size_bits(size), base, from as u8, offset, 0);
    }

    pub fn atomic_add(&mut self, base: BpfRegister, offset: i16, from: BpfRegister) {
        self.emit(0xdb, base, from as u8, offset, 0);
    }

    pub fn call(&mut self, helper: BpfHelper) {
        self.emit(0x85, R0, 0, 0, helper as i32);
    }

    pub fn jump_if_equal(&mut self, register: BpfRegister, value: i32) -> BpfJump {
        self.emit(0x15, register, 0, 0, value);
        BpfJump(self.0.len() - 1)
    }

    pub fn jump_unless_equal(&mut self, register: BpfRegister, value: i32) -> BpfJump {
        self.emit(0x55, register, 0, 0, value);
        BpfJump(self.0.len() - 1)
    }

    /// Makes the next instruction the target of the jump.
    pub fn bind(&mut self, BpfJump(at): BpfJump) {
        let distance = self.0.len() - at - 1;
        self.0[at] |= (distance as u64) << 16;
    }

    /// Returns 1, because 0 would hide the event from `perf` sessions on the same host.
    pub fn exit(&mut self) {
        self.set(R0, 1);
        self.emit(0x95, R0, 0, 0, 0);
    }

    pub fn finish(mut self) -> Vec<u64> {
        self.exit();
        self.0
    }
}

fn size_bits(size: u8) -> u8 {
    match size {
        1 => 0x10,
        2 => 0x08,
        4 => 0x00,
        _ => 0x18,
    }
}
