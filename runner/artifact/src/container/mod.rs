//! Images of containers, as `docker save`, `podman save` and `skopeo copy` write them into one file: a tar
//! archive with layers, and a description of what is started how.
//!
//! Two forms are read: Docker's, which has a `manifest.json`, and the image layout of the Open Container
//! Initiative, which has an `index.json` (image specification 1.1, "Image Layout"). Layers lie one over the
//! other, and names that begin with `.wh.` take away what is below ("Image Layer Filesystem Changeset").

mod archive;
mod layers;
mod manifest;
mod settings;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use super::error::ArtifactError;
use super::initrd::{Initrd, SIZE_LIMIT};
use archive::TarIndex;
pub(super) use settings::ContainerSettings;

/// Where a file system keeps the settings of the image that it was made of.
pub(super) const SETTINGS: &str = ".chaosrun/image.json";

/// Reads an image into one file system, with its settings at [`SETTINGS`]. What is compressed as a whole is
/// unpacked into the directory `scratch` first.
///
/// # Errors
/// The file can't be read, is no such image, is for another processor, or has too much in it.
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

/// The archive itself, if it is compressed in a file of its own.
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

/// How something is compressed, by what it begins with.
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

/// What is in a stream, of which no more is read than an image can have in all.
fn decompressed<'a>(mut stream: impl io::BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let most = 2 * SIZE_LIMIT;
    Ok(match StreamCompression::detect(&mut stream)? {
        StreamCompression::None => Box::new(stream.take(most)),
        // A stream may consist of several, one behind the other.
        StreamCompression::Gzip => {
            Box::new(flate2::bufread::MultiGzDecoder::new(stream).take(most))
        }
        StreamCompression::Zstd => Box::new(zstd::Decoder::with_buffer(stream)?.take(most)),
    })
}
