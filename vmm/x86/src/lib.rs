//! A deterministic software x86-64 CPU: decoder, interpreter, JIT and MMU.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! A [`Cpu`] has no clock, host identity or randomness of its own, so its behavior depends only on
//! its inputs. [`Cpu::run`] executes an exact number of instructions, or returns earlier with a
//! [`CpuExit`]. It needs:
//!
//! - a [`CpuMemory`], the machine's RAM. Several CPUs may share one, and then run one at a time.
//! - a [`CodeCache`] for decoded and JIT-compiled code. Machines can share JIT code through a
//!   [`CodeStore`].
//! - a [`Bus`], which the caller implements, for everything else: MMIO, ports, the local APIC and
//!   the TSC.
//!
//! [`CpuModel`] selects x86-64-v2 or x86-64-v3. [`Cpu::state`] returns the registers, and
//! [`Cpu::save`] and [`Cpu::restore`] take and restore a [`CpuSnapshot`].
//!
//! # Example
//!
//! Run a real-mode program that writes a byte to the serial port:
//!
//! ```
//! use chaosrun_x86::{Bus, BusAccess, CodeCache, Cpu, CpuExit, CpuModel, CpuMemory};
//!
//! #[derive(Default)]
//! struct Serial(Vec<u8>);
//!
//! impl Bus for Serial {
//!     fn write_port(&mut self, _: &mut BusAccess, port: u16, _size: u8, value: u32) {
//!         if port == 0x3f8 {
//!             self.0.push(value as u8);
//!         }
//!     }
//!     // The other methods return constants.
//! #   fn read_port(&mut self, _: &mut BusAccess, _: u16, _: u8) -> u32 { 0 }
//! #   fn read_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8) -> u64 { 0 }
//! #   fn write_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8, _: u64) {}
//! #   fn read_msr(&mut self, _: &mut BusAccess, _: u32) -> Option<u64> { None }
//! #   fn write_msr(&mut self, _: &mut BusAccess, _: u32, _: u64) -> bool { false }
//! #   fn read_tsc(&mut self, _: &mut BusAccess) -> u64 { 0 }
//! #   fn tsc_adjusted(&mut self, _: &mut BusAccess, _: u64) {}
//! #   fn read_cr8(&mut self, _: &mut BusAccess) -> u64 { 0 }
//! #   fn write_cr8(&mut self, _: &mut BusAccess, _: u64) {}
//! #   fn random(&mut self, _: &mut BusAccess) -> u64 { 0 }
//! }
//!
//! #[repr(align(4096))]
//! struct Ram([u8; 4096]);
//!
//! let mut ram = Box::new(Ram([0; 4096]));
//! // SAFETY: `ram` outlives `memory` and is accessed only through it.
//! let mut memory = unsafe { CpuMemory::new(ram.0.as_mut_ptr(), 4096, 0) };
//! // mov dx, 0x3f8; mov al, 'A'; out dx, al; hlt
//! assert!(memory.write(0, &[0xba, 0xf8, 0x03, 0xb0, b'A', 0xee, 0xf4]));
//!
//! // Start at address 0 instead of the reset vector.
//! let mut cpu = Cpu::new(0, CpuModel::default());
//! let mut state = cpu.state();
//! state.segments[1].base = 0;
//! state.rip = 0;
//! cpu.set_state(&state);
//!
//! let (mut code, mut serial) = (CodeCache::new(), Serial::default());
//! assert_eq!(cpu.run(&mut memory, &mut code, &mut serial, 2), CpuExit::Budget);
//! assert_eq!(cpu.run(&mut memory, &mut code, &mut serial, 100), CpuExit::Halt);
//! assert_eq!(cpu.retired(), 4);
//! assert_eq!(serial.0, b"A");
//! ```
//!
//! # Module layers
//!
//! A module may import only from its own layer and earlier ones. `tests/layering.rs` checks this
//! list.
//!
//! 1. `word`, `flags`, `state`, `model`, `cpuid`, `exit`: basic types and CPU
//!    identification. `fpu`, `simd` and `native` implement x87, MMX/SSE and x86-64-v3 arithmetic on
//!    plain values. `executable`: memory for generated code.
//! 2. `memory`: guest RAM, with tracking of dirty pages and decoded code. `tlb`: the software TLB.
//!    `coverage`: edge counters. `bus`: the interface to the rest of the machine.
//! 3. `cpu`, `mode`, `reset`, `snapshot`: the registers and the state derived from them.
//! 4. `mmu`: address translation. `interrupt`, `msr`, `debug`, `watch`: event delivery, MSRs and
//!    breakpoints.
//! 5. `op`, `block`: decoded instructions (*ops*) and basic blocks.
//! 6. `exec`: the interpreter's handlers.
//! 7. `lower`: selection of the handler and operands for each instruction.
//! 8. `code`: the block builder and the block cache.
//! 9. `jit`: the JIT and the [`CodeCache`].
//! 10. `run`: the run loop.
//! 11. `host_check`: a comparison of this host's results with those of other hosts.
//!
//! There are two exceptions, because all layers add methods to the one `Cpu` struct. It has fields
//! for later layers: the current block, the code cache and the JIT's state. And a block's last
//! handler looks up, and may compile, the next block itself (`Cpu::code`, `Cpu::compile`), because
//! returning to the run loop after each block would be slower.

mod block;
mod bus;
mod code;
mod coverage;
mod cpu;
mod cpuid;
mod debug;
mod exec;
mod executable;
mod exit;
mod flags;
mod fpu;
mod host_check;
mod interrupt;
mod jit;
mod lower;
mod memory;
mod mmu;
mod mode;
mod model;
mod msr;
mod native;
mod op;
mod reset;
mod run;
mod simd;
mod snapshot;
mod state;
mod tlb;
mod watch;
mod word;

pub use bus::{Bus, BusAccess, UserContext};
pub use coverage::ProgramPages;
pub use coverage::{CoverageScope, EdgeHit};
pub use cpu::Cpu;
pub use cpuid::PHYSICAL_BITS;
pub use executable::CodeProtection;
pub use exit::{CpuExit, Unimplemented};
pub use fpu::forms as x87_forms;
pub use host_check::{HostAgreement, InstructionGroup};
pub use jit::{CodeCache, CodeStore, JitStats};
pub use lower::is_implemented;
pub use memory::{CpuMemory, ExecutedBlock, LineBytes, PAGE_SIZE, PageBytes, PageContent};
pub use model::{CpuModel, OpenPorts};
pub use msr::MsrAccess;
pub use simd::forms as simd_forms;
pub use snapshot::CpuSnapshot;
pub use state::{ActivityState, CpuState, F80, Msrs, SegmentRegister, TableRegister, X87};
pub use watch::{WatchSet, Watchpoint};
