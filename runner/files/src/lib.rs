//! Atomic writes and text decoding for files on the host.

use std::borrow::Cow;
use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The start of the name of a file that is still being written.
pub const PARTIAL_PREFIX: &str = ".chaosrun-partial-";

/// Who may read a new file.
#[derive(Debug, Clone, Copy)]
pub enum FileAccess {
    /// Only its owner.
    Private = 0o600,
    /// Whoever the umask allows.
    Shared = 0o666,
}

/// Has `write` fill a temporary file, and renames that to `path`. Readers see the old or the new content in
/// full. To survive a power loss, `write` must end with [`sync`].
///
/// # Errors
/// The file cannot be written. `path` is then unchanged.
pub fn replace(
    path: &Path,
    access: FileAccess,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let (file, temporary) = tempfile::Builder::new()
        .prefix(PARTIAL_PREFIX)
        .permissions(Permissions::from_mode(access as u32))
        .tempfile_in(dir.unwrap_or(Path::new(".")))?
        .into_parts();
    let mut out = BufWriter::new(file);
    write(&mut out)?;
    out.flush()?;
    Ok(temporary.persist(path)?)
}

/// Waits until everything that was written is on the disk.
///
/// # Errors
/// The file cannot be written.
pub fn sync(out: &mut BufWriter<File>) -> io::Result<()> {
    out.flush()?;
    out.get_ref().sync_all()
}

/// Decodes a file as UTF-8, or as its byte order mark says.
///
/// # Errors
/// The bytes are invalid in that encoding.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (_, encoding, true) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it is not valid {}", encoding.name()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_only_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        replace(&path, FileAccess::Private, |out| out.write_all(b"old")).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let failed = replace(&path, FileAccess::Shared, |out| {
            out.write_all(b"new")?;
            sync(out)?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for bytes in [
            &b"\xc3\xa9"[..],
            b"\xef\xbb\xbf\xc3\xa9",
            b"\xff\xfe\xe9\0",
            b"\xfe\xff\0\xe9",
        ] {
            assert_eq!(decode(bytes).unwrap(), "é");
        }
        assert_eq!(
            decode(b"\xe9").unwrap_err().to_string(),
            "it is not valid UTF-8"
        );
    }
}
