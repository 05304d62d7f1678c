//! Entry points for the `chaosrun-fuzz` package.

use std::error::Error;

use deb822_fast::borrowed::iter_paragraphs_borrowed;
use pgp::composed::CleartextSignedMessage;

use crate::archive::{PackageIndex, deb, mirror, resolve};
use crate::container::{flatten, layers, settings};
use crate::initrd::Initrd;
use crate::packages::alternatives::parse_alternatives;
use crate::{erofs, squashfs};

/// The size limit of a root file system. The real one is more than a fuzzer may allocate.
const ROOT_BYTES: u64 = 1 << 20;

/// Applies layers to an empty tree, and writes it in every format. Returns its paths.
pub fn apply_layers(all: &[Vec<u8>]) -> Result<Vec<String>, Box<dyn Error>> {
    let mut root = Initrd::with_limit(ROOT_BYTES);
    for layer in all {
        layers::apply(&mut root, &layer[..])?;
    }
    let paths = |tree: &Initrd| {
        Vec::from_iter(
            tree.entries()
                .map(|(path, _)| path.escape_ascii().to_string()),
        )
    };
    root.build();
    let file = tempfile::NamedTempFile::new()?;
    erofs::write(&root, file.path())?;
    let written = erofs::read(file.path(), |_| true).expect("a written image is readable");
    assert_eq!(paths(&written), paths(&root));
    squashfs::write(&root, file.path())?;
    Ok(paths(&root))
}

/// Reads an EROFS root disk, as from a recording.
pub fn read_root_disk(image: &[u8]) -> Result<(), Box<dyn Error>> {
    erofs::read_through(std::io::Cursor::new(image), |_| true, |content| content)?;
    Ok(())
}

/// An input that [`read_root_disk`] accepts.
pub fn sample_root_disk() -> Result<Vec<u8>, Box<dyn Error>> {
    let (mut root, file) = (Initrd::new(), tempfile::NamedTempFile::new()?);
    root.file("file", 0o644, vec![1])?;
    root.link("link", "file")?;
    erofs::write(&root, file.path())?;
    Ok(std::fs::read(file.path())?)
}

/// Reads an OCI or Docker archive.
pub fn read_image(archive: &[u8]) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("image.tar");
    std::fs::write(&path, archive)?;
    let (root, config) = flatten(
        Initrd::with_limit(ROOT_BYTES),
        &path,
        dir.path(),
        Some("app:1"),
    )?;
    settings::facts(&config, &root);
    Ok(())
}

/// Reads a package list, and resolves the dependencies of each package.
pub fn resolve_packages(text: &str) -> Result<(), Box<dyn Error>> {
    let mut index = PackageIndex::default();
    index.read(text, "mirror", false)?;
    index.names().next().ok_or("no packages")?;
    for stanza in index.names().flat_map(|name| index.versions(name)) {
        resolve::with_dependencies(&index, &[stanza])?;
    }
    Ok(())
}

/// Reads the `InRelease` file of the suite `stable`, without verifying its signature.
pub fn read_release(text: &str) -> Result<(), Box<dyn Error>> {
    let text = CleartextSignedMessage::from_string(text)?
        .0
        .signed_text()
        .replace("\r\n", "\n");
    let release = iter_paragraphs_borrowed(&text)
        .next()
        .ok_or("no paragraph")??;
    mirror::check_release(&release, "stable", Some(0))?;
    mirror::listed_packages(&release, "main").ok_or("no package list")?;
    Ok(())
}

/// Parses the installation script of a `.deb`, and returns the contents of its files.
pub fn read_package(package: &[u8]) -> std::io::Result<Vec<Vec<u8>>> {
    let script = deb::read_below(package, "control.tar", "postinst")?.concat();
    parse_alternatives(&String::from_utf8_lossy(&script));
    deb::read_below(package, "data.tar", "")
}
