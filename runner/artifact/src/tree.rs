//! Content hashes of directory trees.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use blake3::{Hash, Hasher};

use chaosrun_language::plan::artifacts::ArtifactLookupError;

use crate::initrd;

/// How many files a tree may have.
const MAX_TREE_FILES: usize = 1_000_000;

/// The file attributes that a tree hash covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeHashDetail {
    /// Names, contents, symbolic links and the executable bit: everything that affects a compiler.
    Sources,
    /// Also permission bits, device numbers, FIFOs and hard links: everything that a guest can see.
    FileSystem,
}

/// Hashes the entries of a tree that `wanted` accepts, in name order, and returns the hash and the
/// total file size. Timestamps, owners and hard links from outside the tree are ignored. Symbolic
/// links are not followed.
///
/// # Errors
/// An entry cannot be read or is a socket, or the tree is too large.
pub(super) fn hash_tree(
    root: &Path,
    detail: TreeHashDetail,
    wanted: &dyn Fn(&Path) -> bool,
) -> Result<(String, u64), ArtifactLookupError> {
    let mut walk = TreeHasher {
        root,
        detail,
        hasher: Hasher::new(),
        total: 0,
        linked: BTreeMap::new(),
    };
    let mut files = 0usize;
    let mut dirs: Vec<PathBuf> = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let mut entries: Vec<_> = std::fs::read_dir(&dir)
            .and_then(Iterator::collect)
            .map_err(read_error(&dir))?;
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            if !wanted(&path) {
                continue;
            }
            files += 1;
            if files > MAX_TREE_FILES {
                return Err(ArtifactLookupError::Wrong(format!(
                    "it has more than {MAX_TREE_FILES} files"
                )));
            }
            let meta = std::fs::symlink_metadata(&path).map_err(read_error(&path))?;
            walk.entry(&path, &meta)?;
            if meta.is_dir() {
                dirs.push(path);
            }
        }
    }
    Ok((walk.hasher.finalize().to_hex().to_string(), walk.total))
}

/// The state of a tree hash in progress.
struct TreeHasher<'a> {
    root: &'a Path,
    detail: TreeHashDetail,
    hasher: Hasher,
    /// The total file size, counting hard links once.
    total: u64,
    /// The first path of each hard-linked file, by device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl TreeHasher<'_> {
    fn entry(&mut self, path: &Path, meta: &Metadata) -> Result<(), ArtifactLookupError> {
        let (kind, content) = match self.first_name(path, meta) {
            Some(first) => ("h", blake3::hash(first.as_os_str().as_bytes())),
            None if meta.is_dir() => ("d", blake3::hash(b"")),
            None if meta.is_symlink() => {
                let target = std::fs::read_link(path).map_err(read_error(path))?;
                ("l", blake3::hash(target.as_os_str().as_bytes()))
            }
            None if meta.is_file() => {
                let kind = if meta.mode() & 0o111 != 0 { "x" } else { "f" };
                (kind, self.file(path, meta)?)
            }
            None if self.detail == TreeHashDetail::Sources => return Ok(()),
            None => special(self.relative(path), meta)?,
        };
        let name = self.relative(path).as_os_str().as_bytes();
        self.hasher.update(&(name.len() as u64).to_le_bytes());
        self.hasher.update(name);
        self.hasher.update(kind.as_bytes());
        if self.detail == TreeHashDetail::FileSystem {
            self.hasher
                .update(&(meta.mode() as u16 & 0o7777).to_le_bytes());
        }
        self.hasher.update(content.as_bytes());
        Ok(())
    }

    /// The earlier path of a hard-linked file, if there is one and `detail` covers hard links.
    fn first_name(&mut self, path: &Path, meta: &Metadata) -> Option<PathBuf> {
        if self.detail == TreeHashDetail::Sources || !initrd::is_linked(meta) {
            return None;
        }
        let inode = (meta.dev(), meta.ino());
        if let Some(first) = self.linked.get(&inode) {
            return Some(first.clone());
        }
        let relative = self.relative(path).to_owned();
        self.linked.insert(inode, relative);
        None
    }

    /// Hashes a regular file. The size limit is checked first, because a sparse file can be huge.
    fn file(&mut self, path: &Path, meta: &Metadata) -> Result<Hash, ArtifactLookupError> {
        let most = match self.detail {
            TreeHashDetail::Sources => u64::MAX,
            TreeHashDetail::FileSystem => initrd::DISK_LIMIT,
        };
        if self.total.saturating_add(meta.len()) > most {
            return Err(ArtifactLookupError::Wrong(format!(
                "`{}` makes the tree larger than {} GiB; put large files on a separate `disk`",
                self.relative(path).display(),
                most >> 30
            )));
        }
        let (hash, size) = hash_file(path).map_err(read_error(path))?;
        self.total += size;
        Ok(hash)
    }

    fn relative<'p>(&self, path: &'p Path) -> &'p Path {
        path.strip_prefix(self.root).unwrap_or(path)
    }
}

/// The type tag and hash of a device or FIFO.
fn special(name: &Path, meta: &Metadata) -> Result<(&'static str, Hash), ArtifactLookupError> {
    let kind = meta.file_type();
    let number = blake3::hash(&meta.rdev().to_le_bytes());
    if kind.is_char_device() {
        Ok(("c", number))
    } else if kind.is_block_device() {
        Ok(("b", number))
    } else if kind.is_fifo() {
        Ok(("p", blake3::hash(b"")))
    } else {
        Err(ArtifactLookupError::Wrong(format!(
            "`{}` is a socket, which cannot be copied into a guest",
            name.display()
        )))
    }
}

pub(super) fn reason(e: &std::io::Error) -> String {
    match e.kind() {
        std::io::ErrorKind::NotFound => "no such file or directory".into(),
        std::io::ErrorKind::PermissionDenied => "permission denied".into(),
        _ => e.to_string(),
    }
}

pub(super) fn hash_file(path: &Path) -> std::io::Result<(blake3::Hash, u64)> {
    let mut file = std::fs::File::open(path)?;
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((hasher.finalize(), hasher.count())),
            n => hasher.update(&buffer[..n]),
        };
    }
}

fn read_error(path: &Path) -> impl FnOnce(std::io::Error) -> ArtifactLookupError {
    let path = path.display().to_string();
    move |e| ArtifactLookupError::Missing(format!("cannot read `{path}`: {}", reason(&e)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::os::unix::net::UnixListener;

    use super::*;

    /// Hashes a tree with the files `a` and `b` after applying `change` to it.
    fn hash(change: impl Fn(&Path)) -> Result<(String, u64), ArtifactLookupError> {
        hash_with(TreeHashDetail::FileSystem, change)
    }

    fn hash_with(
        detail: TreeHashDetail,
        change: impl Fn(&Path),
    ) -> Result<(String, u64), ArtifactLookupError> {
        let root = tempfile::tempdir().unwrap();
        for (name, mode) in [("a", 0o755), ("b", 0o644)] {
            let path = root.path().join(name);
            fs::write(&path, "content").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        change(root.path());
        hash_tree(root.path(), detail, &|_| true)
    }

    fn link(root: &Path, from: &str, to: &str) {
        fs::hard_link(root.join(from), root.join(to)).unwrap();
    }

    fn copy(root: &Path, from: &str, to: &str) {
        fs::copy(root.join(from), root.join(to)).unwrap();
    }

    #[test]
    fn a_hard_link_is_something_else_than_a_copy() {
        let linked = hash(|root| link(root, "a", "c")).unwrap();
        let copied = hash(|root| copy(root, "a", "c")).unwrap();
        assert_ne!(linked.0, copied.0);
        assert_eq!((linked.1, copied.1), (14, 21), "contents count once");
    }

    #[test]
    fn which_of_a_files_names_came_first_makes_no_difference() {
        let names = |first: &'static str, second: &'static str| {
            hash(move |root| {
                fs::rename(root.join("a"), root.join(first)).unwrap();
                link(root, first, second);
            })
            .unwrap()
        };
        assert_eq!(names("x", "y"), names("y", "x"));
    }

    #[test]
    fn which_files_are_linked_makes_a_difference() {
        let of_a = hash(|root| {
            fs::set_permissions(root.join("b"), fs::Permissions::from_mode(0o755)).unwrap();
            link(root, "a", "c");
        });
        let of_b = hash(|root| {
            fs::set_permissions(root.join("b"), fs::Permissions::from_mode(0o755)).unwrap();
            link(root, "b", "c");
        });
        assert_ne!(of_a.unwrap().0, of_b.unwrap().0);
    }

    #[test]
    fn a_name_outside_of_the_tree_makes_no_difference() {
        let outside = tempfile::tempdir().unwrap();
        let linked = hash(|root| {
            fs::hard_link(root.join("a"), outside.path().join("other")).unwrap();
        });
        assert_eq!(linked, hash(|_| ()));
    }

    #[test]
    fn all_permission_bits_count_for_a_guest_and_one_for_a_compiler() {
        let private = |root: &Path| {
            fs::set_permissions(root.join("b"), fs::Permissions::from_mode(0o600)).unwrap();
        };
        assert_ne!(hash(private), hash(|_| ()));
        let sources = hash_with(TreeHashDetail::Sources, |_| ());
        assert_eq!(hash_with(TreeHashDetail::Sources, private), sources);
        let linked = hash_with(TreeHashDetail::Sources, |root| {
            link(root, "a", "c");
        });
        let copied = hash_with(TreeHashDetail::Sources, |root| {
            copy(root, "a", "c");
        });
        assert_eq!(linked, copied);
    }

    #[test]
    fn the_target_of_a_symbolic_link_counts() {
        let to = |target: &'static str| hash(move |root| symlink(target, root.join("l")).unwrap());
        assert_ne!(to("a"), to("b"));
    }

    #[test]
    fn what_no_guest_can_have_is_refused_by_name_without_reading_it() {
        let huge = hash(|root| {
            let file = fs::File::create(root.join("huge")).unwrap();
            file.set_len(1 << 40).unwrap();
        });
        assert!(matches!(&huge, Err(ArtifactLookupError::Wrong(why)) if why.contains("`huge`")));
        let socket = hash(|root| drop(UnixListener::bind(root.join("socket")).unwrap()));
        assert!(
            matches!(&socket, Err(ArtifactLookupError::Wrong(why)) if why.contains("`socket`"))
        );
    }
}
