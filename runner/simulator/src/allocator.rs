//! An allocator for programs that run simulations: mimalloc, plus a reserve that is released when
//! an allocation fails. The library does not install it; the `chaosrun` binary does.
//!
//! Snapshots consist of many thousands of pages. The C library's allocator would request a few
//! pages at a time from the kernel and return them just as quickly.
//!
//! Allocations fail only under `ulimit -v` or `ulimit -d`. The first failure releases the reserve
//! and retries, which leaves runs enough memory to stop and write their reports.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use mimalloc::{MiMalloc, sys};
use rustix::process::{Resource, getrlimit};

static RESERVE: Mutex<AddressReserve> = Mutex::new(AddressReserve {
    address: None,
    bytes: 0,
});
/// Whether [`init`] was called. Without this allocator, nothing would ever release the reserve.
static IN_USE: AtomicBool = AtomicBool::new(false);
/// Whether a failed allocation has released the reserve.
static RESERVE_SPENT: AtomicBool = AtomicBool::new(false);
/// Whether an allocation has failed even without the reserve.
static FAILED: AtomicBool = AtomicBool::new(false);

/// An address range that counts towards the process's limits but is never touched.
struct AddressReserve {
    address: Option<usize>,
    bytes: usize,
}

/// The allocator. Install it with `#[global_allocator]`, and call [`init`] to enable its reserve.
#[derive(Debug, Clone, Copy)]
pub struct ReserveAllocator;

// SAFETY: every block comes from mimalloc and returns to it. A failed call changes nothing, so it can be
// repeated.
unsafe impl GlobalAlloc for ReserveAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        with_retry(|| unsafe { MiMalloc.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
        with_retry(|| unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        with_retry(|| unsafe { MiMalloc.realloc(block, layout, size) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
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
    // The lock prevents other threads from renewing the reserve before the second attempt.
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

/// Maps the reserve if this allocator is in use and a limit can make allocations fail. Returns
/// false if the mapping fails.
pub(crate) fn renew_reserve() -> bool {
    if !IN_USE.load(Ordering::Relaxed) {
        return true;
    }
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

/// Whether an allocation has failed even after the reserve was released. Async-signal-safe.
pub(crate) fn has_failed() -> bool {
    FAILED.load(Ordering::Relaxed)
}

/// Returns freed memory to the kernel now instead of after a delay.
pub(crate) fn release_unused() {
    // SAFETY: the call has no preconditions.
    unsafe { sys::mi_collect(true) };
}

/// Enables the reserve, and shrinks the allocators' arenas under `ulimit -v` or `ulimit -d`, to leave
/// address space for guest RAM. By default mimalloc reserves 1 GiB at a time, and glibc 64 MiB for each
/// thread.
///
/// Call it from `.init_array`, because the first allocation already reserves an arena.
///
/// # Safety
/// The process must not have started another thread.
pub unsafe extern "C" fn init() {
    IN_USE.store(true, Ordering::Relaxed);
    let Some(limit) = mapping_limit() else {
        return;
    };
    let arena_kib = (limit / 32).clamp(32 << 20, 1 << 30) >> 10;
    // SAFETY: both calls only set options, and the caller guarantees that there is no other thread.
    unsafe {
        sys::mi_option_set(sys::mi_option_arena_reserve, arena_kib as _);
        #[cfg(target_env = "gnu")]
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}
