//! Compression formats for an initrd.

use std::io::Write;

use flate2::GzBuilder;

use super::InitrdError;

/// The compression of an initrd. Decompression costs the guest about a hundred instructions per
/// byte, so an uncompressed initrd boots fastest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// Uncompressed.
    #[default]
    None,
    /// gzip (RFC 1952), without a file name or timestamp.
    Gzip,
    /// Zstandard (RFC 8878), in one frame whose window every kernel accepts.
    Zstd,
}

impl Compression {
    /// Compresses an archive in this format.
    pub(super) fn apply(self, archive: Vec<u8>) -> Result<Vec<u8>, InitrdError> {
        let compressed = match self {
            Self::None => Ok(archive),
            Self::Gzip => gzip(&archive),
            // Level 9 has a window of 4 MiB; the kernel's limit is 128 MiB.
            Self::Zstd => zstd::bulk::compress(&archive, 9),
        };
        compressed.map_err(|source| InitrdError::Compress { source })
    }
}

fn gzip(archive: &[u8]) -> std::io::Result<Vec<u8>> {
    // OS code 255 is "unknown", so that the output does not depend on the host.
    let builder = GzBuilder::new().mtime(0).operating_system(255);
    let mut writer = builder.write(Vec::new(), flate2::Compression::new(6));
    writer.write_all(archive)?;
    writer.finish()
}
