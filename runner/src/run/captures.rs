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
pub(super) struct Traffic {
    bytes: Vec<u8>,
    /// Whether there was more than is recorded.
    is_cut: bool,
}

/// What was recorded so far, by the names of the networks.
pub(super) type Traffics = BTreeMap<String, Traffic>;

/// The file of a network's traffic.
pub(super) fn path(folder: &Path, network: &str) -> PathBuf {
    folder.join(format!("{network}.pcapng"))
}

/// A new file for the traffic of a network, in which there is what was recorded `before`.
///
/// # Errors
/// It can't be written.
pub(super) fn begin(path: &Path, before: Option<&Traffic>) -> io::Result<Box<dyn Write + Send>> {
    let mut file = Capped::new(
        BufWriter::with_capacity(1 << 17, File::create(path)?),
        CAPTURE_MAX,
    );
    if let Some(Traffic { bytes, is_cut }) = before {
        file.write_all(bytes)?;
        if *is_cut {
            (file.left, file.is_cut) = (0, true);
        }
    }
    Ok(Box::new(file))
}

/// What a world has recorded in a folder so far.
///
/// # Errors
/// A file could not be written, or can't be read.
pub(super) fn so_far(world: &mut World, folder: &Path) -> io::Result<Traffics> {
    let mut all = BTreeMap::new();
    for (network, written) in world.flush_captures() {
        let is_cut = match written {
            Ok(()) => false,
            Err(error) if is_cut(error) => true,
            Err(error) => return Err(io::Error::new(error.kind(), error.to_string())),
        };
        let bytes = fs::read(path(folder, &network))?;
        all.insert(network, Traffic { bytes, is_cut });
    }
    Ok(all)
}

/// The most bytes of a network's traffic that are recorded. A flood would fill the host's disk.
pub(super) const CAPTURE_MAX: u64 = 256 << 20;

/// A file that takes whole blocks up to a number of bytes, and nothing after the first that does not fit.
struct Capped<W> {
    out: W,
    left: u64,
    /// Whether something did not fit before this was made.
    is_cut: bool,
}

impl<W: Write> Capped<W> {
    fn new(out: W, most: u64) -> Self {
        Self {
            out,
            left: most,
            is_cut: false,
        }
    }
}

impl<W: Write> Write for Capped<W> {
    fn write(&mut self, block: &[u8]) -> io::Result<usize> {
        self.write_all(block).map(|()| block.len())
    }

    fn write_all(&mut self, block: &[u8]) -> io::Result<()> {
        match self.left.checked_sub(block.len() as u64) {
            Some(left) => self.left = left,
            None => {
                self.left = 0;
                self.out.flush()?;
                return Err(io::Error::other(IsCut));
            }
        }
        self.out.write_all(block)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()?;
        match self.is_cut {
            true => Err(io::Error::other(IsCut)),
            false => Ok(()),
        }
    }
}

/// There is more traffic than is recorded.
#[derive(Debug, thiserror::Error)]
#[error("there is more of it than is recorded")]
struct IsCut;

/// Whether a recording ended because it is as long as it may be, and not by a failure of the host.
pub(super) fn is_cut(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<IsCut>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capped_file_has_whole_blocks_and_says_that_it_is_cut() {
        let mut file = Capped::new(Vec::new(), 10);
        file.write_all(b"1234").expect("there is room");
        file.write_all(b"5678").expect("there is room");
        let error = file.write_all(b"9abc").expect_err("there is none");
        assert!(is_cut(&error));
        assert!(file.write_all(b"d").is_err());
        assert_eq!(file.out, b"12345678");
    }

    #[test]
    fn a_full_disk_is_no_cut() {
        assert!(!is_cut(&io::Error::from(io::ErrorKind::StorageFull)));
        assert!(!is_cut(&io::Error::other("something else")));
    }

    #[test]
    fn a_recording_that_goes_on_ends_where_it_would_have_ended() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = path(folder.path(), "lan");
        let before = |is_cut| Traffic {
            bytes: b"1234".to_vec(),
            is_cut,
        };
        let mut file = begin(&path, Some(&before(false))).expect("there is room");
        file.write_all(b"56").expect("there is room");
        file.flush().expect("nothing is cut");
        assert_eq!(fs::read(&path).expect("it is there"), b"123456");
        let mut file = begin(&path, Some(&before(true))).expect("there is room");
        assert!(is_cut(&file.flush().expect_err("something did not fit")));
        assert!(is_cut(&file.write_all(b"5").expect_err("nor does this")));
        assert_eq!(fs::read(&path).expect("it is there"), b"1234");
    }
}
