//! The disk on which the driver of a store keeps what must outlive a crash.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use chaosrun_protocol::store::DirectWrite;

use crate::sys;

const SECTOR: usize = 512;
/// The sector with the length of the output.
const LENGTH_OFFSET: u64 = SECTOR as u64;
const OUTPUT_OFFSET: u64 = 4096;

/// A disk without a write cache. Its first byte says whether the workload has started. It also has what the
/// command `run` has printed.
pub struct DriverDisk {
    file: File,
    serial: String,
    /// The most output that fits.
    capacity: u64,
}

impl DriverDisk {
    pub fn open(serial: &str) -> io::Result<Self> {
        // A container has no links to disks, and the host traces no file of this name.
        let path = format!("/dev/{serial}");
        let has_serial = |disk: &fs::DirEntry| {
            fs::read_to_string(disk.path().join("serial")).is_ok_and(|it| it == serial)
        };
        if !Path::new(&path).exists() {
            let disk = fs::read_dir("/sys/block")?
                .flatten()
                .find(has_serial)
                .ok_or(io::ErrorKind::NotFound)?;
            let numbers = fs::read_to_string(disk.path().join("dev"))?;
            let [major, minor] = Vec::from_iter(numbers.trim().split(':').flat_map(str::parse))[..]
            else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            let name = CString::new(&*path)?;
            // SAFETY: the path is NUL-terminated and outlives the call.
            sys::check(unsafe {
                libc::mknod(
                    name.as_ptr(),
                    libc::S_IFBLK | 0o600,
                    libc::makedev(major, minor),
                )
            })?;
        }
        let mut file = File::options()
            .read(true)
            .write(true)
            .custom_flags(libc::O_DSYNC)
            .open(path)?;
        // SAFETY: posix_fadvise takes only integers.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) };
        let size = file.seek(SeekFrom::End(0))?;
        Ok(Self {
            file,
            serial: serial.to_owned(),
            capacity: size.saturating_sub(OUTPUT_OFFSET),
        })
    }

    pub fn has_started(&self) -> bool {
        let mut first = [0];
        self.file.read_exact_at(&mut first, 0).is_ok() && first != [0]
    }

    pub fn mark_started(&self) -> io::Result<()> {
        self.file.write_all_at(&[1], 0)
    }

    pub fn output(&self) -> KeptOutput {
        KeptOutput {
            serial: self.serial.clone(),
            capacity: self.capacity,
            length: 0,
            tail: Vec::new(),
        }
    }

    /// What has been appended to [`Self::output`].
    pub fn printed(&self) -> io::Result<Vec<u8>> {
        // The kernel has not seen those writes, so its cache is stale.
        // SAFETY: posix_fadvise takes only integers.
        unsafe { libc::posix_fadvise(self.file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        let mut length = [0; 8];
        self.file.read_exact_at(&mut length, LENGTH_OFFSET)?;
        let length = u64::from_le_bytes(length);
        if length > self.capacity {
            return Err(io::Error::other(format!(
                "it exceeds {} MiB",
                self.capacity.div_ceil(1 << 20)
            )));
        }
        let mut text = vec![0; length as usize];
        self.file.read_exact_at(&mut text, OUTPUT_OFFSET)?;
        Ok(text)
    }
}

/// The output of `run` on the driver's disk. The machine writes it, because a thread that waited for the
/// kernel's block layer would let the program run on.
pub struct KeptOutput {
    serial: String,
    capacity: u64,
    length: u64,
    /// The bytes in the last sector, if that is not full.
    tail: Vec<u8>,
}

impl KeptOutput {
    /// Appends bytes durably. Of those that do not fit, only the number is kept.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let offset = OUTPUT_OFFSET + self.length - self.tail.len() as u64;
        self.length += bytes.len() as u64;
        if self.length <= self.capacity {
            self.tail.extend(bytes);
            self.write(offset, &self.tail)?;
            self.tail.drain(..self.tail.len() / SECTOR * SECTOR);
        }
        self.write(LENGTH_OFFSET, &self.length.to_le_bytes())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut data = bytes.to_vec();
        data.resize(bytes.len().next_multiple_of(SECTOR), 0);
        let write = DirectWrite {
            disk: &self.serial,
            offset,
            data: &data,
        };
        chaosrun_sdk::__private::write_to_disk(&write)
            .ok_or_else(|| io::Error::other("the machine refused it"))
    }
}
