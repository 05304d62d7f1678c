//! Shared RAM images: sealed memfds that machines map copy-on-write.
//!
//! Starting a machine from an image takes constant time, regardless of the size and contents of
//! RAM. Each image also pools the mappings of dropped machines for reuse.

use std::any::Any;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_x86::{CodeCache, CodeStore, CpuMemory, PAGE_SIZE, PageBytes};
use vm_memory::mmap::MmapRegionError;
use vm_memory::{FileOffset, MmapRegion};

use super::hashes::PageHashes;
use super::page::WholePage;
use super::pages::RamSnapshot;
use super::{PageTracker, offset};

/// The maximum private pages in an image's pooled mappings (64 MiB). A run of many scenarios has
/// many images.
const POOL_PAGES_MAX: usize = 1 << 14;

/// The maximum pooled mappings per image. Each may hold megabytes of decoded code.
const POOL_MAPPINGS_MAX: usize = 16;

/// The write buffer's size in bytes. A system call per page would cost more than the copy.
const WRITE_BUFFER_SIZE: usize = 128 << 10;

/// An engine's caches for one RAM mapping, passed to the next engine that uses it. They affect
/// speed only.
pub struct WarmCaches {
    /// The decoded and compiled code.
    pub code: CodeCache,
    /// The engine's CPUs, whose large tables are expensive to allocate. Only the engine knows the
    /// type.
    pub cpus: Box<dyn Any + Send>,
}

/// An idle mapping of an image, with the record of its contents.
pub(super) struct PooledMapping {
    pub mapping: MmapRegion<()>,
    pub tracker: PageTracker,
    /// The CPUs' view of the mapping, which tracks the pages that hold decoded code.
    pub memory: CpuMemory,
    pub caches: Option<WarmCaches>,
}

/// Immutable RAM contents in a memfd.
pub(super) struct RamImage {
    file: Arc<File>,
    /// The same contents as a page tree.
    pub pages: RamSnapshot,
    pub hashes: PageHashes,
    pool: Mutex<Vec<PooledMapping>>,
}

impl fmt::Debug for RamImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RamImage").finish_non_exhaustive()
    }
}

/// A read-only mapping of an image.
#[derive(Debug)]
pub struct ImageMapping(MmapRegion<()>);

impl ImageMapping {
    /// The contents of page `index`.
    ///
    /// # Panics
    /// If the index is out of range.
    pub fn page(&self, index: u32) -> &PageBytes {
        let at = offset(index) as usize;
        assert!(at < self.0.size(), "page {index} is outside the RAM image");
        // SAFETY: the page lies in the mapping, of a file that is sealed against all changes.
        unsafe { &*self.0.as_ptr().add(at).cast() }
    }
}

/// Builds a [shared](RamSnapshot::share) RAM snapshot page by page, without ever holding two copies.
/// Any error means that the host has no room for the image.
pub struct RamImageBuilder {
    out: BufWriter<File>,
    count: usize,
    /// The indices of the pages added so far.
    held: Vec<u32>,
    hashes: PageHashes,
}

impl RamImageBuilder {
    /// Starts an image of `count` zero pages.
    pub fn new(count: usize) -> io::Result<Self> {
        let file = memory_file()?;
        file.set_len(count as u64 * PAGE_SIZE)?;
        Ok(Self {
            out: BufWriter::with_capacity(WRITE_BUFFER_SIZE, file),
            count,
            held: Vec::new(),
            hashes: PageHashes::new(count as u64),
        })
    }

    /// Adds a non-zero page. Indices must ascend.
    pub fn add(&mut self, index: u32, bytes: &PageBytes) -> io::Result<()> {
        if index != self.held.last().map_or(0, |last| last + 1) {
            self.out.seek(SeekFrom::Start(offset(index)))?;
        }
        self.held.push(index);
        self.hashes.update(index.into(), bytes);
        self.out.write_all(bytes)
    }

    /// Seals the image and returns its contents.
    pub fn finish(self) -> io::Result<RamSnapshot> {
        let file = Arc::new(self.out.into_inner()?);
        seal(&file)?;
        let view = map(&file, self.count, libc::PROT_READ).map_err(io::Error::other)?;
        let (view, mut pages) = (Arc::new(ImageMapping(view)), RamSnapshot::zeros(self.count));
        for index in self.held {
            pages.set(index, WholePage::InImage(Arc::clone(&view), index));
        }
        Ok(RamSnapshot::from_image(RamImage {
            file,
            pages,
            hashes: self.hashes,
            pool: Mutex::default(),
        }))
    }
}

impl RamImage {
    /// Pools a mapping for the next user of this image, or drops it if the pool is full.
    pub fn return_to_pool(&self, pooled: PooledMapping) {
        let mut pool = self.pool();
        let pages = |pooled: &PooledMapping| pooled.tracker.touched.list.len();
        if pool.iter().map(pages).sum::<usize>() + pages(&pooled) <= POOL_PAGES_MAX
            && pool.len() < POOL_MAPPINGS_MAX
        {
            pool.push(pooled);
        }
    }

    /// Takes a pooled mapping, preferring one whose compiled code is in `store`.
    pub fn take_from_pool(&self, store: &CodeStore) -> Option<PooledMapping> {
        let mut pool = self.pool();
        let fits = |pooled: &PooledMapping| {
            pooled
                .caches
                .as_ref()
                .is_some_and(|left| left.code.is_backed_by(store))
        };
        let best = (0..pool.len()).max_by_key(|index| fits(&pool[*index]))?;
        Some(pool.remove(best))
    }

    fn pool(&self) -> std::sync::MutexGuard<'_, Vec<PooledMapping>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Maps the image copy-on-write.
    ///
    /// # Errors
    /// If `mmap` fails.
    pub fn map(&self) -> Result<MmapRegion<()>, MmapRegionError> {
        map(
            &self.file,
            self.pages.count(),
            libc::PROT_READ | libc::PROT_WRITE,
        )
    }
}

fn map(file: &Arc<File>, pages: usize, protection: i32) -> Result<MmapRegion<()>, MmapRegionError> {
    MmapRegion::build(
        Some(FileOffset::from_arc(Arc::clone(file), 0)),
        pages * PAGE_SIZE as usize,
        protection,
        libc::MAP_NORESERVE | libc::MAP_PRIVATE,
    )
}

/// Ignores SIGXFSZ, so that exceeding `ulimit -f` fails the call instead of killing the process.
/// The limit also applies to memfds, without which machines still work, only more slowly.
pub fn ignore_sigxfsz() {
    // SAFETY: `SIG_IGN` installs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Creates a sealable memfd.
fn memory_file() -> io::Result<File> {
    use rustix::fs::{MemfdFlags, memfd_create};
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    Ok(memfd_create("chaosrun-ram", flags)?.into())
}

/// Makes the file immutable. A change would show through in every mapping.
fn seal(file: &File) -> io::Result<()> {
    use rustix::fs::{SealFlags, fcntl_add_seals};
    let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
    Ok(fcntl_add_seals(file, seals)?)
}
