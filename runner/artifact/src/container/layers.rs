//! Application of a container image's layers to a file system, including whiteouts.

use std::collections::BTreeMap;
use std::io::Read;

use tar::EntryType;

use crate::initrd::{FsNode, Initrd};

/// The prefix of a whiteout, which deletes the file of that name from the lower layers.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// The name of an opaque whiteout, which hides a directory's entries in the lower layers.
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
/// The most symbolic links that are followed to resolve one path.
const LINK_DEPTH_MAX: usize = 40;
/// The longest path that is resolved, which takes quadratic time. Twice Linux's limit allows for `./`.
const RAW_PATH_MAX: usize = 8192;

/// Applies a layer, which is a tar archive, to `root`.
pub(crate) fn apply(root: &mut Initrd, layer: impl Read) -> Result<(), String> {
    let mark = root.mark();
    let mut archive = tar::Archive::new(layer);
    for entry in archive.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let name = entry.path_bytes().into_owned();
        let Some((directory, name)) = resolve_parent(root, &name)? else {
            continue;
        };
        if name == OPAQUE_WHITEOUT {
            root.remove_older(&directory, mark, true);
            continue;
        }
        let path = joined(&directory, &name);
        if let Some(gone) = name.strip_prefix(WHITEOUT_PREFIX) {
            if gone.is_empty() {
                return Err("a layer has a whiteout without a name".to_owned());
            }
            root.remove_older(&joined(&directory, gone), mark, false);
            continue;
        }
        let header = entry.header().clone();
        let is_directory = header.entry_type().is_dir();
        let before = root.get(&path).map(|inode| inode.node == FsNode::Directory);
        if before.is_some_and(|before| before != is_directory) {
            root.remove_older(&path, root.mark(), false);
        }
        if header.entry_type() == EntryType::Link {
            let target = entry.link_name_bytes().unwrap_or_default().into_owned();
            link(root, &path, &target)?;
            continue;
        }
        // A few bytes can declare a sparse file of any size.
        root.check_file_size(&path, entry.size())
            .map_err(|e| e.to_string())?;
        let Some(node) = node(&mut entry)? else {
            continue;
        };
        root.add(&path, header.mode().map_err(damaged)?, node)
            .map_err(|e| e.to_string())?;
        let number = |id: std::io::Result<u64>| id.ok().and_then(|id| u32::try_from(id).ok());
        let owner = (number(header.uid()), number(header.gid()));
        root.set_owner(&path, (owner.0.unwrap_or(0), owner.1.unwrap_or(0)));
        if let Some(inode) = root.get_mut(&path) {
            inode.mtime = header.mtime().unwrap_or(0);
            inode.xattrs = xattrs(&mut entry)?;
        }
    }
    Ok(())
}

/// An entry's extended attributes, within Linux's limits.
fn xattrs(entry: &mut tar::Entry<'_, impl Read>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    let (mut all, mut bytes) = (BTreeMap::new(), 0);
    for record in entry
        .pax_extensions()
        .map_err(damaged)?
        .into_iter()
        .flatten()
        .flatten()
    {
        if let Some(name) = record.key_bytes().strip_prefix(b"SCHILY.xattr.") {
            bytes += name.len() + record.value_bytes().len();
            if name.len() > 255 || bytes >= 64 << 10 {
                return Err(
                    "a file's extended attributes exceed 64 KiB, or 255 bytes for a name"
                        .to_owned(),
                );
            }
            all.insert(name.to_vec(), record.value_bytes().to_vec());
        }
    }
    Ok(all)
}

fn damaged(error: std::io::Error) -> String {
    format!("a layer is damaged: {error}")
}

/// Converts a tar entry to a file system node, or `None` for unsupported entry types.
fn node(entry: &mut tar::Entry<'_, impl Read>) -> Result<Option<FsNode>, String> {
    let header = entry.header().clone();
    let numbers = || {
        let major = header.device_major().ok().flatten().unwrap_or(0);
        (major, header.device_minor().ok().flatten().unwrap_or(0))
    };
    Ok(Some(match header.entry_type() {
        EntryType::Directory => FsNode::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            let mut content = Vec::new();
            let read = entry.read_to_end(&mut content);
            read.map_err(damaged)?;
            FsNode::File(content)
        }
        EntryType::Symlink => {
            FsNode::Symlink(entry.link_name_bytes().unwrap_or_default().into_owned())
        }
        EntryType::Char => {
            let (major, minor) = numbers();
            FsNode::CharDevice { major, minor }
        }
        EntryType::Block => {
            let (major, minor) = numbers();
            FsNode::BlockDevice { major, minor }
        }
        EntryType::Fifo => FsNode::Fifo,
        _ => return Ok(None),
    }))
}

/// Adds a hard link. If the target is a symbolic link, it is copied instead.
fn link(root: &mut Initrd, path: &[u8], target: &[u8]) -> Result<(), String> {
    let Some((directory, name)) = resolve_parent(root, target)? else {
        return Err("a layer has a hard link to the root directory".to_owned());
    };
    let target = joined(&directory, &name);
    let linked = match root.get(&target).map(|inode| &inode.node) {
        Some(FsNode::Symlink(to)) => root.symlink(path, to.clone()),
        _ => root.link(path, &target),
    };
    linked.map_err(|e| e.to_string())
}

/// A directory's path, and the name of an entry in it.
type ParentAndName = (Vec<u8>, Vec<u8>);

/// Splits a path into its parent, with symbolic links resolved, and its last component. Returns
/// `None` for the root.
fn resolve_parent(root: &Initrd, path: &[u8]) -> Result<Option<ParentAndName>, String> {
    if path.len() > RAW_PATH_MAX {
        return Err(format!("a layer has a path of {} bytes", path.len()));
    }
    let mut parts: Vec<Vec<u8>> = components(path);
    parts.reverse();
    let Some(name) = parts.first().cloned() else {
        return Ok(None);
    };
    let (mut directory, mut links): (Vec<Vec<u8>>, usize) = (Vec::new(), 0);
    while parts.len() > 1 {
        let part = parts.pop().unwrap_or_default();
        if part == b".." {
            directory.pop();
            continue;
        }
        directory.push(part);
        let here = directory.join(&b'/');
        if let Some(FsNode::Symlink(target)) = root.get(&here).map(|inode| &inode.node) {
            links += 1;
            if links > LINK_DEPTH_MAX {
                let path = String::from_utf8_lossy(path).into_owned();
                return Err(format!("too many symbolic links lead to `{path}`"));
            }
            match target.first() {
                Some(b'/') => directory.clear(),
                _ => drop(directory.pop()),
            }
            parts.extend(components(target).into_iter().rev());
        }
    }
    Ok(Some((directory.join(&b'/'), name)))
}

fn components(path: &[u8]) -> Vec<Vec<u8>> {
    path.split(|byte| *byte == b'/')
        .filter(|part| !part.is_empty() && *part != b".")
        .map(<[u8]>::to_vec)
        .collect()
}

fn joined(directory: &[u8], name: &[u8]) -> Vec<u8> {
    match directory {
        [] => name.to_vec(),
        _ => [directory, b"/", name].concat(),
    }
}
