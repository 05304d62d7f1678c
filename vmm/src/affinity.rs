//! CPU affinity of host threads. Pinning affects speed only, never results.

use std::io;

/// Failure to pin a thread to a host CPU.
#[derive(Debug, thiserror::Error)]
#[error("cannot pin a thread to host CPU {cpu}")]
pub struct AffinityError {
    /// The host CPU's number.
    pub cpu: u32,
    /// The error from `sched_setaffinity`.
    pub source: io::Error,
}

/// Pins the calling thread to one host CPU permanently.
///
/// # Errors
/// If the CPU does not exist or this process may not use it.
pub fn pin_thread(cpu: u32) -> Result<(), AffinityError> {
    system::set(&[cpu]).map_err(|source| AffinityError { cpu, source })
}

/// Checks that a thread of this process can be pinned to each of `cpus`, then restores the calling
/// thread's affinity.
///
/// # Errors
/// If one of the CPUs does not exist or this process may not use it.
pub fn check(cpus: &[u32]) -> Result<(), AffinityError> {
    for &cpu in cpus {
        // One at a time, because the kernel ignores missing CPUs in a mask that has a valid one.
        let bound = AffinityGuard::new(&[cpu]).map_err(|source| AffinityError { cpu, source })?;
        drop(bound);
    }
    Ok(())
}

/// Pins the calling thread to a set of host CPUs until dropped.
#[must_use = "dropping the guard restores the previous affinity"]
pub(crate) struct AffinityGuard {
    /// The affinity to restore, or `None` if it was not changed.
    previous: Option<system::Set>,
}

impl AffinityGuard {
    /// Pins the calling thread to `cpus`. An empty list does nothing and makes no system call.
    pub(crate) fn new(cpus: &[u32]) -> io::Result<Self> {
        if cpus.is_empty() {
            return Ok(Self { previous: None });
        }
        let before = system::get()?;
        system::set(cpus)?;
        Ok(Self {
            previous: Some(before),
        })
    }
}

impl Drop for AffinityGuard {
    fn drop(&mut self) {
        if let Some(before) = &self.previous {
            // This fails only if the process's allowed set has changed since. The thread then stays
            // pinned, which only costs speed.
            let _ = system::restore(before);
        }
    }
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod system {
    use std::io;

    use rustix::io::Errno;
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

    pub(super) type Set = CpuSet;

    /// Returns the calling thread's affinity.
    pub(super) fn get() -> io::Result<Set> {
        Ok(sched_getaffinity(None)?)
    }

    /// Restricts the calling thread to `cpus`.
    pub(super) fn set(cpus: &[u32]) -> io::Result<()> {
        let mut set = CpuSet::new();
        for &cpu in cpus {
            let cpu = cpu as usize;
            // `CpuSet::set` would panic.
            if cpu >= CpuSet::MAX_CPU {
                return Err(Errno::INVAL.into());
            }
            set.set(cpu);
        }
        restore(&set)
    }

    pub(super) fn restore(set: &Set) -> io::Result<()> {
        Ok(sched_setaffinity(None, set)?)
    }

    /// Lists the CPUs in a set.
    #[cfg(test)]
    pub(super) fn numbers(set: &Set) -> Vec<u32> {
        let numbers = 0..CpuSet::MAX_CPU;
        numbers
            .filter(|&cpu| set.is_set(cpu))
            .map(|cpu| cpu as u32)
            .collect()
    }
}

/// Stubs for platforms without affinity support.
#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
mod system {
    use std::io;

    pub(super) type Set = ();

    pub(super) fn get() -> io::Result<Set> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn set(_: &[u32]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn restore(_: &Set) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Lists the CPUs on which the calling thread may run.
#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
pub(crate) fn allowed() -> Vec<u32> {
    system::numbers(&system::get().expect("a thread can read its own affinity"))
}

#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_bound_for_as_long_as_the_guard_lives() {
        let before = allowed();
        let last = *before.last().unwrap();
        let bound = AffinityGuard::new(&[last]).unwrap();
        assert_eq!(allowed(), [last]);
        drop(bound);
        assert_eq!(allowed(), before);
    }

    #[test]
    fn a_thread_that_is_bound_to_nothing_stays_as_it_is() {
        let before = allowed();
        let bound = AffinityGuard::new(&[]).unwrap();
        assert_eq!(allowed(), before);
        drop(bound);
        assert_eq!(allowed(), before);
    }

    #[test]
    fn check_reports_a_missing_cpu_and_keeps_the_affinity() {
        let before = allowed();
        // The highest CPU that a `CpuSet` can hold, and one beyond it.
        for missing in [1023, 4095] {
            if before.contains(&missing) {
                continue;
            }
            let error = check(&[before[0], missing]).unwrap_err();
            assert_eq!(error.cpu, missing);
            assert_eq!(error.source.raw_os_error(), Some(libc::EINVAL));
            assert_eq!(allowed(), before);
        }
        assert!(check(&before).is_ok());
        assert_eq!(allowed(), before);
    }
}
