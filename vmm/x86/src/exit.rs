//! Exit reasons of [`crate::Cpu::run`].

use serde::{Deserialize, Serialize};

/// The reason why [`crate::Cpu::run`] returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CpuExit {
    /// The instruction budget was used up exactly.
    Budget,
    /// The bus asked the CPU to stop after an instruction that accessed it.
    Stop,
    /// Interrupts became acceptable after [`crate::Cpu::request_interrupt_window`].
    InterruptWindow,
    /// A breakpoint or watchpoint set with [`crate::Cpu::watch`] was hit. `None` is a breakpoint,
    /// and the CPU is before the instruction. `Some(n)` is watchpoint `n`, and the CPU is after the
    /// instruction.
    Watched(Option<u8>),
    /// The CPU is at a preemption point requested with [`crate::Cpu::pause_at_atomics`] or
    /// [`crate::Cpu::pause_at_stores`]. The instruction has not executed yet.
    Paused,
    /// HLT (or MWAIT) retired; the CPU waits for an interrupt.
    Halt,
    /// A triple fault (Intel SDM vol. 3, 6.15): the machine resets.
    TripleFault,
    /// The guest executed something that this CPU does not implement. The run cannot continue.
    Unimplemented(Box<Unimplemented>),
}

/// An instruction, or a use of one, that this CPU does not implement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error(
    "vCPU {vcpu} executed {description} ({bytes:02x?}) at {rip:#x} in {bits}-bit mode, which is \
     not implemented"
)]
pub struct Unimplemented {
    /// The index of the virtual CPU.
    pub vcpu: u32,
    /// The instruction in Intel syntax, with a description of the missing feature if there is one.
    #[serde(rename = "what")]
    pub description: String,
    /// The bytes of the instruction.
    pub bytes: Vec<u8>,
    /// The instruction pointer.
    pub rip: u64,
    /// The CPU mode: 16, 32 or 64 bits.
    pub bits: u8,
}
