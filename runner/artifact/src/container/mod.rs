//! Reader of container images in the tar files that `docker save`, `podman save` and `skopeo copy`
//! write.
//!
//! Two formats are supported: Docker's, which has a `manifest.json`, and the OCI image layout,
//! which has an `index.json` (image specification 1.1, "Image Layout"). Layers are applied in
//! order, and `.wh.` whiteouts delete files of lower layers ("Image Layer Filesystem Changeset").

mod archive;
mod ignore;
pub(crate) mod layers;
mod manifest;
mod resolve;
pub(crate) mod settings;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use sha2::{Digest, Sha256};

use crate::error::ArtifactError;
use crate::initrd::{Initrd, SIZE_LIMIT};
use archive::ImageFiles;
pub(super) use resolve::resolve;
pub(super) use settings::ContainerSettings;

/// The path at which a flattened image stores its [`ContainerSettings`].
pub(super) const SETTINGS: &str = ".chaosrun/image.json";

/// Flattens an image into one file system, with its settings at [`SETTINGS`]. A compressed archive
/// is first decompressed into the directory `scratch`.
///
/// # Errors
/// The file cannot be read, is not a container image, is for another architecture, or is too large.
pub(super) fn read(
    path: &Path,
    scratch: &Path,
    tag: Option<&str>,
    as_container: bool,
) -> Result<Initrd, ArtifactError> {
    let (mut root, config) = flatten(Initrd::for_disk(), path, scratch, tag)?;
    let mut settings = ContainerSettings::parse(&config).map_err(invalid(path))?;
    // The file is part of the node's image, which must not change in machine model 1.
    settings.stop_signal.take_if(|_| !as_container);
    root.file(
        SETTINGS,
        0o644,
        serde_json::to_vec(&settings).unwrap_or_default(),
    )?;
    Ok(root)
}

fn invalid(path: &Path) -> impl Fn(String) -> ArtifactError + Copy {
    move |why| ArtifactError::Container {
        image: format!("`{}`", path.display()),
        why,
    }
}

/// An image's file system and the text of its configuration.
pub(crate) fn flatten(
    mut root: Initrd,
    path: &Path,
    scratch: &Path,
    tag: Option<&str>,
) -> Result<(Initrd, Vec<u8>), ArtifactError> {
    let wrong = invalid(path);
    let archive = match path.is_dir() {
        true => ImageFiles::Directory(path.to_owned()),
        false => {
            let file = open_uncompressed(path, scratch).map_err(ArtifactError::io("read", path))?;
            ImageFiles::new(file).map_err(wrong)?
        }
    };
    let image = manifest::image(&archive, tag).map_err(wrong)?;
    let config = archive.text(&image.config).map_err(wrong)?;
    ContainerSettings::parse(&config).map_err(wrong)?;
    let json: serde_json::Value = serde_json::from_slice(&config).unwrap_or_default();
    for (index, name) in image.layers.iter().enumerate() {
        let layer = decompressed(archive.member(name).map_err(wrong)?);
        let mut layer = DigestReader::new(layer.map_err(ArtifactError::io("read", path))?);
        layers::apply(&mut root, &mut layer).map_err(wrong)?;
        if let Some(digest) = json["rootfs"]["diff_ids"][index]
            .as_str()
            .and_then(|id| id.strip_prefix("sha256:"))
        {
            layer.verify(digest, name).map_err(wrong)?;
        }
    }
    Ok((root, config))
}

/// Computes the SHA-256 of what is read through it.
struct DigestReader<R>(R, Sha256);

impl<R: Read> DigestReader<R> {
    fn new(reader: R) -> Self {
        Self(reader, Sha256::new())
    }

    /// Reads the rest of the member `name`, and compares its digest.
    fn verify(mut self, wanted: &str, name: &str) -> Result<(), String> {
        io::copy(&mut self, &mut io::sink())
            .map_err(|error| format!("`{name}` is damaged: {error}"))?;
        let found = String::from_iter(self.1.finalize().iter().map(|byte| format!("{byte:02x}")));
        (found == wanted).then_some(()).ok_or(format!(
            "`{name}` is damaged: its digest is {found}, not {wanted}"
        ))
    }
}

impl<R: Read> Read for DigestReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read(buffer)
            .inspect(|length| self.1.update(&buffer[..*length]))
    }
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
    Xz,
    Bzip2,
}

impl StreamCompression {
    fn detect(reader: &mut impl io::BufRead) -> io::Result<Self> {
        Ok(match reader.fill_buf()? {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [b'B', b'Z', b'h', _, 0x31, 0x41, ..] => Self::Bzip2,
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
        StreamCompression::Xz => {
            Box::new(liblzma::bufread::XzDecoder::new_multi_decoder(stream).take(most))
        }
        StreamCompression::Bzip2 => {
            Box::new(bzip2::bufread::MultiBzDecoder::new(stream).take(most))
        }
        StreamCompression::Zstd => Box::new(zstd::Decoder::with_buffer(stream)?.take(most)),
    })
}
