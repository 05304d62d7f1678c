//! Estimates of the host memory that runs need, made before they start.
//!
//! Guest RAM is mapped lazily and shared between nodes that boot the same image, so its size says
//! little about what a run will touch. A run is therefore refused only if its minimum does not fit,
//! while the number of concurrent runs follows from typical usage.

use miette::Diagnostic;
use thiserror::Error;

use super::limits::{self, LimitSource, MEMORY_VARIABLE, MemoryLimit};
use super::{approximately, notify};
use crate::plan::Plan;

/// The memory that a run needs in addition to its nodes.
const RUN_BYTES: u64 = 32 << 20;
/// The minimum that a machine needs in addition to its RAM.
const MACHINE_BYTES: u64 = 1 << 20;
/// The memory that a small Linux node typically adds to a run.
const TYPICAL_NODE_BYTES: u64 = 48 << 20;

/// An error from the memory check that precedes a run.
#[derive(Debug, Error, Diagnostic)]
pub enum MemoryRefused {
    /// The work needs more memory than is free. Sizes are in bytes.
    #[error(
        "{subject} needs at least {} of {} for {} of guest RAM, but only {} of {} are left under {limit}",
        approximately(*needed),
        if limit.counts_mappings() { "address space" } else { "memory" },
        approximately(*guest_ram),
        approximately(*free),
        approximately(*total)
    )]
    #[diagnostic(
        code(chaosrun::run::not_enough_memory),
        help("use fewer nodes or give them less `memory`, or raise the limit; see docs/LIMITS.md")
    )]
    TooLarge {
        /// What needs the memory.
        subject: String,
        /// The estimated need.
        needed: u64,
        /// The guests' RAM.
        guest_ram: u64,
        /// The origin of the limit.
        limit: LimitSource,
        /// The memory that is free under the limit.
        free: u64,
        /// The limit.
        total: u64,
    },
    /// The environment variable that sets the limit is invalid.
    #[error("{MEMORY_VARIABLE} is {0:?}, which is not a size")]
    #[diagnostic(
        code(chaosrun::run::memory_variable),
        help("give a number with a unit, such as `8GiB`")
    )]
    Variable(String),
}

/// Checks that machines with these RAM sizes can fit into the host's memory. `subject` names them
/// in the error, and `runs_linux` receives an index into `ram`.
///
/// # Errors
/// Fails if they need more than a limit leaves free, or if [`MEMORY_VARIABLE`] is invalid.
pub fn check_memory(
    subject: &str,
    ram: &[u64],
    runs_linux: impl Fn(usize) -> bool,
) -> Result<(), MemoryRefused> {
    limits::configured().map_err(MemoryRefused::Variable)?;
    // Recognizing a Linux kernel means scanning its image, so call `runs_linux` as rarely as
    // possible.
    let larger = |largest, (index, &bytes)| match bytes > largest && runs_linux(index) {
        true => bytes,
        false => largest,
    };
    let largest_linux = ram.iter().enumerate().fold(0, larger);
    for limit in limits::limits() {
        let needed = minimum(ram, largest_linux, limit.source);
        if needed > limit.free {
            return Err(MemoryRefused::TooLarge {
                subject: subject.to_owned(),
                needed,
                guest_ram: sum(ram, |bytes| bytes),
                limit: limit.source,
                free: limit.free,
                total: limit.total,
            });
        }
    }
    Ok(())
}

/// The minimum that one run needs under a limit of this kind, in bytes.
fn minimum(ram: &[u64], largest_linux: u64, source: LimitSource) -> u64 {
    // Each machine keeps a 16-byte hash of every page.
    let machines = sum(ram, |bytes| MACHINE_BYTES + bytes / 256);
    let guests = match source.counts_mappings() {
        true => sum(ram, |bytes| bytes),
        // Linux fills 64 bytes for every page while it boots, and the boot's snapshot is a second copy.
        false => largest_linux / 32,
    };
    guests.saturating_add(machines).saturating_add(RUN_BYTES)
}

fn sum(ram: &[u64], need: impl Fn(u64) -> u64) -> u64 {
    ram.iter().copied().map(need).fold(0, u64::saturating_add)
}

/// How many runs of a plan to execute at once: `wanted`, or fewer if memory is tight. At least one.
pub fn concurrent_runs(plan: &Plan, wanted: usize) -> usize {
    if wanted <= 1 {
        return 1;
    }
    let ram: Vec<u64> = plan.nodes.iter().map(|node| node.memory_bytes).collect();
    let limits = limits::limits().into_iter();
    match limits
        .map(|limit| (runs_within(&ram, limit), limit))
        .min_by_key(|(runs, _)| *runs)
    {
        Some((runs, limit)) if runs < wanted => {
            notify(&format!(
                "chaosrun: running {runs} at a time instead of {wanted}: {} are left under {}",
                approximately(limit.free),
                limit.source
            ));
            runs
        }
        _ => wanted,
    }
}

/// How many typical runs fit under a limit. At least one.
fn runs_within(ram: &[u64], limit: MemoryLimit) -> usize {
    let largest = ram.iter().copied().max().unwrap_or(0);
    let (shared, nodes) = match limit.source.counts_mappings() {
        // The boot snapshot is mapped once more, and the JIT reserves an eighth of the address
        // space.
        true => (
            largest.saturating_add((limit.total / 8).min(2 << 30)),
            sum(ram, |bytes| bytes.saturating_add(TYPICAL_NODE_BYTES)),
        ),
        false => (
            largest / 32,
            sum(ram, |bytes| TYPICAL_NODE_BYTES.min(bytes) + bytes / 64),
        ),
    };
    let runs = limit.free.saturating_sub(shared) / nodes.saturating_add(RUN_BYTES);
    usize::try_from(runs.max(1)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn limit(source: LimitSource, total: u64) -> MemoryLimit {
        let free = total;
        MemoryLimit {
            source,
            total,
            free,
        }
    }

    #[test]
    fn untouched_ram_counts_only_against_limits_on_mappings() {
        let ram = [4 * GIB; 5];
        assert!(minimum(&ram, 4 * GIB, LimitSource::Host) < GIB / 2);
        assert!(minimum(&ram, 4 * GIB, LimitSource::AddressSpace) > 20 * GIB);
    }

    #[test]
    fn a_huge_linux_node_needs_memory_just_to_boot() {
        let ram = [1024 * GIB];
        assert!(minimum(&ram, ram[0], LimitSource::Cgroup) > 32 * GIB);
        assert!(minimum(&ram, 0, LimitSource::Cgroup) < 5 * GIB);
    }

    #[test]
    fn fewer_runs_fit_under_a_tighter_limit_but_never_none() {
        let ram = [GIB / 4; 3];
        assert!(runs_within(&ram, limit(LimitSource::Host, 16 * GIB)) >= 64);
        assert_eq!(
            runs_within(&ram, limit(LimitSource::AddressSpace, 4 * GIB)),
            3
        );
        assert_eq!(runs_within(&ram, limit(LimitSource::Cgroup, 1)), 1);
    }
}
