//! What RAM held, in a file of memory: machines that begin with it map the file and get a page of their own
//! where they write. So beginning costs neither the size of RAM nor what it holds.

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

/// The most pages that the host has found for mappings that wait to be used again, 64 MiB: a run of many
/// scenarios has many images.
const POOL_PAGES_MAX: usize = 1 << 14;

/// The most such mappings, each of which may have megabytes of decoded code.
const POOL_MAPPINGS_MAX: usize = 16;

/// In bytes: a system call for each page would take longer than to copy it.
const WRITE_BUFFER_SIZE: usize = 128 << 10;

/// What an engine has learnt of a RAM, which saves the next one time and has no effect on results.
pub struct WarmCaches {
    /// What was decoded of it.
    pub code: CodeCache,
    /// The CPUs that executed that, with their large tables. Only the engine knows what they are.
    pub cpus: Box<dyn Any + Send>,
}

/// A mapping of the image that nobody uses any more, and what it holds.
pub(super) struct PooledMapping {
    pub mapping: MmapRegion<()>,
    pub tracker: PageTracker,
    /// The same as processors used it, which knows where code was decoded.
    pub memory: CpuMemory,
    pub caches: Option<WarmCaches>,
}

/// The content of a RAM, which never changes.
pub(super) struct RamImage {
    file: Arc<File>,
    /// The same content.
    pub pages: RamSnapshot,
    pub hashes: PageHashes,
    pool: Mutex<Vec<PooledMapping>>,
}

impl fmt::Debug for RamImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RamImage").finish_non_exhaustive()
    }
}

/// A mapping of an image for reading.
#[derive(Debug)]
pub struct ImageMapping(MmapRegion<()>);

impl ImageMapping {
    /// # Panics
    /// If there is no such page.
    pub fn page(&self, index: u32) -> &PageBytes {
        let at = offset(index) as usize;
        assert!(at < self.0.size(), "an image has page {index}");
        // SAFETY: the page lies in the mapping, of a file that is sealed against all changes.
        unsafe { &*self.0.as_ptr().add(at).cast() }
    }
}

/// Makes pages that are [settled](RamSnapshot::settle) from the beginning, and so are never in memory twice. All of
/// its errors say that the host has no room for that.
pub struct RamImageBuilder {
    out: BufWriter<File>,
    count: usize,
    /// The indices of the pages so far.
    held: Vec<u32>,
    hashes: PageHashes,
}

impl RamImageBuilder {
    /// `count` pages of zeros.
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

    /// Adds a page that is not one of zeros, behind those that were added so far.
    pub fn add(&mut self, index: u32, bytes: &PageBytes) -> io::Result<()> {
        if index != self.held.last().map_or(0, |last| last + 1) {
            self.out.seek(SeekFrom::Start(offset(index)))?;
        }
        self.held.push(index);
        self.hashes.update(index.into(), bytes);
        self.out.write_all(bytes)
    }

    /// All that were added, and zeros.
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
    /// Keeps a mapping for whoever maps the image next, as far as there is room.
    pub fn return_to_pool(&self, pooled: PooledMapping) {
        let mut pool = self.pool();
        let pages = |pooled: &PooledMapping| pooled.tracker.touched.list.len();
        if pool.iter().map(pages).sum::<usize>() + pages(&pooled) <= POOL_PAGES_MAX
            && pool.len() < POOL_MAPPINGS_MAX
        {
            pool.push(pooled);
        }
    }

    /// A mapping that somebody has used, at best with code of this store.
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

    /// Maps it. What is written to the mapping is not written to the image.
    ///
    /// # Errors
    /// If the host refuses the mapping.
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

/// Makes it an error of the call, and no longer the end of the process, that a file would be larger than
/// `ulimit -f` allows. That limit is about files of memory, too, without which machines are only slower.
pub fn ignore_sigxfsz() {
    // SAFETY: to ignore a signal installs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// A file that has no name and is not on any disk.
fn memory_file() -> io::Result<File> {
    use rustix::fs::{MemfdFlags, memfd_create};
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    Ok(memfd_create("chaosrun-ram", flags)?.into())
}

/// From now on nobody can change the file, whose mappings would change as well.
fn seal(file: &File) -> io::Result<()> {
    use rustix::fs::{SealFlags, fcntl_add_seals};
    let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
    Ok(fcntl_add_seals(file, seals)?)
}
