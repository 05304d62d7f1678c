//! Executable memory for JIT code.
//!
//! One address range is reserved per process, close enough to chaosrun's own code for 32-bit
//! relative jumps to reach the handlers. Code stores take chunks of it as they grow, and return
//! them when they are flushed.

use std::sync::{Mutex, OnceLock};

use crate::executable::ExecutableMemory;

/// The size of a chunk in bytes: one host huge page.
pub(super) const CHUNK_SIZE: usize = 2 << 20;

/// The maximum size of the reserved range in bytes. Unused chunks consume only address space.
const MAX_RANGE: usize = 1 << 30;

/// The size of the range in a process with `address_space` bytes. Under `ulimit -v`, the two mappings must
/// leave most addresses to guest RAM.
fn range_within(address_space: u64) -> usize {
    let share = (address_space / 16).min(MAX_RANGE as u64) as usize;
    share.next_multiple_of(CHUNK_SIZE)
}

/// The limit on the address space of this process, in bytes.
fn address_space() -> u64 {
    let mut limit = libc::rlimit {
        rlim_cur: libc::RLIM_INFINITY,
        rlim_max: libc::RLIM_INFINITY,
    };
    // SAFETY: the call writes only to `limit`.
    unsafe { libc::getrlimit(libc::RLIMIT_AS, &raw mut limit) };
    limit.rlim_cur
}

/// The range of a 32-bit relative jump, minus a margin for the size of chaosrun's own code.
const JUMP_RANGE: usize = (1 << 31) - (1 << 28);

/// The reserved range and its free chunks.
struct ChunkPool {
    mapping: ExecutableMemory,
    free: Mutex<Vec<usize>>,
}

static POOL: OnceLock<Option<ChunkPool>> = OnceLock::new();

/// A chunk of executable memory of [`CHUNK_SIZE`] bytes.
pub(super) struct CodeChunk {
    start: *mut u8,
    index: usize,
}

// SAFETY: a chunk has a single owner.
unsafe impl Send for CodeChunk {}
// SAFETY: a shared reference exposes only the chunk's address.
unsafe impl Sync for CodeChunk {}

impl CodeChunk {
    /// Takes a free chunk. Returns `None` if none is left or the host refuses executable memory.
    pub(super) fn take() -> Option<Self> {
        let pool = POOL.get_or_init(ChunkPool::reserve).as_ref()?;
        let index = pool.free.lock().ok()?.pop()?;
        let start = (pool.mapping.start() + index * CHUNK_SIZE) as *mut u8;
        Some(Self { start, index })
    }

    /// Asks the host to back the chunk with a huge page, because a cluster's JIT code spans more
    /// pages than the host's TLB holds. This needs Linux 6.1 and affects only speed.
    pub(super) fn make_huge(&self) {
        /// See madvise(2); not all C libraries name it.
        const MADV_COLLAPSE: i32 = 25;
        // SAFETY: the chunk is owned by `self`, and the call preserves its content.
        unsafe { libc::madvise(self.start.cast(), CHUNK_SIZE, MADV_COLLAPSE) };
    }

    /// The start of the chunk in the executable mapping.
    pub(super) fn start(&self) -> *mut u8 {
        self.start
    }
}

impl Drop for CodeChunk {
    fn drop(&mut self) {
        if let Some(Some(pool)) = POOL.get()
            && let Ok(mut free) = pool.free.lock()
        {
            // SAFETY: the chunk is owned by `self`.
            unsafe { pool.mapping.discard(self.start as usize, CHUNK_SIZE) };
            free.push(self.index);
        }
    }
}

/// Writes code to the executable address `at`.
///
/// # Safety
/// The destination must lie within a chunk, and no thread may be executing it.
pub(super) unsafe fn write(at: *const u8, bytes: &[u8]) {
    let pool = POOL.get().and_then(Option::as_ref);
    let pool = pool.expect("the pool exists once a chunk has been taken");
    // SAFETY: guaranteed by the caller.
    unsafe { pool.mapping.write(at as usize, bytes) };
}

impl ChunkPool {
    /// Reserves the range near chaosrun's code. A hardened host may refuse executable memory, in
    /// which case only the interpreter runs.
    fn reserve() -> Option<Self> {
        let range = range_within(address_space());
        let program = Self::reserve as *const () as usize;
        // The addresses below the executable are usually free; the heap is above it.
        let below = (1..8).map(|n| program.checked_sub(range + n * (1 << 27)));
        let above = (1..8).map(|n| program.checked_add(n * (1 << 27)));
        let hints = below.chain(above).flatten();
        let mapping = hints
            .filter_map(|hint| {
                ExecutableMemory::new(c"chaosrun-code", range, Some(hint & !(CHUNK_SIZE - 1)))
            })
            .find(|mapping| {
                let first = mapping.start();
                let far = first
                    .abs_diff(program)
                    .max((first + range).abs_diff(program));
                far <= JUMP_RANGE && first.is_multiple_of(CHUNK_SIZE)
            })?;
        Some(Self {
            mapping,
            free: Mutex::new((0..range / CHUNK_SIZE).rev().collect()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_shrinks_with_the_address_space() {
        assert_eq!(range_within(libc::RLIM_INFINITY), MAX_RANGE);
        assert_eq!(range_within(1 << 30), 64 << 20);
        assert_eq!(range_within(1_000_000_000) % CHUNK_SIZE, 0);
    }

    #[test]
    fn executable_mapping_is_not_writable() {
        let chunk = CodeChunk::take().expect("the host provides executable memory");
        // MOV EAX, 7 and RET.
        // SAFETY: the piece is new.
        unsafe { write(chunk.start(), &[0xb8, 7, 0, 0, 0, 0xc3]) };
        // SAFETY: a function of this type begins there.
        let seven =
            unsafe { std::mem::transmute::<*mut u8, extern "sysv64" fn() -> i32>(chunk.start()) };
        assert_eq!(seven(), 7);
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let ours = maps.lines().filter(|line| line.contains("chaosrun-code"));
        let permissions: Vec<&str> = ours.filter_map(|line| line.split(' ').nth(1)).collect();
        assert!(permissions.contains(&"r-xs") && permissions.contains(&"rw-s"));
        assert!(!permissions.contains(&"rwxs"), "{permissions:?}");
    }
}
