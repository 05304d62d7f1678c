//! Memory for code.
//!
//! All of it lies in one range of addresses that is reserved once, within reach of a relative jump from
//! the handlers, which are this program's own code. A machine takes pieces of it as it compiles and gives
//! them back when it forgets its code.
//!
//! The range is mapped twice: where code is executed nobody can write, and where it is written it can't be
//! executed.

use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::{Mutex, OnceLock};

/// The size of a piece in bytes, which is that of a huge page of the host.
pub(super) const CHUNK_SIZE: usize = 2 << 20;

/// The largest range that is reserved, in bytes. It costs addresses only; what machines do not take is not
/// backed by memory.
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

/// How far a relative jump reaches, less than it does so that the program's own size need not be known.
const JUMP_RANGE: usize = (1 << 31) - (1 << 28);

/// The range, and the pieces of it that nobody has.
struct ChunkPool {
    /// Where code is executed.
    start: usize,
    /// Where it is written.
    writable: usize,
    free: Mutex<Vec<usize>>,
}

static POOL: OnceLock<Option<ChunkPool>> = OnceLock::new();

/// A piece of memory of [`CHUNK_SIZE`] bytes for code.
pub(super) struct CodeChunk {
    start: *mut u8,
    index: usize,
}

// SAFETY: the piece is its owner's alone.
unsafe impl Send for CodeChunk {}
// SAFETY: a shared piece gives out its address only.
unsafe impl Sync for CodeChunk {}

impl CodeChunk {
    /// A piece, unless all are taken or the host has none to give.
    pub(super) fn take() -> Option<Self> {
        let pool = POOL.get_or_init(ChunkPool::reserve).as_ref()?;
        let index = pool.free.lock().ok()?.pop()?;
        let start = (pool.start + index * CHUNK_SIZE) as *mut u8;
        Some(Self { start, index })
    }

    /// Asks the host to have it in one huge page from now on: a cluster executes more pages than the host's
    /// TLB has entries. Linux can since 6.1, and nothing but speed depends on it.
    pub(super) fn make_huge(&self) {
        /// See madvise(2); not all C libraries name it.
        const MADV_COLLAPSE: i32 = 25;
        // SAFETY: the piece is ours, and its content stays.
        unsafe { libc::madvise(self.start.cast(), CHUNK_SIZE, MADV_COLLAPSE) };
    }

    /// Its first byte, where it is executed.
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
            // SAFETY: the piece is ours; its content goes back to the host.
            unsafe { libc::madvise(written as *mut _, CHUNK_SIZE, libc::MADV_REMOVE) };
            free.push(self.index);
        }
    }
}

/// Writes code.
///
/// # Safety
/// `at` is in a piece with room for the bytes, and nobody executes them.
pub(super) unsafe fn write(at: *const u8, bytes: &[u8]) {
    let pool = POOL.get().and_then(Option::as_ref);
    let pool = pool.expect("a piece was taken");
    let written = (at as usize - pool.start + pool.writable) as *mut u8;
    // SAFETY: the caller's promise, for the other mapping of the same memory.
    unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), written, bytes.len()) };
}

impl ChunkPool {
    /// Reserves the range near the program. A hardened host may not give memory for code; the interpreter
    /// does without.
    fn reserve() -> Option<Self> {
        // SAFETY: a new file, which nobody else has; the name is for people who look at mappings.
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
        // Below the program there is usually nothing, above it is the heap.
        let below = (1..8).map(|n| program.checked_sub(range + n * (1 << 27)));
        let above = (1..8).map(|n| program.checked_add(n * (1 << 27)));
        let mut hints = below.chain(above).flatten();
        let found = hints
            .find_map(|hint| Self::reserve_at(hint & !(CHUNK_SIZE - 1), range, program, &file));
        let Some(start) = found else {
            // SAFETY: the mapping was just made, and nobody knows of it.
            unsafe { libc::munmap(written as *mut _, range) };
            return None;
        };
        Some(Self {
            start,
            writable: written,
            free: Mutex::new((0..range / CHUNK_SIZE).rev().collect()),
        })
    }

    /// Where the range is executed, if it can be near the program there.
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
            // SAFETY: the mapping was just made, and nobody knows of it.
            unsafe { libc::munmap(first as *mut _, range) };
            return None;
        }
        Some(first)
    }
}

/// Maps all of the range.
fn map(
    file: &File,
    range: usize,
    hint: *mut libc::c_void,
    protection: i32,
    more: i32,
) -> Option<usize> {
    let flags = libc::MAP_SHARED | libc::MAP_NORESERVE | more;
    // SAFETY: a new mapping at an address where there is none.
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
        let chunk = CodeChunk::take().expect("this host gives memory for code");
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
