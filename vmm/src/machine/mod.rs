//! One virtual machine: RAM, an engine, devices, a clock and a vCPU scheduler.
//!
//! Create a [`Machine`] from a [`MachineConfig`], drive it with [`Machine::run_until`], and
//! exchange [`MachineInput`] and [`MachineOutput`] with it. [`Machine::save`] and
//! [`Machine::restore`] take and restore snapshots.

pub mod acpi;
pub mod boot;
mod boot_snapshot;
mod bus;
pub mod clock;
mod config;
mod control;
mod hash;
mod image;
mod inspect;
mod io;
mod lockup;
mod log;
mod platform;
mod probe;
mod run_loop;
pub mod sched;
mod serialized;
mod snapshot;
mod state_hash;
mod stop;
#[cfg(test)]
mod tests;
mod traps;
mod vm;

pub use acpi::VirtioSlot;
pub use boot_snapshot::{BootSnapshot, BootSnapshotError, ReplayedBoot, ReplayedBootState};
pub use config::{MachineConfig, MachineError};
pub use hash::{HashComponent, StateHash};
pub use image::ImageId;
pub use inspect::{BreakpointCondition, BreakpointHit, BreakpointSet};
pub use io::{MachineEvent, MachineInput, MachineOutput, MachineOutputKind};
pub use lockup::{LOCKUP_CHECK_INTERVAL_NS, LockupWatchdog};
pub use platform::{PlatformState, ShutdownRequest, VcpuSignals};
pub(crate) use probe::AttachedProbe;
pub use probe::{MachineProbe, ProbedSlice, ProbedThread};
pub use sched::Interleaving;
pub use serialized::{RestoreConstraints, SerializedMachine, SerializedReplayedBoot};
pub use snapshot::VmSnapshot;
pub use stop::{MachineStop, VcpuPosition};
pub use vm::Machine;
