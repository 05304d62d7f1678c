//! Members of a tar archive by their names.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Take};

use serde::de::DeserializeOwned;

/// The most bytes of a text that is read as a whole.
const TEXT_BYTES_MAX: u64 = 16 << 20;

/// How often a link may lead to another one.
const LINK_DEPTH_MAX: usize = 8;

/// Where a member is.
enum TarMember {
    Content { offset: u64, length: u64 },
    Link(String),
}

/// An archive whose members are read in any order.
pub(super) struct TarIndex {
    file: File,
    members: BTreeMap<String, TarMember>,
}

impl TarIndex {
    /// Finds the members; their contents are not read.
    pub(super) fn new(file: File) -> Result<Self, String> {
        let mut members = BTreeMap::new();
        let mut archive = tar::Archive::new(&file);
        let entries = archive.entries_with_seek().map_err(|e| e.to_string())?;
        for entry in entries {
            let entry = entry.map_err(|e| format!("it is no tar archive: {e}"))?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let kind = entry.header().entry_type();
            let member = if kind.is_symlink() || kind.is_hard_link() {
                let target = entry.link_name_bytes().unwrap_or_default();
                let target = String::from_utf8_lossy(&target).into_owned();
                // Older versions of Docker link equal layers, relative to where the link is.
                let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
                TarMember::Link(match kind.is_symlink() {
                    true => normalize(&format!("{folder}/{target}")),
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
        Ok(Self { file, members })
    }

    /// Whether there is a member of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.members.contains_key(&normalize(name))
    }

    /// The content of a member.
    pub(super) fn member(&self, name: &str) -> Result<BufReader<Take<&File>>, String> {
        let mut wanted = normalize(name);
        for _ in 0..LINK_DEPTH_MAX {
            match self.members.get(&wanted) {
                Some(TarMember::Link(target)) => wanted.clone_from(target),
                Some(&TarMember::Content { offset, length }) => {
                    let mut file = &self.file;
                    (file.seek(SeekFrom::Start(offset))).map_err(|e| e.to_string())?;
                    return Ok(BufReader::new(file.take(length)));
                }
                None => break,
            }
        }
        Err(format!("it names `{name}`, which is not in it"))
    }

    /// The content of a short member.
    pub(super) fn text(&self, name: &str) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        let member = self.member(name)?;
        let read = member.take(TEXT_BYTES_MAX).read_to_end(&mut text);
        read.map_err(|e| format!("`{name}` in it: {e}"))?;
        Ok(text)
    }

    /// What a short member says.
    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        serde_json::from_slice(&self.text(name)?).map_err(|e| format!("`{name}` in it: {e}"))
    }
}

/// A path without what makes no difference.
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
