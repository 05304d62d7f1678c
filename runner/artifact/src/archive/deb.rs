//! Reader of Debian binary packages: an `ar` archive of two tar files (deb(5)).

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::Path;

use deb822_fast::borrowed::iter_paragraphs_borrowed;

use crate::error::ArtifactError;

/// The most bytes that are read into memory from one package.
const READ_MAX: u64 = 64 << 20;

/// A file name for a package. It sorts like apt's `NAME_VERSION_ARCH.deb`, which matters because a later
/// package overwrites the files of an earlier one.
pub(super) fn file_name(package: &str) -> String {
    format!("{}_.deb", package.replace('/', "_"))
}

/// The package that a downloaded file belongs to, according to the file's name.
pub(crate) fn package_name(file: &Path) -> &str {
    let name = file.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.split('_').next())
        .unwrap_or_default()
}

/// Unpacks a package's files below `root`, with their permissions.
pub(crate) fn unpack(package: &Path, root: &Path) -> Result<(), ArtifactError> {
    let unpack = || {
        fs::create_dir_all(root)?;
        member(BufReader::new(File::open(package)?), "data.tar", |tar| {
            tar.set_preserve_permissions(true);
            tar.unpack(root)
        })
    };
    unpack().map_err(ArtifactError::io("unpack", package))
}

/// A package's `postinst` script; empty if it has none.
pub(crate) fn postinst(package: &Path) -> Result<String, ArtifactError> {
    control_file(package, "postinst")
}

/// A package's `Depends` field; empty if it has none.
pub(crate) fn depends(package: &Path) -> Result<String, ArtifactError> {
    let control = control_file(package, "control")?;
    let paragraph = iter_paragraphs_borrowed(&control)
        .next()
        .and_then(Result::ok);
    let depends = paragraph.and_then(|paragraph| Some(paragraph.get("Depends")?.join(" ")));
    Ok(depends.unwrap_or_default())
}

fn control_file(package: &Path, name: &str) -> Result<String, ArtifactError> {
    let read = || read_below(BufReader::new(File::open(package)?), "control.tar", name);
    let parts = read().map_err(ArtifactError::io("read", package))?;
    Ok(String::from_utf8_lossy(&parts.concat()).into_owned())
}

/// The contents of the regular files below a directory of a package.
pub(super) fn files(package: &[u8], directory: &str) -> io::Result<Vec<Vec<u8>>> {
    read_below(package, "data.tar", directory)
}

pub(crate) fn read_below(package: impl Read, name: &str, prefix: &str) -> io::Result<Vec<Vec<u8>>> {
    member(package, name, |tar| {
        let mut found = Vec::new();
        let mut left = READ_MAX;
        for entry in tar.entries()? {
            let entry = entry?;
            let path = entry.path()?;
            let is_wanted = path.strip_prefix(".").unwrap_or(&path).starts_with(prefix);
            if is_wanted && entry.header().entry_type().is_file() {
                let mut bytes = Vec::new();
                left -= entry.take(left).read_to_end(&mut bytes)? as u64;
                found.push(bytes);
            }
        }
        Ok(found)
    })
}

/// Passes the tar file whose name starts with `name` to `read`.
///
/// Packages have no long member names. The `ar` crate trusts the offsets and sizes of such names, so it
/// cannot read the keyring's package, which no signature has vouched for yet.
fn member<T>(
    mut package: impl Read,
    name: &str,
    read: impl FnOnce(&mut tar::Archive<Box<dyn Read + '_>>) -> io::Result<T>,
) -> io::Result<T> {
    let damaged = || io::Error::other("the package is not a valid `ar` archive");
    let mut magic = [0; 8];
    let mut header = [0; 60];
    package.read_exact(&mut magic)?;
    if magic != *b"!<arch>\n" {
        return Err(damaged());
    }
    while package.read(&mut header[..1])? > 0 {
        package.read_exact(&mut header[1..])?;
        let [own, size] =
            [0..16, 48..58].map(|field| String::from_utf8_lossy(header[field].trim_ascii()));
        let size: u64 = size.parse().map_err(|_| damaged())?;
        if own.starts_with(name) {
            let tar = decompress(own.trim_end_matches('/'), package.take(size))?;
            return read(&mut tar::Archive::new(tar));
        }
        io::copy(
            &mut package.by_ref().take(size.next_multiple_of(2)),
            &mut io::sink(),
        )?;
    }
    Err(io::Error::other(format!("the package has no {name}")))
}

/// Decompresses by the extension of `name`.
pub(super) fn decompress<'a>(name: &str, input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let extension = Path::new(name).extension().and_then(|text| text.to_str());
    Ok(match extension {
        None | Some("tar") => Box::new(input),
        Some("gz") => Box::new(flate2::read::MultiGzDecoder::new(input)),
        Some("xz") => Box::new(liblzma::read::XzDecoder::new_multi_decoder(input)),
        Some("zst") => Box::new(zstd::Decoder::new(input)?),
        Some(_) => {
            return Err(io::Error::other(format!(
                "{name} uses an unsupported compression format"
            )));
        }
    })
}
