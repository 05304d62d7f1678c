//! The traffic of networks in files of the host: how much of it is recorded, and how that goes on in a run
//! that begins in the middle.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use chaosrun_vmm::world::World;
use serde::{Deserialize, Serialize};

/// What was recorded of a network up to a moment.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartialCapture {
    bytes: Vec<u8>,
    /// Whether there was more than is recorded.
    is_cut: bool,
}

/// What was recorded so far, by the names of the networks.
pub(super) type PartialCaptures = BTreeMap<String, PartialCapture>;

/// The file of a network's traffic.
pub(super) fn path(dir: &Path, network: &str) -> PathBuf {
    dir.join(format!("{network}.pcapng"))
}

/// A new file for the traffic of a network, in which there is what was recorded `before`.
///
/// # Errors
/// It can't be written.
pub(super) fn create(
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

/// What a world has recorded in a folder so far.
///
/// # Errors
/// A file could not be written, or can't be read.
pub(super) fn read_partial(world: &mut World, dir: &Path) -> io::Result<PartialCaptures> {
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

/// The most bytes of a network's traffic that are recorded. A flood would fill the host's disk.
pub(super) const MAX_CAPTURE_BYTES: u64 = 256 << 20;

/// A file that takes whole blocks up to a number of bytes, and nothing after the first that does not fit.
struct CappedWriter<W> {
    out: W,
    remaining: u64,
    /// Whether something did not fit before this was made.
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

/// There is more traffic than is recorded.
#[derive(Debug, thiserror::Error)]
#[error("there is more of it than is recorded")]
struct CaptureTruncated;

/// Whether a recording ended because it is as long as it may be, and not by a failure of the host.
pub(super) fn is_cut(error: &io::Error) -> bool {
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
        file.write_all(b"1234").expect("there is room");
        file.write_all(b"5678").expect("there is room");
        let error = file.write_all(b"9abc").expect_err("there is none");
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
        let dir = tempfile::tempdir().expect("a folder can be made");
        let path = path(dir.path(), "lan");
        let before = |is_cut| PartialCapture {
            bytes: b"1234".to_vec(),
            is_cut,
        };
        let mut file = create(&path, Some(&before(false))).expect("there is room");
        file.write_all(b"56").expect("there is room");
        file.flush().expect("nothing is cut");
        assert_eq!(fs::read(&path).expect("it is there"), b"123456");
        let mut file = create(&path, Some(&before(true))).expect("there is room");
        assert!(is_cut(&file.flush().expect_err("something did not fit")));
        assert!(is_cut(&file.write_all(b"5").expect_err("nor does this")));
        assert_eq!(fs::read(&path).expect("it is there"), b"1234");
    }
}
