//! The manifest of an output directory: the list of files that chaosrun wrote there. No other file
//! is overwritten or deleted.
//!
//! Each result directory has its own manifest, so that it can be moved or copied. Manifests are
//! untrusted: an entry cannot escape the directory, either by its name or through symbolic links.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chaosrun_files::PARTIAL_PREFIX;

use super::adopt;
use super::job_files::file_names;

/// The manifest's file name. Each line is a JSON string with a path relative to the directory.
const NAME: &str = chaosrun_artifact::OUTPUT_MANIFEST;

pub(crate) struct OutputManifest {
    dir: PathBuf,
    file: File,
    entries: Mutex<BTreeSet<String>>,
}

impl OutputManifest {
    /// Opens the manifest of a directory, creating both if necessary.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Self::read(dir, open_file(dir)?)
    }

    /// Like [`Self::open`], but holds an exclusive file lock until dropped. Returns `None` if
    /// another process holds the lock.
    pub fn open_locked(dir: &Path) -> io::Result<Option<Self>> {
        let file = open_file(dir)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Ok(None),
            // A file system without locks is still usable.
            Ok(()) | Err(TryLockError::Error(_)) => Self::read(dir, file).map(Some),
        }
    }

    fn read(dir: &Path, mut file: File) -> io::Result<Self> {
        // A killed process may have left a partly written file.
        for name in file_names(dir).filter(|name| name.starts_with(PARTIAL_PREFIX)) {
            let _ = fs::remove_file(dir.join(name));
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let lines = bytes.split(|byte| *byte == b'\n');
        let mut entries: BTreeSet<String> = match bytes.is_empty() {
            true => adopt::files_without_manifest(dir),
            false => lines.flat_map(serde_json::from_slice).collect(),
        };
        // Drop entries whose file is gone, because the user may create a file with that name later.
        entries.retain(|name| matches!(inspect(dir, name), Ok(Some(_))));
        let manifest = Self {
            dir: dir.to_owned(),
            file,
            entries: Mutex::new(entries),
        };
        manifest.save(&manifest.entries())?;
        Ok(manifest)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rewrites the file in place, because the lock is attached to it. The header line
    /// distinguishes an empty manifest from a missing one.
    fn save(&self, entries: &BTreeSet<String>) -> io::Result<()> {
        let mut text = "# chaosrun overwrites and deletes only these files here.\n".to_owned();
        text.extend(entries.iter().map(|name| line(name)));
        self.file.write_all_at(text.as_bytes(), 0)?;
        self.file.set_len(text.len() as u64)
    }

    /// Whether chaosrun wrote this file.
    pub fn owns(&self, name: &str) -> bool {
        self.entries().contains(name)
    }

    /// Whether this is a non-empty file that chaosrun did not write.
    pub fn is_foreign(&self, name: &str) -> bool {
        !self.owns(name) && matches!(inspect(&self.dir, name), Ok(Some(1..)))
    }

    /// Adds a file that is about to be written, creates its parent directories, and returns its
    /// path.
    ///
    /// # Errors
    /// Fails if a file that chaosrun did not write is at that path, or if the name escapes the
    /// directory.
    pub fn claim(&self, name: &str) -> io::Result<PathBuf> {
        let size = inspect(&self.dir, name)?;
        let mut entries = self.entries();
        if !entries.contains(name) {
            if matches!(size, Some(1..)) {
                return Err(foreign());
            }
            let end = self.file.metadata()?.len();
            self.file.write_all_at(line(name).as_bytes(), end)?;
            entries.insert(name.to_owned());
        }
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
        Ok(path)
    }

    /// Deletes the listed files that `unwanted` selects, and any directories that become empty.
    pub fn remove(&self, unwanted: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut entries = self.entries();
        let names = entries.iter().filter(|name| unwanted(name));
        let names: Vec<String> = names.cloned().collect();
        if names.is_empty() {
            return Ok(());
        }
        for name in names {
            if let Ok(Some(_)) = inspect(&self.dir, &name) {
                fs::remove_file(self.dir.join(&name))?;
                let parents = Path::new(&name).ancestors().skip(1);
                for parent in parents.filter(|parent| *parent != Path::new("")) {
                    let _ = fs::remove_dir(self.dir.join(parent));
                }
            }
            entries.remove(&name);
        }
        self.save(&entries)
    }

    /// Deletes all listed files and the manifest, and then the directory if it is empty.
    pub fn remove_all(self) -> io::Result<()> {
        self.remove(|_| true)?;
        fs::remove_file(self.dir.join(NAME))?;
        let _ = fs::remove_dir(&self.dir);
        Ok(())
    }
}

/// Whether a directory has a manifest.
pub(super) fn exists_in(dir: &Path) -> bool {
    dir.join(NAME).is_file()
}

/// The error for a path that is occupied by a file of the user.
pub(super) fn foreign() -> io::Error {
    let why = "the path exists and was not written by chaosrun";
    io::Error::new(io::ErrorKind::AlreadyExists, why)
}

fn line(name: &str) -> String {
    format!("{}\n", serde_json::Value::from(name))
}

fn open_file(dir: &Path) -> io::Result<File> {
    fs::create_dir_all(dir)?;
    let no_follow = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let mut options = File::options();
    options.read(true).write(true).create(true);
    let file = options.custom_flags(no_follow).open(dir.join(NAME))?;
    match file.metadata()?.is_file() {
        true => Ok(file),
        false => Err(foreign()),
    }
}

/// The size of the regular file `name` below `dir`, or `None` if it does not exist.
///
/// # Errors
/// Fails if the name escapes the directory, or if a component is a symbolic link or has the wrong
/// file type.
fn inspect(dir: &Path, name: &str) -> io::Result<Option<u64>> {
    let mut parts = Path::new(name).components().peekable();
    let is_plain = |part| matches!(part, Component::Normal(_));
    if name.is_empty() || name == NAME || !parts.clone().all(is_plain) {
        let why = "the path is outside the output directory";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    let mut path = dir.to_owned();
    while let Some(part) = parts.next() {
        path.push(part);
        match (fs::symlink_metadata(&path), parts.peek()) {
            (Ok(found), None) if found.is_file() => return Ok(Some(found.len())),
            (Ok(found), Some(_)) if found.is_dir() => {}
            (Ok(_), _) => return Err(foreign()),
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => break,
            (Err(error), _) => return Err(error),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn write(manifest: &OutputManifest, name: &str) {
        fs::write(manifest.claim(name).unwrap(), "ours").unwrap();
    }

    #[test]
    fn only_listed_files_are_overwritten_or_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = OutputManifest::open(dir.path()).unwrap();
        for name in ["files/a/b", "files/odd\n\"name", "logs/x"] {
            write(&manifest, name);
        }
        fs::write(dir.path().join("files/mine"), "mine").unwrap();
        let manifest = OutputManifest::open(dir.path()).unwrap();
        assert!(manifest.claim("files/mine").is_err());
        write(&manifest, "files/a/b");
        manifest.remove_all().unwrap();
        let count = |name| fs::read_dir(dir.path().join(name)).unwrap().count();
        assert_eq!((count(""), count("files")), (1, 1));
        assert_eq!(fs::read(dir.path().join("files/mine")).unwrap(), b"mine");
    }

    #[test]
    fn only_partial_files_of_chaosrun_are_cleaned_up() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [".chaosrun-partial-a1b2c3", ".tmpa1b2c3"].map(|name| dir.path().join(name));
        paths
            .iter()
            .for_each(|path| fs::write(path, "half").unwrap());
        OutputManifest::open(dir.path()).unwrap();
        assert_eq!(paths.map(|path| path.exists()), [false, true]);
    }

    #[test]
    fn a_deleted_file_is_no_longer_ours() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = OutputManifest::open(dir.path()).unwrap();
        write(&manifest, "recording.crr");
        manifest.remove(|_| true).unwrap();
        fs::write(dir.path().join("recording.crr"), "a colleague's").unwrap();
        assert!(
            OutputManifest::open(dir.path())
                .unwrap()
                .is_foreign("recording.crr")
        );
    }

    #[test]
    fn a_forged_manifest_cannot_reach_outside() {
        let outer = tempfile::tempdir().unwrap();
        let (dir, secret) = (outer.path().join("out"), outer.path().join("secret"));
        fs::create_dir(&dir).unwrap();
        fs::write(&secret, "secret").unwrap();
        symlink(outer.path(), dir.join("up")).unwrap();
        symlink(&secret, dir.join("link")).unwrap();
        let names = [
            "../secret",
            secret.to_str().unwrap(),
            "up/secret",
            "link",
            "",
        ];
        fs::write(dir.join(NAME), names.map(line).concat()).unwrap();
        let manifest = OutputManifest::open(&dir).unwrap();
        for name in names {
            assert!(manifest.claim(name).is_err(), "{name}");
        }
        manifest.remove_all().unwrap();
        symlink(&secret, dir.join(NAME)).unwrap();
        assert!(OutputManifest::open(&dir).is_err());
        assert_eq!(fs::read(&secret).unwrap(), b"secret");
    }

    #[test]
    fn a_locked_directory_cannot_be_locked_again() {
        let dir = tempfile::tempdir().unwrap();
        let first = OutputManifest::open_locked(dir.path()).unwrap();
        assert!(first.is_some());
        assert!(OutputManifest::open_locked(dir.path()).unwrap().is_none());
    }
}
