//! Atomic replacement of files.

use std::io::{self, Write};
use std::path::Path;

use chaosrun_files::FileAccess;

/// Writes a temporary file and renames it to `path`, so that readers see the old or the new content
/// in full.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(exported) = chaosrun_sandbox::exporter::write(path, bytes) {
        return exported;
    }
    chaosrun_files::replace(path, FileAccess::Shared, |out| {
        out.write_all(bytes)?;
        chaosrun_files::sync(out)
    })
}
