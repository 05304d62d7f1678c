//! Atomic creation of the archives in the cache.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::error::RegistryError;

/// Excludes other threads and processes from `path` until the result is dropped.
pub(crate) fn lock_entry(path: &Path) -> Result<File, RegistryError> {
    let directory = path.parent().unwrap_or(path);
    fs::create_dir_all(directory).map_err(RegistryError::file(directory))?;
    let path = path.with_extension("lock");
    File::create(&path)
        .and_then(|file| file.lock().map(|()| file))
        .map_err(RegistryError::file(&path))
}

/// Returns `archive`. If it is missing, `write` first creates it at a path in an empty scratch directory.
pub(crate) fn get_or_create(
    archive: PathBuf,
    write: impl FnOnce(&Path) -> Result<(), RegistryError>,
) -> Result<PathBuf, RegistryError> {
    if archive.is_file() {
        return Ok(archive);
    }
    let _guard = lock_entry(&archive)?;
    if archive.is_file() {
        return Ok(archive);
    }
    // The name is fixed, so that the next attempt removes what an interrupted one left.
    let scratch = archive.with_extension("partial");
    let _ = fs::remove_dir_all(&scratch);
    fs::create_dir(&scratch).map_err(RegistryError::file(&scratch))?;
    let partial = scratch.join("image.tar");
    let result = write(&partial).and_then(|()| {
        File::open(&partial)
            .and_then(|file| file.sync_all())
            .and_then(|()| fs::rename(&partial, &archive))
            .map_err(RegistryError::file(&partial))
    });
    let _ = fs::remove_dir_all(&scratch);
    result.map(|()| archive)
}
