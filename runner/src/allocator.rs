//! The global allocator: mimalloc, with a reserve for the moment at which an allocation fails.
//!
//! Snapshots and boots consist of many thousands of pages. The C library's allocator would ask the kernel
//! for a few of them at a time and return them as quickly.
//!
//! Allocations only fail under `ulimit -v` or `ulimit -d`. The first failure releases the reserve and is
//! retried, which leaves runs enough memory to stop and write their reports.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use mimalloc::{MiMalloc, sys};
use rustix::process::{Resource, getrlimit};

#[global_allocator]
static ALLOCATOR: ReserveAllocator = ReserveAllocator;

static RESERVE: Mutex<AddressReserve> = Mutex::new(AddressReserve {
    address: None,
    bytes: 0,
});
/// Whether a failed allocation has released the reserve.
static RESERVE_SPENT: AtomicBool = AtomicBool::new(false);
/// Whether an allocation has failed even without the reserve.
static FAILED: AtomicBool = AtomicBool::new(false);

/// Addresses that count towards the limits of the process but are never touched.
struct AddressReserve {
    address: Option<usize>,
    bytes: usize,
}

struct ReserveAllocator;

// SAFETY: every block comes from mimalloc and returns to it. A failed call changes nothing, so it can be
// repeated.
unsafe impl GlobalAlloc for ReserveAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        with_retry(|| unsafe { MiMalloc.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        with_retry(|| unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's promise.
        with_retry(|| unsafe { MiMalloc.realloc(block, layout, size) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

#[inline(always)]
fn with_retry(allocate: impl Fn() -> *mut u8) -> *mut u8 {
    let block = allocate();
    if block.is_null() {
        retry(&allocate)
    } else {
        block
    }
}

#[cold]
fn retry(allocate: &dyn Fn() -> *mut u8) -> *mut u8 {
    // The lock keeps other threads from renewing the reserve before the second attempt.
    let mut reserve = reserve();
    if let Some(address) = reserve.address.take() {
        // SAFETY: nothing points into the reserve.
        unsafe { libc::munmap(address as *mut c_void, reserve.bytes) };
        RESERVE_SPENT.store(true, Ordering::Relaxed);
    }
    let block = allocate();
    FAILED.fetch_or(block.is_null(), Ordering::Relaxed);
    block
}

fn reserve() -> MutexGuard<'static, AddressReserve> {
    RESERVE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The lower of `ulimit -v` and `ulimit -d`, in bytes.
fn mapping_limit() -> Option<u64> {
    let limits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    limits.into_iter().flatten().min()
}

/// Sets the reserve aside if allocations can fail. Returns false if there is no room for it.
pub(crate) fn renew_reserve() -> bool {
    let mut reserve = reserve();
    let (None, Some(limit)) = (reserve.address, mapping_limit()) else {
        return true;
    };
    let bytes = (limit / 16).clamp(40 << 20, 256 << 20) as usize;
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: a new mapping, at an address that the kernel chooses.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0) };
    if address == libc::MAP_FAILED {
        return false;
    }
    (reserve.address, reserve.bytes) = (Some(address as usize), bytes);
    RESERVE_SPENT.store(false, Ordering::Relaxed);
    true
}

/// Whether an allocation has needed the reserve since it was last renewed.
pub(crate) fn reserve_is_spent() -> bool {
    RESERVE_SPENT.load(Ordering::Relaxed)
}

/// Whether an allocation has failed for good. Safe to call in a signal handler.
pub(crate) fn has_failed() -> bool {
    FAILED.load(Ordering::Relaxed)
}

/// Returns freed memory to the kernel now instead of after a delay.
pub(crate) fn release_unused() {
    // SAFETY: the call has no preconditions.
    unsafe { sys::mi_collect(true) };
}

/// Runs before `main`, because the first allocation already reserves an arena.
#[used]
#[unsafe(link_section = ".init_array")]
static FIT_ARENAS: extern "C" fn() = fit_arenas;

/// Under a limit, keeps both allocators from reserving addresses that guest RAM will need: by default
/// mimalloc takes 1 GiB at a time, and glibc 64 MiB for each thread.
extern "C" fn fit_arenas() {
    let Some(limit) = mapping_limit() else {
        return;
    };
    let arena_kib = (limit / 32).clamp(32 << 20, 1 << 30) >> 10;
    // SAFETY: both calls only set options, and there is no other thread yet.
    unsafe {
        sys::mi_option_set(sys::mi_option_arena_reserve, arena_kib as _);
        #[cfg(target_env = "gnu")]
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}
