//! Coverage of instrumented programs, through both versions of Antithesis's interface and through
//! SanitizerCoverage's guards. As in `sdk/sancov.s`, edges share 65,536 counters, and the host hears when
//! a count reaches another power of two.

use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

use crate::{host, sys};

/// The count above which a search sees no difference.
const MAX_COUNT: u8 = 128;
const MAX_ABI_VERSION: u64 = 2;
/// The width of a lease's fields `remaining` and `granted`. The epoch is above them.
const LEASE_BITS: u32 = 20;

static COUNTS: [AtomicU8; 1 << 16] = [const { AtomicU8::new(0) }; _];

/// Counts hits of an edge, and returns the total. A race may lose a hit: a locked instruction would add a
/// preemption point to every edge of the program.
fn count(edge: usize, hits: u64) -> u8 {
    let location = edge as u16;
    let counter = &COUNTS[usize::from(location)];
    let old = counter.load(Relaxed);
    if old == MAX_COUNT {
        return old;
    }
    let new = hits.saturating_add(old.into()).min(MAX_COUNT.into()) as u8;
    counter.store(new, Relaxed);
    if new.leading_zeros() < old.leading_zeros() {
        host::report_coverage(location, new);
    }
    new
}

/// The location of a module's first edge. It depends on neither the load order nor the address, so that
/// all processes agree.
fn module_offset(edges: usize, name: impl Iterator<Item = u8>) -> usize {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x61c8_8647);
    (name.fold(mix(edges as u32, 0), mix) >> 16) as usize
}

/// Returns the number that a module adds to its edges.
///
/// # Safety
/// `symbol_file` must be null or a C string.
#[unsafe(no_mangle)]
unsafe extern "C" fn init_coverage_module(edges: usize, symbol_file: *const u8) -> usize {
    // SAFETY: the caller guarantees it.
    module_offset(edges, unsafe { sys::bytes(symbol_file) })
}

/// Counts a hit, and returns whether further hits of the edge matter.
#[unsafe(no_mangle)]
extern "C" fn notify_coverage(edge: usize) -> bool {
    count(edge, 1) < MAX_COUNT
}

/// Counts a hit and those `skipped` since the last call. Returns a lease on the hits before the next power
/// of two, which the caller counts itself.
#[unsafe(no_mangle)]
extern "C" fn notify_coverage_v2(edge: usize, skipped: u64) -> u64 {
    let granted = match count(edge, skipped.saturating_add(1)) {
        MAX_COUNT => (1 << LEASE_BITS) - 1,
        total => u64::from((total + 1).next_power_of_two() - total - 1),
    };
    granted << LEASE_BITS | granted
}

/// The address of the leases' epoch. They are never revoked, because a guest must not notice a snapshot.
#[unsafe(no_mangle)]
extern "C" fn coverage_lease_generation_addr() -> &'static u64 {
    &0
}

#[unsafe(no_mangle)]
extern "C" fn instrumentation_max_abi_version() -> u64 {
    MAX_ABI_VERSION
}

/// Both versions work side by side, so each caller gets the newest that it knows.
#[unsafe(no_mangle)]
extern "C" fn instrumentation_request_abi_version(requested: u64) -> u64 {
    requested.clamp(1, MAX_ABI_VERSION)
}

/// Numbers a module's guards. It may be called repeatedly.
///
/// # Safety
/// The pointers must delimit an array.
#[unsafe(no_mangle)]
unsafe extern "C" fn __sanitizer_cov_trace_pc_guard_init(start: *mut u32, stop: *mut u32) {
    let edges = stop.addr().saturating_sub(start.addr()) / size_of::<u32>();
    let first = 1 + module_offset(edges, core::iter::empty());
    // SAFETY: all accesses are within the array.
    unsafe {
        if edges > 0 && *start == 0 {
            (0..edges).for_each(|index| *start.add(index) = (first + index) as u32);
        }
    }
}

/// Programs that define the hook below themselves forward to this one.
#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_pc_guard_internal(guard: Option<&u32>, _address: u64) {
    count_guard(guard);
}

#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_pc_guard(guard: Option<&u32>) {
    count_guard(guard);
}

fn count_guard(guard: Option<&u32>) {
    if let Some(&edge @ 1..) = guard {
        count(edge as usize, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_is_wanted_until_its_count_saturates() {
        assert_eq!((1..999).find(|_| !notify_coverage(1)), Some(128));
    }

    #[test]
    fn leases_end_at_powers_of_two() {
        let (mut calls, mut hit, mut granted) = (Vec::new(), 1, 0);
        while hit < 1_000_000 {
            calls.push(hit);
            let lease = notify_coverage_v2(2, granted);
            granted = lease & 0xf_ffff;
            assert_eq!(
                lease >> 20,
                coverage_lease_generation_addr() << 20 | granted
            );
            hit += granted + 1;
        }
        assert_eq!(calls, [1, 2, 4, 8, 16, 32, 64, 128]);
        assert_eq!(notify_coverage_v2(usize::MAX, u64::MAX), 0xff_ffff_ffff);
    }
}
