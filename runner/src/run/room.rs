//! How much memory there is for moments of runs.

/// The memory that this process takes, in bytes; nothing where the host does not tell.
#[must_use]
pub fn resident() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|word| word.parse().ok());
    pages.unwrap_or(0u64).saturating_mul(4096)
}

/// Half of the memory that the host has to give now, or of what a container may have, in bytes; 4 GiB where
/// the host does not tell.
#[must_use]
pub fn memory_to_take() -> u64 {
    let all = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = all
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    let limits = [
        "/sys/fs/cgroup/memory.max",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes",
    ];
    let limit = |file| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    let limits = limits.into_iter().filter_map(limit);
    limits.fold(kib.map_or(8 << 30, |kib| kib * 1024), u64::min) / 2
}
