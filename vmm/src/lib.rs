//! Deterministic x86-64 machines and the world they live in.
//!
//! Only virtual time and the decision tape reach a guest: nothing in this crate reads a host clock,
//! host randomness or the host CPU's identity.
//!
//! Imports go down only; what stands in a row knows nothing of its own row or of those above:
//!
//! | row | what is there |
//! |---|---|
//! | [`world`] | machines, the fabric between them, their clocks and lives, in lockstep |
//! | [`machine`] | one machine: boot, ACPI, bus, interrupts, scheduler, state hash |
//! | [`engine`], [`devices`] | what executes instructions; what they reach outside of RAM |
//! | [`ram`], [`disk`], [`dlog`] | what machines stand on |
//! | [`time`], [`tape`], [`model`], [`envelope`], [`affinity`], [`panic_context`], `shelf`, `tree`, `invariant` | what everything stands on |
//!
//! Below all of them lie the crates `chaosrun-x86`, the processor, and `chaosrun-protocol`, the words that
//! guests speak. Tests keep to the same order: one that needs a machine is a test of the machine.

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
pub mod world;

pub use chaosrun_x86::{ActivityState, CpuModel, CpuState, WatchSet, Watchpoint};

/// A hash of the VMM's source code. Cached boots and snapshots are tagged with it, because another
/// build may behave differently.
pub const SOURCES: &str = env!("CHAOSRUN_VMM_SOURCES");
