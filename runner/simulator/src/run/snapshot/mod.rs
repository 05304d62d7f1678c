//! Snapshots of a run, in memory and serialized.
//!
//! A snapshot is only a cache: a run is deterministic, so any snapshot can be rebuilt by replaying
//! its inputs. This table lists every form of saved state in chaosrun:
//!
//! | type | contents | stored in | used for |
//! |---|---|---|---|
//! | [`VmSnapshot`] | one machine: vCPUs, RAM, devices, disks | memory | the forms below |
//! | [`BootSnapshot`] | a machine before it learns its identity | memory, cache | skipping boots |
//! | [`WorldSnapshot`] | all machines and networks | memory | the forms below |
//! | `RunSnapshot` | a world and a clone of the controller | memory | time travel, restore stress |
//! | [`BranchSnapshot`] | a `RunSnapshot` and its state hash | memory | searches |
//! | [`ReadySnapshot`] | a ready world and its start-up events | memory | variants of a plan |
//! | [`StoredRun`] | a world and its `EventLog` | memory, [cache](ReadyCache) | other processes |
//! | `SnapshotFile` | a `StoredRun` and a `Recording` | file | `snapshot take`, `run --snapshot` |
//! | `MachineSnapshot` | a `VmSnapshot` and its console output | file | `boot --save` |
//! | `Recording` | a run's inputs and results, without state | file | `reproduce`, `debug` |
//!
//! A run is a world plus its controller. `RunSnapshot` clones the controller, which is fast but ties
//! the snapshot to one plan and one process. `ReadySnapshot` and `StoredRun` hold the controller's
//! input events instead, and restoring replays them into a new controller.
//!
//! docs/design/simulation.md describes the file formats.
//!
//! [`VmSnapshot`]: chaosrun_vmm::machine::VmSnapshot
//! [`BootSnapshot`]: chaosrun_vmm::machine::BootSnapshot
//! [`WorldSnapshot`]: chaosrun_vmm::world::WorldSnapshot

mod branch;
mod event_log;
mod in_memory;
mod ready_cache;
mod start_key;
mod stored;
mod trail;

pub use branch::{BranchSnapshot, ReadySnapshot};
pub use ready_cache::{CachedStart, ReadyCache};
pub use stored::{SnapshotRequest, StoredRun};
pub(crate) use trail::RunTrail;

pub(crate) use event_log::{EventBatch, EventLog, MAX_BATCH_BYTES};
pub(crate) use in_memory::RunSnapshot;
pub(crate) use ready_cache::CachedCluster;
pub(super) use start_key::CachedStage;
pub(crate) use stored::{resume_run, run_to_snapshot};
