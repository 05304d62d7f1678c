//! Executable memory for JIT code.
//!
//! One address range is reserved per process, close enough to chaosrun's own code for 32-bit
//! relative jumps to reach the handlers. Code stores take chunks of it as they grow, and return
//! them when they are flushed.
//!
//! The range is mapped twice (W^X): the executable mapping is not writable, and the writable one is
//! not executable.

use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::{Mutex, OnceLock};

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
    /// The start of the executable mapping.
    start: usize,
    /// The start of the writable mapping.
    writable: usize,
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
        let start = (pool.start + index * CHUNK_SIZE) as *mut u8;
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
            let written = pool.writable + self.index * CHUNK_SIZE;
            // SAFETY: the chunk is owned by `self`; the call releases its memory to the host.
            unsafe { libc::madvise(written as *mut _, CHUNK_SIZE, libc::MADV_REMOVE) };
            free.push(self.index);
        }
    }
}

/// Writes code to the executable address `at`, through the writable mapping.
///
/// # Safety
/// The destination must lie within a chunk, and no thread may be executing it.
pub(super) unsafe fn write(at: *const u8, bytes: &[u8]) {
    let pool = POOL.get().and_then(Option::as_ref);
    let pool = pool.expect("the pool exists once a chunk has been taken");
    let written = (at as usize - pool.start + pool.writable) as *mut u8;
    // SAFETY: guaranteed by the caller; both mappings cover the same memory.
    unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), written, bytes.len()) };
}

impl ChunkPool {
    /// Reserves the range near chaosrun's code. A hardened host may refuse executable memory, in
    /// which case only the interpreter runs.
    fn reserve() -> Option<Self> {
        // SAFETY: the descriptor is new and has no other owner. The name only appears in
        // `/proc/self/maps`.
        let file = unsafe {
            let file = libc::memfd_create(c"chaosrun-code".as_ptr(), libc::MFD_CLOEXEC);
            (file >= 0).then(|| OwnedFd::from_raw_fd(file))?
        };
        let file = File::from(file);
        let range = range_within(address_space());
        file.set_len(range as u64).ok()?;
        let writable = libc::PROT_READ | libc::PROT_WRITE;
        let written = map(&file, range, std::ptr::null_mut(), writable, 0)?;
        let program = Self::reserve as *const () as usize;
        // The addresses below the executable are usually free; the heap is above it.
        let below = (1..8).map(|n| program.checked_sub(range + n * (1 << 27)));
        let above = (1..8).map(|n| program.checked_add(n * (1 << 27)));
        let mut hints = below.chain(above).flatten();
        let found = hints
            .find_map(|hint| Self::reserve_at(hint & !(CHUNK_SIZE - 1), range, program, &file));
        let Some(start) = found else {
            // SAFETY: the mapping was just created and is unused.
            unsafe { libc::munmap(written as *mut _, range) };
            return None;
        };
        Some(Self {
            start,
            writable: written,
            free: Mutex::new((0..range / CHUNK_SIZE).rev().collect()),
        })
    }

    /// Tries to create the executable mapping at `hint`, within jump range of `program`.
    fn reserve_at(hint: usize, range: usize, program: usize, file: &File) -> Option<usize> {
        let protection = libc::PROT_READ | libc::PROT_EXEC;
        let first = map(
            file,
            range,
            hint as *mut _,
            protection,
            libc::MAP_FIXED_NOREPLACE,
        )?;
        let far = first
            .abs_diff(program)
            .max((first + range).abs_diff(program));
        if far > JUMP_RANGE || !first.is_multiple_of(CHUNK_SIZE) {
            // SAFETY: the mapping was just created and is unused.
            unsafe { libc::munmap(first as *mut _, range) };
            return None;
        }
        Some(first)
    }
}

/// Maps the whole range.
fn map(
    file: &File,
    range: usize,
    hint: *mut libc::c_void,
    protection: i32,
    more: i32,
) -> Option<usize> {
    let flags = libc::MAP_SHARED | libc::MAP_NORESERVE | more;
    // SAFETY: the call creates a new mapping and never replaces an existing one.
    let start = unsafe { libc::mmap(hint, range, protection, flags, file.as_raw_fd(), 0) };
    (start != libc::MAP_FAILED).then_some(start as usize)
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
