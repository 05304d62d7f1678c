//! One machine: boot, ACPI, bus, interrupt controllers, clock and scheduler around RAM and an engine.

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
mod run_loop;
pub mod sched;
mod serialized;
mod snapshot;
mod state_hash;
mod stop;
#[cfg(test)]
mod tests;

pub use acpi::VirtioSlot;
pub use boot_snapshot::{BootSnapshot, BootSnapshotError, ReplayedBoot, ReplayedBootState};
pub use config::{MachineConfig, MachineError};
pub use hash::{HashComponent, StateHash};
pub use image::ImageId;
pub use inspect::{BreakpointCondition, BreakpointHit, BreakpointSet};
pub use io::{MachineEvent, MachineInput, MachineOutput, MachineOutputKind};
pub use lockup::{LOCKUP_CHECK_INTERVAL_NS, LockupWatchdog};
pub use platform::{PlatformState, ShutdownRequest, VcpuSignals};
pub use run_loop::Machine;
pub use sched::Interleaving;
pub use serialized::{RestoreConstraints, SerializedMachine, SerializedReplayedBoot};
pub use snapshot::VmSnapshot;
pub use stop::{MachineStop, VcpuPosition};
