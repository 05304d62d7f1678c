//! Host memory management: estimating what runs need, reading the process's limits, and stopping
//! runs before memory is exhausted.
//!
//! Nothing in this module affects a guest. It only decides whether a run starts, how many run at
//! once, and whether one is stopped early.

pub mod estimate;
mod limits;
pub mod monitor;

pub(crate) use estimate::concurrent_runs;
pub(crate) use monitor::{OUT_OF_MEMORY, is_shortage, notify, shortage};

/// The resident memory of this process in bytes, or zero if the host does not report it.
#[must_use]
pub fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|word| word.parse().ok());
    pages.unwrap_or(0u64).saturating_mul(4096)
}

/// The budget for caches of snapshots, in bytes: half of the memory that is left under the tightest limit,
/// or 4 GiB if the host reports none.
#[must_use]
pub fn snapshot_budget() -> u64 {
    let free = limits::limits().iter().map(|limit| limit.free).min();
    free.unwrap_or(8 << 30) / 2
}

/// Formats a number of bytes in whole MiB or GiB, for a message.
fn approximately(bytes: u64) -> String {
    match bytes >> 20 {
        mib @ ..10_240 => format!("{mib} MiB"),
        mib => format!("{} GiB", mib >> 10),
    }
}
