//! Packet capture files: one pcapng file per network, with a size limit, that a resumed run
//! continues.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use chaosrun_vmm::world::World;
use serde::{Deserialize, Serialize};

/// The capture of one network up to a snapshot.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartialCapture {
    bytes: Vec<u8>,
    /// Whether the capture had reached its size limit.
    is_cut: bool,
}

/// Partial captures by network name.
pub(crate) type PartialCaptures = BTreeMap<String, PartialCapture>;

/// The path of a network's capture file.
pub(crate) fn path(dir: &Path, network: &str) -> PathBuf {
    dir.join(format!("{network}.pcapng"))
}

/// Creates a capture file that starts with the bytes captured `before` a snapshot, if any.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn create(
    path: &Path,
    before: Option<&PartialCapture>,
) -> io::Result<Box<dyn Write + Send>> {
    let mut file = CappedWriter::new(
        BufWriter::with_capacity(1 << 17, File::create(path)?),
        MAX_CAPTURE_BYTES,
    );
    if let Some(PartialCapture { bytes, is_cut }) = before {
        file.write_all(bytes)?;
        if *is_cut {
            (file.remaining, file.truncated) = (0, true);
        }
    }
    Ok(Box::new(file))
}

/// Flushes the world's captures and reads them back from `dir`.
///
/// # Errors
/// Fails if a file could not be written or cannot be read.
pub(crate) fn read_partial(world: &mut World, dir: &Path) -> io::Result<PartialCaptures> {
    let mut all = BTreeMap::new();
    for (network, written) in world.flush_captures() {
        let is_cut = match written {
            Ok(()) => false,
            Err(error) if is_cut(error) => true,
            Err(error) => return Err(io::Error::new(error.kind(), error.to_string())),
        };
        let bytes = fs::read(path(dir, &network))?;
        all.insert(network, PartialCapture { bytes, is_cut });
    }
    Ok(all)
}

/// The size limit of one network's capture. Without it, a packet flood would fill the host's disk.
pub const MAX_CAPTURE_BYTES: u64 = 256 << 20;

/// A writer that accepts whole blocks up to a size limit, and nothing after the first block that
/// does not fit.
struct CappedWriter<W> {
    out: W,
    remaining: u64,
    /// Whether the capture was already truncated when the run was resumed.
    truncated: bool,
}

impl<W: Write> CappedWriter<W> {
    fn new(out: W, max: u64) -> Self {
        Self {
            out,
            remaining: max,
            truncated: false,
        }
    }
}

impl<W: Write> Write for CappedWriter<W> {
    fn write(&mut self, block: &[u8]) -> io::Result<usize> {
        self.write_all(block).map(|()| block.len())
    }

    fn write_all(&mut self, block: &[u8]) -> io::Result<()> {
        match self.remaining.checked_sub(block.len() as u64) {
            Some(left) => self.remaining = left,
            None => {
                self.remaining = 0;
                self.out.flush()?;
                return Err(io::Error::other(CaptureTruncated));
            }
        }
        self.out.write_all(block)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()?;
        match self.truncated {
            true => Err(io::Error::other(CaptureTruncated)),
            false => Ok(()),
        }
    }
}

/// The error that marks a capture as having reached its size limit.
#[derive(Debug, thiserror::Error)]
#[error("the capture reached its size limit")]
struct CaptureTruncated;

/// Whether a capture ended because of its size limit rather than an I/O error on the host.
pub(crate) fn is_cut(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|inner| inner.is::<CaptureTruncated>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capped_file_holds_whole_blocks_and_reports_truncation() {
        let mut file = CappedWriter::new(Vec::new(), 10);
        file.write_all(b"1234").expect("the block fits");
        file.write_all(b"5678").expect("the block fits");
        let error = file
            .write_all(b"9abc")
            .expect_err("the block exceeds the limit");
        assert!(is_cut(&error));
        assert!(file.write_all(b"d").is_err());
        assert_eq!(file.out, b"12345678");
    }

    #[test]
    fn a_full_disk_is_not_truncation() {
        assert!(!is_cut(&io::Error::from(io::ErrorKind::StorageFull)));
        assert!(!is_cut(&io::Error::other("something else")));
    }

    #[test]
    fn a_resumed_capture_keeps_its_truncation_point() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = path(dir.path(), "lan");
        let before = |is_cut| PartialCapture {
            bytes: b"1234".to_vec(),
            is_cut,
        };
        let mut file = create(&path, Some(&before(false))).expect("the capture can be created");
        file.write_all(b"56").expect("the block fits");
        file.flush().expect("the capture is not truncated");
        assert_eq!(fs::read(&path).expect("the capture exists"), b"123456");
        let mut file = create(&path, Some(&before(true))).expect("the capture can be created");
        assert!(is_cut(
            &file.flush().expect_err("the capture was already truncated")
        ));
        assert!(is_cut(
            &file
                .write_all(b"5")
                .expect_err("a truncated capture accepts nothing")
        ));
        assert_eq!(fs::read(&path).expect("the capture exists"), b"1234");
    }
}
