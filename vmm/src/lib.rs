//! A deterministic x86-64 virtual machine monitor, and a simulated cluster of its machines.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! A run is a pure function of its configuration, its [`Tape`](tape::Tape) (the seed plus overrides)
//! and the commands that the caller issues. Guests see only virtual time and values from the tape,
//! never the host's clock, randomness or CPU identity. The optional KVM engine is the exception, and
//! reports what it lets through.
//!
//! # Entry points
//!
//! | to | use |
//! |---|---|
//! | run a cluster | [`World`](world::World), created from a [`WorldConfig`](world::WorldConfig) |
//! | inject faults | [`WorldCommand`](world::WorldCommand) |
//! | snapshot, restore and fork a cluster | [`WorldSnapshot`](world::WorldSnapshot) |
//! | run a single machine | [`Machine`](machine::Machine), created from a [`machine::MachineConfig`] |
//! | control random decisions | [`Tape`](tape::Tape) |
//! | find where two runs diverge | [`StateHash`](machine::StateHash) and [`dlog`] |
//!
//! To run scenarios with checkers and reports, use the `chaosrun` crate instead.
//!
//! # Example
//!
//! Boot a tiny guest, take a snapshot, and run the same millisecond twice. A real caller would load a
//! Linux bzImage or ELF kernel from a file.
//!
//! ```
//! use chaosrun_vmm::machine::MachineEvent;
//! use chaosrun_vmm::tape::Tape;
//! use chaosrun_vmm::time::VirtTime;
//! use chaosrun_vmm::world::{BootCache, NodeConfig, World, WorldConfig, WorldEventKind};
//! # /// Wraps machine code in an ELF executable that is loaded and entered at 1 MiB.
//! # fn elf(code: &[u8]) -> Vec<u8> {
//! #     let (entry, size) = (0x10_0000u64, code.len() as u64);
//! #     let header = [0x01_0102_464c_457f, 0, 0x1_003e_0002, entry, 64, 0, 0x38_0040 << 32, 1];
//! #     let segment = [7 << 32 | 1, 120, entry, entry, size, size, 0x1000];
//! #     let words = header.into_iter().chain(segment);
//! #     words.flat_map(u64::to_le_bytes).chain(code.iter().copied()).collect()
//! # }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // mov edx, 0x3f8; mov al, '!'; out dx, al; jmp .
//! let kernel = elf(&[0xba, 0xf8, 0x03, 0, 0, 0xb0, b'!', 0xee, 0xeb, 0xfe]);
//! let mut world = World::new(WorldConfig {
//!     tape: Tape::new(42),
//!     nodes: vec![NodeConfig::new("n1", kernel.into())],
//!     networks: Vec::new(),
//!     boots: BootCache::disabled(),
//!     jobs: 1,
//! })?;
//! let snapshot = world.snapshot()?;
//!
//! let end = VirtTime(1_000_000);
//! let printed = WorldEventKind::Machine(MachineEvent::Console(b"!".to_vec()));
//! let mut hashes = Vec::new();
//! for _ in 0..2 {
//!     world.restore(&snapshot)?;
//!     while world.now() < end {
//!         world.step(end)?;
//!     }
//!     assert!(world.take_events().iter().any(|event| event.kind == printed));
//!     hashes.push(world.state_hash()?.chain);
//! }
//! assert_eq!(hashes[0], hashes[1]);
//! # Ok(())
//! # }
//! ```
//!
//! # Layers
//!
//! Modules depend only on those in lower rows, or later in their own row.
//!
//! | modules | responsibility |
//! |---|---|
//! | [`world`] | nodes, networks and drifting clocks, advancing in lockstep windows |
//! | [`machine`] | one machine: boot, ACPI, bus, interrupts, vCPU scheduler, state hash |
//! | [`engine`], [`devices`] | instruction execution; emulated devices |
//! | [`disk`], [`ram`], [`dlog`] | disks, guest RAM, the determinism log |
//! | [`tape`], [`model`], [`time`] | random decisions, machine models, virtual time |
//! | [`envelope`], [`panic_context`], [`affinity`] | file headers, crash reports, CPU pinning |
//!
//! The CPU itself is the `chaosrun-x86` crate, and `chaosrun-protocol` defines the guest interface.

pub mod affinity;
pub mod devices;
pub mod disk;
pub mod dlog;
pub mod engine;
pub mod envelope;
mod invariant;
pub mod machine;
pub mod model;
mod page_store;
pub mod panic_context;
mod radix_tree;
pub mod ram;
pub mod tape;
pub mod time;
pub mod trace;
mod validate;
pub mod world;

pub use chaosrun_x86::{ActivityState, CpuModel, CpuState, WatchSet, Watchpoint};
pub use chaosrun_x86::{CodeProtection, HostAgreement, InstructionGroup};

/// A hash of the VMM's source code. Cached boots and snapshots are tagged with it, because another
/// build may behave differently.
pub const SOURCES: &str = env!("CHAOSRUN_VMM_SOURCES");
