//! A copy of some of the host's files at their own paths, with the shared libraries that they need.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use super::CrashTestError;
use crate::input_dir::INPUT_PREFIX;

/// The limits on a copy, which the node keeps in memory.
const MAX_BYTES: u64 = 2 << 30;
const MAX_FILES: usize = 100_000;
/// The limit of Linux on the symbolic links in one path.
const MAX_LINKS: u32 = 40;

pub(super) struct StagedRoot {
    root: PathBuf,
    /// The copied files, directories and links, by their path on the host.
    copied: BTreeSet<PathBuf>,
    /// The ELF files whose libraries have not been copied yet.
    programs: Vec<PathBuf>,
    pub bytes: u64,
}

/// Up to the first `limit` bytes of a file.
pub(super) fn start_of(path: &Path, limit: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    _ = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    bytes
}

impl StagedRoot {
    pub fn new(root: &Path) -> Result<Self, CrashTestError> {
        let root = root.canonicalize().map_err(CrashTestError::at(root))?;
        Ok(Self {
            root,
            copied: BTreeSet::new(),
            programs: Vec::new(),
            bytes: 0,
        })
    }

    /// Where the copy of an absolute path is.
    pub fn place(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Copies the links and directories on the way to `path`, and returns where it leads.
    fn follow(&mut self, path: &Path, links: u32) -> Result<PathBuf, CrashTestError> {
        let mut real = PathBuf::from("/");
        for part in path.components() {
            match part {
                Component::ParentDir => _ = real.pop(),
                Component::Normal(name) => real.push(name),
                _ => {}
            }
            let place = self.place(&real);
            match fs::read_link(&real) {
                Ok(target) if links < MAX_LINKS => {
                    if self.copied.insert(real.clone()) {
                        symlink(&target, &place).map_err(CrashTestError::at(&place))?;
                    }
                    real = self.follow(&real.with_file_name(target), links + 1)?;
                }
                Err(_) if real.is_dir() => {
                    fs::create_dir_all(&place).map_err(CrashTestError::at(&place))?
                }
                _ => {}
            }
        }
        Ok(real)
    }

    /// Whether an entry of a directory leads to the copy itself, or to the reports beside it.
    fn is_output(&self, entry: &Path) -> bool {
        let (Some(out), Ok(real)) = (self.root.ancestors().nth(2), entry.canonicalize()) else {
            return false;
        };
        let first = real.strip_prefix(out).ok().map(|rest| rest.iter().next());
        first.is_some_and(|name| {
            name.is_none_or(|it| it.as_encoded_bytes().starts_with(INPUT_PREFIX.as_bytes()))
        }) || real.starts_with(&self.root)
    }

    /// Copies a file or directory, without the entries that `skips` selects.
    pub fn add(
        &mut self,
        path: &Path,
        skips: &dyn Fn(&Path) -> bool,
    ) -> Result<(), CrashTestError> {
        let real = self.follow(path, 0)?;
        let Ok(metadata) = real.metadata() else {
            return Ok(());
        };
        if !self.copied.insert(real.clone()) {
            return Ok(());
        }
        self.bytes += metadata.len();
        if self.bytes > MAX_BYTES || self.copied.len() > MAX_FILES {
            let problem = format!(
                "with `{}`, the programs have over 2 GiB or 100,000 files",
                path.display()
            );
            return Err(CrashTestError::Usage {
                problem,
                help: "name fewer files, or use `--image`",
            });
        }
        if metadata.is_dir() {
            let entries = fs::read_dir(&real).map_err(CrashTestError::at(&real))?;
            let paths = entries.flatten().map(|entry| entry.path());
            let wanted = Vec::from_iter(paths.filter(|path| !skips(path) && !self.is_output(path)));
            return wanted.iter().try_for_each(|path| self.add(path, skips));
        }
        if metadata.is_file() {
            fs::copy(&real, self.place(&real)).map_err(CrashTestError::at(&real))?;
            self.programs
                .extend((start_of(&real, 4) == b"\x7fELF").then_some(real));
        }
        Ok(())
    }

    /// The files that have been copied.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.copied.iter().map(PathBuf::as_path)
    }

    /// Copies the libraries of all programs so far, as the host's loader finds them.
    pub fn add_libraries(&mut self, converts_text: bool) -> Result<(), CrashTestError> {
        for programs in std::mem::take(&mut self.programs).chunks(200) {
            // It fails for static programs, and still lists the others.
            let listing = Command::new("ldd")
                .args(programs)
                .output()
                .map_err(CrashTestError::at(Path::new("ldd")))?;
            for line in String::from_utf8_lossy(&listing.stdout).lines() {
                let path = line
                    .rsplit("=> ")
                    .next()
                    .and_then(|rest| Some(rest.trim().rsplit_once(" (0x")?.0));
                if let Some(path) = path.filter(|path| path.starts_with('/')) {
                    self.add(Path::new(path), &|_| false)?;
                }
            }
        }
        self.add_late_libraries(converts_text)?;
        self.add(Path::new("/etc/ld.so.cache"), &|_| false)
    }

    /// Copies what glibc loads only when it is first needed: the unwinder, and the modules of `iconv`.
    fn add_late_libraries(&mut self, converts_text: bool) -> Result<(), CrashTestError> {
        let Some(glibc) = self
            .paths()
            .find(|it| it.ends_with("libc.so.6"))
            .map(Path::to_owned)
        else {
            return Ok(());
        };
        self.add(&glibc.with_file_name("libgcc_s.so.1"), &|_| false)?;
        match converts_text {
            true => self.add(&glibc.with_file_name("gconv"), &|_| false),
            false => Ok(()),
        }
    }
}
