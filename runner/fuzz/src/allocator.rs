//! An allocator that treats excessive memory use as a crash.
//!
//! libFuzzer's own allocation limit needs a sanitizer, and its limit on resident memory misses large
//! allocations that are never touched.

use std::alloc::{GlobalAlloc, Layout, System};
use std::backtrace::Backtrace;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The most heap memory that the process may hold at once, in bytes.
pub(crate) const HEAP_LIMIT: usize = 1 << 30;

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

struct BoundedAllocator;

#[global_allocator]
static ALLOCATOR: BoundedAllocator = BoundedAllocator;

fn charge(bytes: usize) {
    // Printing the backtrace allocates too.
    static REPORTING: AtomicBool = AtomicBool::new(false);
    let live = LIVE_BYTES.fetch_add(bytes, Ordering::Relaxed);
    if live.saturating_add(bytes) > HEAP_LIMIT && !REPORTING.swap(true, Ordering::Relaxed) {
        // The test harness would capture the output of `eprintln!`, and lose it.
        let _ = writeln!(
            std::io::stderr(),
            "unbounded allocation: {bytes} bytes requested with {live} in use\n{}",
            Backtrace::force_capture()
        );
        std::process::abort();
    }
}

// SAFETY: every method passes its arguments to the system allocator and returns its result.
unsafe impl GlobalAlloc for BoundedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        charge(layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        charge(layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        charge(size);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}
