//! Random access to the members of a tar archive or directory by name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Take};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

/// The size limit of a member that is read into memory, in bytes.
const TEXT_BYTES_MAX: u64 = 16 << 20;

/// The longest chain of links that is followed.
const LINK_DEPTH_MAX: usize = 8;

/// A member's position in the archive, or its link target.
pub(super) enum TarMember {
    Content { offset: u64, length: u64 },
    Link(String),
}

/// The files of an image: a tar archive with an index of its members, or an unpacked one.
pub(super) enum ImageFiles {
    Archive(File, BTreeMap<String, TarMember>),
    Directory(PathBuf),
}

/// The path of a regular file below `directory`. Links may not lead out of it.
fn file_in(directory: &Path, name: &str) -> Option<PathBuf> {
    let path = directory.join(normalize(name)).canonicalize().ok()?;
    (path.starts_with(directory.canonicalize().ok()?) && path.is_file()).then_some(path)
}

impl ImageFiles {
    /// Indexes the members without reading their contents.
    pub(super) fn new(file: File) -> Result<Self, String> {
        let mut members = BTreeMap::new();
        let mut archive = tar::Archive::new(&file);
        let entries = archive.entries_with_seek().map_err(|e| e.to_string())?;
        for entry in entries {
            let entry = entry.map_err(|e| format!("the file is not a tar archive: {e}"))?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let kind = entry.header().entry_type();
            let member = if kind.is_symlink() || kind.is_hard_link() {
                let target = entry.link_name_bytes().unwrap_or_default();
                let target = String::from_utf8_lossy(&target).into_owned();
                // Older versions of Docker deduplicate layers with relative symbolic links.
                let dir = name.rsplit_once('/').map_or("", |(dir, _)| dir);
                TarMember::Link(match kind.is_symlink() {
                    true => normalize(&format!("{dir}/{target}")),
                    false => normalize(&target),
                })
            } else {
                TarMember::Content {
                    offset: entry.raw_file_position(),
                    length: entry.size(),
                }
            };
            members.insert(normalize(&name), member);
        }
        Ok(Self::Archive(file, members))
    }

    /// Whether there is a member of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.open(name).is_ok()
    }

    /// The content of a member. If its name is a SHA-256 digest, that is verified.
    pub(super) fn member(&self, name: &str) -> Result<BufReader<Take<File>>, String> {
        let digest = name
            .strip_prefix("blobs/sha256/")
            .or(name.strip_suffix(".json"));
        if let Some(digest) = digest.filter(|digest| digest.len() == 64) {
            super::DigestReader::new(self.open(name)?).verify(digest, name)?;
        }
        self.open(name)
    }

    fn open(&self, name: &str) -> Result<BufReader<Take<File>>, String> {
        let missing = || format!("the archive refers to `{name}`, which is missing");
        let (file, members) = match self {
            Self::Archive(file, members) => (file, members),
            Self::Directory(directory) => {
                let file = File::open(file_in(directory, name).ok_or_else(missing)?);
                return Ok(BufReader::new(
                    file.map_err(|e| e.to_string())?.take(u64::MAX),
                ));
            }
        };
        let mut wanted = normalize(name);
        for _ in 0..LINK_DEPTH_MAX {
            match members.get(&wanted) {
                Some(TarMember::Link(target)) => wanted.clone_from(target),
                Some(&TarMember::Content { offset, length }) => {
                    let mut file = file.try_clone().map_err(|e| e.to_string())?;
                    (file.seek(SeekFrom::Start(offset))).map_err(|e| e.to_string())?;
                    return Ok(BufReader::new(file.take(length)));
                }
                None => break,
            }
        }
        Err(missing())
    }

    /// Reads a small member into memory.
    pub(super) fn text(&self, name: &str) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        let member = self.member(name)?;
        let read = member.take(TEXT_BYTES_MAX).read_to_end(&mut text);
        read.map_err(|e| format!("cannot read `{name}` in the archive: {e}"))?;
        Ok(text)
    }

    /// Parses a small member as JSON.
    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        serde_json::from_slice(&self.text(name)?)
            .map_err(|e| format!("cannot parse `{name}` in the archive: {e}"))
    }
}

/// Removes empty and `.` components from a path, and resolves `..`.
fn normalize(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
