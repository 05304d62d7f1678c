//! Output files for Antithesis's SDKs, served by FUSE (fuse(4), `linux/fuse.h`).
//!
//! These SDKs truncate their file and change its mode, which a pipe does not allow. In an ordinary
//! file, processes would overwrite each other's lines. Here, each write is appended to init's input,
//! and the file stays empty. A file's name is its node ID.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::sys;

const DIRECTORY: &str = "/run/chaosrun/files";
const ROOT_ID: u64 = 1;
const MAX_WRITE: u32 = 32 << 10;
const HEADER_BYTES: usize = 40;
const WRITE_HEADER_BYTES: usize = 40;
const CACHE_SECONDS: u32 = 1_000_000;

const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const SETATTR: u32 = 4;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const RELEASE: u32 = 18;
const INIT: u32 = 26;
const OPENDIR: u32 = 27;
const READDIR: u32 = 28;
const RELEASEDIR: u32 = 29;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
const FOPEN_DIRECT_IO: u32 = 1;

/// The last ID that was given out, or 0 if the file system is not mounted.
static LAST_ID: AtomicU64 = AtomicU64::new(0);

/// Makes `path` a link to a new file, and returns its ID. Returns `None` on a kernel without FUSE.
pub fn create(path: &str) -> io::Result<Option<u64>> {
    if LAST_ID.load(Relaxed) == 0 {
        return Ok(None);
    }
    let id = LAST_ID.fetch_add(1, Relaxed) + 1;
    symlink(format!("{DIRECTORY}/{id}"), path).map(|()| Some(id))
}

/// The server of the output files. Init itself must never access them.
#[derive(Debug)]
pub struct OutputFiles {
    device: File,
    buffer: Vec<u8>,
}

impl OutputFiles {
    /// Mounts the file system. Returns `None` on a kernel without FUSE.
    pub fn mount() -> Option<Self> {
        let mut options = OpenOptions::new();
        let options = options
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK);
        let device = options.open("/dev/fuse").ok()?;
        fs::create_dir_all(DIRECTORY).ok()?;
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other",
            device.as_raw_fd()
        );
        sys::mount("fuse", DIRECTORY, &options).ok()?;
        LAST_ID.store(ROOT_ID, Relaxed);
        let buffer = vec![0; MAX_WRITE as usize + 4096];
        let mut files = Self { device, buffer };
        files.answer(|_, _| {});
        Some(files)
    }

    /// The descriptor to poll for requests.
    pub fn fd(&self) -> RawFd {
        self.device.as_raw_fd()
    }

    /// Answers one request. `on_write` gets a file's ID and data before the writer continues. Returns
    /// false if the file system has been unmounted.
    pub fn answer(&mut self, on_write: impl FnOnce(u64, &[u8])) -> bool {
        let length = match self.device.read(&mut self.buffer) {
            Ok(length) => length.max(HEADER_BYTES),
            Err(error) => return error.raw_os_error() != Some(libc::ENODEV),
        };
        let (header, body) = self.buffer[..length].split_at(HEADER_BYTES);
        let word = |index: usize| u32::from_le_bytes(header.as_chunks().0[index]);
        let (opcode, id) = (word(1), word(4));
        let reply = match opcode {
            FORGET | BATCH_FORGET | INTERRUPT => return true,
            // Protocol 7.31, without optional features.
            INIT => Ok([&[7, 31, 0, 0, 0, MAX_WRITE][..], &[0; 10]].concat()),
            LOOKUP => match String::from_utf8_lossy(body).trim_end_matches('\0').parse() {
                Ok(id @ 2..) => {
                    let entry = [id, 0, 0, 0, CACHE_SECONDS, 0, 0, 0, 0, 0];
                    Ok([&entry[..], &attributes(id)].concat())
                }
                _ => Err(libc::ENOENT),
            },
            GETATTR | SETATTR => Ok([&[0; 4][..], &attributes(id)].concat()),
            OPEN | OPENDIR => Ok(vec![0, 0, FOPEN_DIRECT_IO, 0]),
            WRITE => {
                let data = body.get(WRITE_HEADER_BYTES..).unwrap_or_default();
                on_write(id.into(), data);
                Ok(vec![data.len() as u32, 0])
            }
            STATFS => Ok(vec![0; 20]),
            READ | READDIR | RELEASE | RELEASEDIR => Ok(Vec::new()),
            // The kernel then treats `fsync`, `flush` and `access` as successful.
            _ => Err(libc::ENOSYS),
        };
        let (error, words) = reply.map_or_else(|error| (-error, Vec::new()), |words| (0, words));
        let header = [16 + 4 * words.len() as u32, error as u32, word(2), word(3)];
        let bytes: Vec<u8> = header
            .into_iter()
            .chain(words)
            .flat_map(u32::to_le_bytes)
            .collect();
        // The writer may have been killed.
        let _ = self.device.write(&bytes);
        true
    }
}

/// A `struct fuse_attr` with an inode number, a mode and one link.
fn attributes(id: u32) -> [u32; 22] {
    let mode = match u64::from(id) {
        ROOT_ID => libc::S_IFDIR | 0o755,
        _ => libc::S_IFREG | 0o666,
    };
    let mut words = [0; 22];
    (words[0], words[15], words[16]) = (id, mode, 1);
    words
}
