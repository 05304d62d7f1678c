//! Discovery of the limits on this process's memory (host, cgroups, `ulimit`), and of how much is
//! free under each.

use std::fmt;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use crate::scenario::scalar;

/// The environment variable that replaces what the host and its control groups report.
pub(super) const MEMORY_VARIABLE: &str = "CHAOSRUN_MEMORY";

/// The origin of a memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitSource {
    /// The host's memory and swap.
    Host,
    /// A control group, such as that of a container.
    Cgroup,
    /// [`MEMORY_VARIABLE`].
    Variable,
    /// `RLIMIT_AS`.
    AddressSpace,
    /// `RLIMIT_DATA`.
    Data,
}

impl LimitSource {
    /// Whether a mapping counts in full, even if it is never touched.
    pub(super) fn counts_mappings(self) -> bool {
        matches!(self, Self::AddressSpace | Self::Data)
    }
}

impl fmt::Display for LimitSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "the host's memory",
            Self::Cgroup => "the control group's limit",
            Self::Variable => MEMORY_VARIABLE,
            Self::AddressSpace => "`ulimit -v`",
            Self::Data => "`ulimit -d`",
        })
    }
}

/// A memory limit and the amount free under it, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemoryLimit {
    pub source: LimitSource,
    pub total: u64,
    pub free: u64,
}

impl MemoryLimit {
    fn with_usage(source: LimitSource, total: u64, used: u64) -> Self {
        let free = total.saturating_sub(used);
        Self {
            source,
            total,
            free,
        }
    }
}

/// All limits that apply now.
pub(super) fn limits() -> Vec<MemoryLimit> {
    let mut limits = resident_limits();
    limits.extend(mapping_limits());
    limits
}

/// The limits on resident memory. The kernel kills a process that exceeds one.
pub(super) fn resident_limits() -> Vec<MemoryLimit> {
    match configured() {
        Ok(Some(total)) => vec![MemoryLimit::with_usage(
            LimitSource::Variable,
            total,
            super::resident_bytes(),
        )],
        _ => reported(&|path| std::fs::read_to_string(path).ok()),
    }
}

/// The limits on mapped memory. Exceeding one makes an allocation fail.
pub(super) fn mapping_limits() -> Vec<MemoryLimit> {
    let limit = |(source, resource, usage)| {
        let total = getrlimit(resource).current?;
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let used = field(&status, usage).unwrap_or(0) << 10;
        Some(MemoryLimit::with_usage(source, total, used))
    };
    let all = [
        (LimitSource::AddressSpace, Resource::As, "VmSize:"),
        (LimitSource::Data, Resource::Data, "VmData:"),
    ];
    all.into_iter().filter_map(limit).collect()
}

/// The size in [`MEMORY_VARIABLE`], if it is set.
///
/// # Errors
/// Returns the variable's value if it is not a size.
pub(super) fn configured() -> Result<Option<u64>, String> {
    let value = std::env::var_os(MEMORY_VARIABLE).filter(|value| !value.is_empty());
    let text = value.map(|value| value.to_string_lossy().into_owned());
    text.map(|text| scalar::size(&text).map_err(|_| text))
        .transpose()
}

/// The file names of one version of the cgroup interface.
struct CgroupFiles {
    mount: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The entries of `memory.stat` that count as usage although the kernel can reclaim them.
    reclaimable: &'static [&'static str],
}

const V1: CgroupFiles = CgroupFiles {
    mount: "/sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    reclaimable: &["total_active_file", "total_inactive_file"],
};

const V2: CgroupFiles = CgroupFiles {
    mount: "/sys/fs/cgroup",
    limit: "memory.max",
    usage: "memory.current",
    reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
};

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The limits of the host, of this process's control group, and of the groups above it.
fn reported(read: ReadFile<'_>) -> Vec<MemoryLimit> {
    let meminfo = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let with_swap = |memory, swap| Some((field(&meminfo, memory)? + field(&meminfo, swap)?) << 10);
    let host = with_swap("MemTotal:", "SwapTotal:").zip(with_swap("MemAvailable:", "SwapFree:"));
    let mut limits = Vec::from_iter(host.map(|(total, free)| MemoryLimit {
        source: LimitSource::Host,
        total,
        free,
    }));
    let host_total = host.map_or(u64::MAX, |(total, _)| total);
    let memberships = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    for line in memberships.lines() {
        let (files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => (&V2, group),
            [_, names, group] if names.split(',').any(|name| name == "memory") => (&V1, group),
            _ => continue,
        };
        // A container may see only its own group, at the mount point.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let dir = Path::new(files.mount).join(group);
            limits.extend(cgroup_limit(read, files, &dir, host_total));
        }
    }
    limits
}

/// The limit of one control group, if it is below `host_total`.
fn cgroup_limit(
    read: ReadFile<'_>,
    files: &CgroupFiles,
    dir: &Path,
    host_total: u64,
) -> Option<MemoryLimit> {
    let number = |name| read(&dir.join(name))?.trim().parse::<u64>().ok();
    let total = number(files.limit).filter(|total| *total < host_total)?;
    let stat = read(&dir.join("memory.stat")).unwrap_or_default();
    let reclaimable = files
        .reclaimable
        .iter()
        .filter_map(|name| field(&stat, name));
    let used = number(files.usage)?.saturating_sub(reclaimable.sum());
    Some(MemoryLimit::with_usage(LimitSource::Cgroup, total, used))
}

/// The number after `name`, in a file with one name and one number on each line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()? == name).then(|| words.next()?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) = (
        "/proc/meminfo",
        "MemTotal: 1000 kB\nMemFree: 1 kB\nMemAvailable: 600 kB\nSwapTotal: 24 kB\nSwapFree: 20 kB\n",
    );
    const HOST: (LimitSource, u64, u64) = (LimitSource::Host, 1024 << 10, 620 << 10);

    fn limits_of(files: &[(&str, &str)]) -> Vec<(LimitSource, u64, u64)> {
        let read = |path: &Path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        };
        let limits = reported(&read).into_iter();
        limits
            .map(|limit| (limit.source, limit.total, limit.free))
            .collect()
    }

    #[test]
    fn a_limit_on_a_parent_group_applies_and_the_page_cache_counts_as_free() {
        let limits = limits_of(&[
            MEMINFO,
            ("/proc/self/cgroup", "0::/ci/job\n"),
            ("/sys/fs/cgroup/ci/job/memory.max", "max\n"),
            ("/sys/fs/cgroup/ci/memory.max", "5000\n"),
            ("/sys/fs/cgroup/ci/memory.current", "4900\n"),
            (
                "/sys/fs/cgroup/ci/memory.stat",
                "anon 900\ninactive_file 3000\nactive_file 1000\n",
            ),
        ]);
        assert_eq!(limits, [HOST, (LimitSource::Cgroup, 5000, 4100)]);
    }

    #[test]
    fn a_version_1_container_finds_its_group_at_the_mount_point() {
        let with_limit = |limit| {
            limits_of(&[
                MEMINFO,
                (
                    "/proc/self/cgroup",
                    "5:cpu,cpuacct:/other\n4:memory:/docker/1f\n",
                ),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
                ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "300\n"),
            ])
        };
        assert_eq!(with_limit("800\n"), [HOST, (LimitSource::Cgroup, 800, 500)]);
        assert_eq!(with_limit("9223372036854771712\n"), [HOST]);
    }

    #[test]
    fn a_host_that_reports_nothing_has_no_limit() {
        assert_eq!(limits_of(&[]), []);
    }
}
