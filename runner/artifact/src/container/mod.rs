//! Reader of container images in the tar files that `docker save`, `podman save` and `skopeo copy`
//! write.
//!
//! Two formats are supported: Docker's, which has a `manifest.json`, and the OCI image layout,
//! which has an `index.json` (image specification 1.1, "Image Layout"). Layers are applied in
//! order, and `.wh.` whiteouts delete files of lower layers ("Image Layer Filesystem Changeset").

mod archive;
mod layers;
mod manifest;
mod settings;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use crate::error::ArtifactError;
use crate::initrd::{Initrd, SIZE_LIMIT};
use archive::TarIndex;
pub(super) use settings::ContainerSettings;

/// The path at which a flattened image stores its [`ContainerSettings`].
pub(super) const SETTINGS: &str = ".chaosrun/image.json";

/// Flattens an image into one file system, with its settings at [`SETTINGS`]. A compressed archive
/// is first decompressed into the directory `scratch`.
///
/// # Errors
/// The file cannot be read, is not a container image, is for another architecture, or is too large.
pub(super) fn read(path: &Path, scratch: &Path) -> Result<Initrd, ArtifactError> {
    let wrong = |why| ArtifactError::Container {
        what: format!("`{}`", path.display()),
        why,
    };
    let file = open_uncompressed(path, scratch).map_err(ArtifactError::io("read", path))?;
    let archive = TarIndex::new(file).map_err(wrong)?;
    let image = manifest::image(&archive).map_err(wrong)?;
    let settings =
        ContainerSettings::parse(&archive.text(&image.config).map_err(wrong)?).map_err(wrong)?;
    let mut root = Initrd::for_disk();
    for layer in &image.layers {
        let layer = decompressed(archive.member(layer).map_err(wrong)?);
        let layer = layer.map_err(ArtifactError::io("read", path))?;
        layers::apply(&mut root, layer).map_err(wrong)?;
    }
    let settings = serde_json::to_vec(&settings).unwrap_or_default();
    root.file(SETTINGS, 0o644, settings)?;
    Ok(root)
}

/// Opens the archive, decompressing it into a temporary file if necessary.
fn open_uncompressed(path: &Path, scratch: &Path) -> io::Result<File> {
    let mut file = File::open(path)?;
    if StreamCompression::detect(&mut BufReader::new(&file))? == StreamCompression::None {
        file.rewind()?;
        return Ok(file);
    }
    file.rewind()?;
    let mut unpacked = tempfile::tempfile_in(scratch)?;
    io::copy(&mut decompressed(BufReader::new(file))?, &mut unpacked)?;
    unpacked.rewind()?;
    Ok(unpacked)
}

/// A stream's compression format, detected from its magic number.
#[derive(PartialEq, Eq)]
enum StreamCompression {
    None,
    Gzip,
    Zstd,
}

impl StreamCompression {
    fn detect(reader: &mut impl io::BufRead) -> io::Result<Self> {
        Ok(match reader.fill_buf()? {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Zstd,
            _ => Self::None,
        })
    }
}

/// Decompresses a stream. The output is capped at twice the initrd size limit.
fn decompressed<'a>(mut stream: impl io::BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let most = 2 * SIZE_LIMIT;
    Ok(match StreamCompression::detect(&mut stream)? {
        StreamCompression::None => Box::new(stream.take(most)),
        // A gzip stream may consist of several concatenated members.
        StreamCompression::Gzip => {
            Box::new(flate2::bufread::MultiGzDecoder::new(stream).take(most))
        }
        StreamCompression::Zstd => Box::new(zstd::Decoder::with_buffer(stream)?.take(most)),
    })
}
