//! Atomic replacement of files.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::report::write::PARTIAL_PREFIX;

/// Writes a temporary file and renames it to `path`, so that readers see the old or the new content
/// in full.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(exported) = chaosrun_sandbox::exporter::write(path, bytes) {
        return exported;
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    // Temporary files default to mode 0600. Use the umask instead, as the reports do.
    let mut file = tempfile::Builder::new()
        .prefix(PARTIAL_PREFIX)
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(dir.unwrap_or(Path::new(".")))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}
