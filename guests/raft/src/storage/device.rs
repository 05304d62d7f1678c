//! The disk interface of the storage layer, and its implementation for block devices and files.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::thread;
use std::time::Duration;

/// The unit and alignment of all disk accesses, in bytes.
pub const SECTOR: usize = 512;

/// A disk. All offsets and lengths are multiples of [`SECTOR`].
pub trait Device {
    /// The disk's size in bytes.
    fn size(&self) -> u64;

    /// Fills `buffer` with the data at `offset`.
    ///
    /// # Errors
    /// On an I/O error, after which the buffer's content is undefined.
    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes `bytes` at `offset`. They are not durable until the next flush.
    ///
    /// # Errors
    /// On an I/O error, after which any part may have been written.
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes earlier writes durable.
    ///
    /// # Errors
    /// On an I/O error, after which any unflushed write may be lost.
    fn flush(&mut self) -> io::Result<()>;

    /// Backs off before retry number `attempt`.
    fn pause(&mut self, attempt: u32);
}

/// A block device or regular file. It uses `O_DIRECT` where possible, so that a failed write is
/// reported immediately and can be retried.
#[derive(Debug)]
pub struct FileDevice {
    file: File,
    size: u64,
    /// A bounce buffer of `CHUNK` bytes plus room for alignment.
    buffer: Vec<u8>,
}

/// The maximum size of one read or write, in bytes.
const CHUNK: usize = 128 * 1024;

impl FileDevice {
    /// Opens the disk at `path`.
    ///
    /// # Errors
    /// If it cannot be opened for reading and writing.
    pub fn open(path: &Path) -> io::Result<FileDevice> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        // Some file systems do not support `O_DIRECT`. Fall back to the page cache there.
        let mut file = match options.clone().custom_flags(libc::O_DIRECT).open(path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => options.open(path)?,
            other => other?,
        };
        let size = file.seek(SeekFrom::End(0))? / SECTOR as u64 * SECTOR as u64;
        Ok(FileDevice {
            file,
            size,
            buffer: vec![0; CHUNK + 4096],
        })
    }

    /// Returns a page-aligned slice of `length` bytes from the buffer.
    fn aligned(buffer: &mut [u8], length: usize) -> &mut [u8] {
        let start = buffer.as_ptr().align_offset(4096).min(buffer.len() - CHUNK);
        &mut buffer[start..start + length]
    }
}

impl Device for FileDevice {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&mut self, mut offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        for chunk in buffer.chunks_mut(CHUNK) {
            let aligned = Self::aligned(&mut self.buffer, chunk.len());
            self.file.read_exact_at(aligned, offset)?;
            chunk.copy_from_slice(aligned);
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    fn write(&mut self, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK) {
            let aligned = Self::aligned(&mut self.buffer, chunk.len());
            aligned.copy_from_slice(chunk);
            self.file.write_all_at(aligned, offset)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn pause(&mut self, attempt: u32) {
        thread::sleep(Duration::from_millis(10 << attempt.min(5)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_serves_as_a_disk() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        std::fs::write(&path, vec![0; 300 * 1024 + 100]).unwrap();
        let mut device = FileDevice::open(&path).unwrap();
        assert_eq!(device.size(), 300 * 1024);
        let bytes: Vec<u8> = (0..200 * 1024u32).map(|i| (i / 7) as u8).collect();
        device.write(512, &bytes).unwrap();
        device.flush().unwrap();
        let mut back = vec![0; bytes.len()];
        device.read(512, &mut back).unwrap();
        assert!(back == bytes);
        assert!(device.read(300 * 1024 - 512, &mut back).is_err());
    }
}
