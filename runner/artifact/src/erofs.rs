//! Writer of uncompressed EROFS images for container roots (Linux's `fs/erofs/erofs_fs.h`), and a reader
//! of what it writes. Unlike our squashfs, they have hard links, extended attributes and direct I/O.
//!
//! The superblock is in block 0, all inodes follow from block 1, and then each inode's data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::initrd::{FsNode, Initrd, Inode};
use crate::squashfs::{device, split_device};

const BLOCK: usize = 4096;
const SUPERBLOCK_AT: u64 = 1024;
const MAGIC: u64 = 0xe0f5_e1e2;
/// An inode's number is its offset divided by this.
const SLOT: usize = 32;
const ROOT_NID: u64 = (BLOCK / SLOT) as u64;
const INODE_BYTES: usize = 64;
const DIRENT_BYTES: usize = 12;
const XATTR_HEADER_BYTES: usize = 12;
/// The prefixes of attribute names, with their indices. `trusted.` would let an image steer overlayfs.
const XATTR_PREFIXES: [(u64, &str); 4] = [
    (1, "user."),
    (2, "system.posix_acl_access"),
    (3, "system.posix_acl_default"),
    (6, "security."),
];

/// The inode number and type of each name in a directory.
type Listing<'a> = BTreeMap<&'a [u8], (u64, u64)>;

/// Encodes little-endian fields, each given with its size.
fn fields(fields: &[(u64, usize)]) -> Vec<u8> {
    fields
        .iter()
        .flat_map(|(value, size)| value.to_le_bytes().into_iter().take(*size))
        .collect()
}

fn field(bytes: &[u8], at: usize, size: usize) -> u64 {
    bytes
        .iter()
        .skip(at)
        .take(size)
        .rev()
        .fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// A node's type in a directory entry, and in the top four bits of its mode.
fn file_type(node: &FsNode) -> (u64, u64) {
    match node {
        FsNode::File(_) => (1, 8),
        FsNode::Directory => (2, 4),
        FsNode::CharDevice { .. } => (3, 2),
        FsNode::BlockDevice { .. } => (4, 6),
        FsNode::Fifo => (5, 1),
        FsNode::Symlink(_) => (7, 10),
    }
}

fn xattrs(inode: &Inode) -> Vec<u8> {
    let mut all = Vec::new();
    for (name, value) in &inode.xattrs {
        for (index, prefix) in XATTR_PREFIXES {
            if let Some(name) = name.strip_prefix(prefix.as_bytes()) {
                all.resize(all.len().max(XATTR_HEADER_BYTES), 0);
                all.extend(fields(&[
                    (name.len() as u64, 1),
                    (index, 1),
                    (value.len() as u64, 2),
                ]));
                all.extend([name, value].concat());
                all.resize(all.len().next_multiple_of(4), 0);
            }
        }
    }
    all
}

/// A directory's data. Each block has entries, and then their names.
fn directory(listing: &Listing<'_>) -> Vec<u8> {
    let (mut data, mut entries) = (Vec::new(), listing.iter().peekable());
    while entries.peek().is_some() {
        data.resize(data.len().next_multiple_of(BLOCK), 0);
        let (mut block, mut used) = (Vec::new(), 0);
        while let Some(entry) =
            entries.next_if(|(name, _)| used + DIRENT_BYTES + name.len() <= BLOCK)
        {
            used += DIRENT_BYTES + entry.0.len();
            block.push(entry);
        }
        let mut name_at = DIRENT_BYTES * block.len();
        for (name, (nid, kind)) in &block {
            data.extend(fields(&[(*nid, 8), (name_at as u64, 2), (*kind, 2)]));
            name_at += name.len();
        }
        block
            .iter()
            .for_each(|(name, _)| data.extend_from_slice(name));
    }
    data
}

/// Writes a tree to a new image. The same tree gives the same bytes.
pub(super) fn write(tree: &Initrd, path: &Path) -> io::Result<()> {
    let root = Inode::new(0o755, FsNode::Directory);
    let dots = |own, parent| Listing::from([(&b"."[..], (own, 2)), (&b".."[..], (parent, 2))]);
    let mut listings = BTreeMap::from([(&b""[..], dots(ROOT_NID, ROOT_NID))]);
    let (mut inodes, mut nids) = (vec![(&b""[..], &root, ROOT_NID)], BTreeMap::new());
    let mut end = BLOCK + INODE_BYTES;
    for (at, inode) in tree.entries() {
        let nid = *nids.entry(std::ptr::from_ref(inode)).or_insert_with(|| {
            let nid = (end / SLOT) as u64;
            inodes.push((at, inode, nid));
            end = (end + INODE_BYTES + xattrs(inode).len()).next_multiple_of(INODE_BYTES);
            nid
        });
        let slash = at.iter().rposition(|byte| *byte == b'/');
        let (parent, name) = slash.map_or((&b""[..], at), |slash| (&at[..slash], &at[slash + 1..]));
        let parent = listings
            .get_mut(parent)
            .ok_or(io::ErrorKind::NotADirectory)?;
        parent.insert(name, (nid, file_type(&inode.node).0));
        if inode.node == FsNode::Directory {
            let listing = dots(nid, parent[&b"."[..]].0);
            listings.insert(at, listing);
        }
    }
    let (file, mut block) = (File::create(path)?, end.div_ceil(BLOCK) as u64);
    for (at, inode, nid) in &inodes {
        let listing = listings.get(at);
        let entries = listing.map(directory).unwrap_or_default();
        let (data, address) = match &inode.node {
            FsNode::File(data) | FsNode::Symlink(data) => (data, block),
            FsNode::CharDevice { major, minor } | FsNode::BlockDevice { major, minor } => {
                (&entries, device(*major, *minor).into())
            }
            FsNode::Directory | FsNode::Fifo => (&entries, block),
        };
        file.write_all_at(data, block * BLOCK as u64)?;
        block += data.len().div_ceil(BLOCK) as u64;
        let subdirectories =
            listing.map(|all| all.values().filter(|(_, kind)| *kind == 2).count() as u64);
        let (xattrs, mode) = (
            xattrs(inode),
            file_type(&inode.node).1 << 12 | u64::from(inode.mode),
        );
        let xattr_words = xattrs.len().saturating_sub(XATTR_HEADER_BYTES - 4) as u64 / 4;
        let record = [
            // Format 1 is an extended inode whose data is contiguous.
            fields(&[(1, 2), (xattr_words, 2), (mode, 4), (data.len() as u64, 8)]),
            fields(&[
                (address, 4),
                (*nid, 4),
                (inode.owner.0.into(), 4),
                (inode.owner.1.into(), 4),
            ]),
            fields(&[
                (inode.mtime, 8),
                (0, 4),
                (subdirectories.unwrap_or(inode.names.into()), 4),
            ]),
            vec![0; 16],
            xattrs,
        ];
        file.write_all_at(&record.concat(), nid * SLOT as u64)?;
    }
    let start = fields(&[(MAGIC, 4), (0, 8), (BLOCK.ilog2().into(), 2), (ROOT_NID, 2)]);
    let counts = fields(&[(inodes.len() as u64, 8), (0, 8), (0, 4), (block, 4)]);
    file.write_all_at(&[start, counts].concat(), SUPERBLOCK_AT)?;
    file.set_len(block * BLOCK as u64)
}

/// Reads the tree of an image from the cache, without times and attributes. Only the files that `wanted`
/// accepts get their content.
pub(super) fn read(path: &Path, wanted: impl Fn(&[u8]) -> bool) -> io::Result<Initrd> {
    read_through(File::open(path)?, wanted, |content| content)
}

/// Like [`read`], but files get what `filter` returns for their content.
pub(super) fn read_through(
    mut file: impl Read + Seek,
    wanted: impl Fn(&[u8]) -> bool,
    mut filter: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> io::Result<Initrd> {
    // A recording's image may be damaged. In a sound one, only the inodes of hard links are read twice,
    // each time for an entry of over 12 bytes.
    let size = file.seek(SeekFrom::End(0))?;
    let mut budget = size.saturating_mul(6);
    let mut bytes = |at: u64, length: u64| -> io::Result<Vec<u8>> {
        let left = budget.checked_sub(length).filter(|_| length <= size);
        budget = left.ok_or_else(|| io::Error::other("the image is damaged"))?;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(length as usize)?;
        bytes.resize(length as usize, 0);
        file.seek(SeekFrom::Start(at))?;
        file.read_exact(&mut bytes).map(|()| bytes)
    };
    let (mut tree, mut first_names) = (Initrd::new(), BTreeMap::new());
    let mut pending = vec![(Vec::new(), ROOT_NID)];
    while let Some((at, nid)) = pending.pop() {
        let inode = bytes(nid.saturating_mul(SLOT as u64), INODE_BYTES as u64)?;
        let (mode, address) = (field(&inode, 4, 2) as u32, field(&inode, 16, 4));
        let mut data = || bytes(address * BLOCK as u64, field(&inode, 8, 8));
        let (major, minor) = split_device(address as u32);
        let node = match mode >> 12 {
            4 => {
                let data = data()?;
                let entries = data
                    .chunks(BLOCK)
                    .flat_map(block_entries)
                    .filter(|(name, _)| !matches!(*name, b"." | b".."));
                pending.extend(entries.map(|(name, nid)| ([&at[..], b"/", name].concat(), nid)));
                FsNode::Directory
            }
            8 if at.get(1..).is_some_and(&wanted) => match first_names.insert(nid, at.clone()) {
                Some(other) => {
                    tree.link(&at, other).map_err(io::Error::other)?;
                    continue;
                }
                None => FsNode::File(filter(data()?)),
            },
            8 => FsNode::File(Vec::new()),
            10 => FsNode::Symlink(data()?),
            2 => FsNode::CharDevice { major, minor },
            6 => FsNode::BlockDevice { major, minor },
            _ => FsNode::Fifo,
        };
        if !at.is_empty() {
            tree.add(&at, mode, node).map_err(io::Error::other)?;
            tree.set_owner(
                &at,
                (field(&inode, 24, 4) as u32, field(&inode, 28, 4) as u32),
            );
        }
    }
    Ok(tree)
}

fn block_entries(block: &[u8]) -> impl Iterator<Item = (&[u8], u64)> {
    let name_at = |index| field(block, index * DIRENT_BYTES + 8, 2) as usize;
    let count = name_at(0) / DIRENT_BYTES;
    (0..count).filter_map(move |index| {
        let end = if index + 1 < count {
            name_at(index + 1)
        } else {
            block.len()
        };
        let name = block
            .get(name_at(index)..end)?
            .split(|byte| *byte == 0)
            .next()?;
        Some((name, field(block, index * DIRENT_BYTES, 8)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "merge: takes seconds"]
    fn a_damaged_image_is_read_or_refused() {
        let (mut tree, file) = (Initrd::new(), tempfile::NamedTempFile::new().unwrap());
        tree.file("d/file", 0o640, vec![7; 20]).unwrap();
        write(&tree, file.path()).unwrap();
        let (image, mut refused) = (std::fs::read(file.path()).unwrap(), 0);
        for at in (0..image.len()).filter(|at| at % BLOCK < 200) {
            // The second makes an entry refer to the root.
            for byte in [0xff, ROOT_NID as u8] {
                let mut damaged = image.clone();
                damaged[at] = byte;
                refused +=
                    u32::from(read_through(io::Cursor::new(damaged), |_| true, |it| it).is_err());
            }
        }
        assert!(refused > 50, "{refused}");
    }

    #[test]
    fn a_tree_with_a_directory_of_many_blocks_is_read_back() {
        let mut tree = Initrd::new();
        for number in 0..600 {
            tree.file(
                format!("d/-{number:00$}", number % 200),
                0o640,
                vec![7; number * 20],
            )
            .unwrap();
        }
        tree.link("hard", "d/-1").unwrap();
        tree.symlink("soft", "d").unwrap();
        tree.console().unwrap();
        tree.set_owner("d", (70_000, 5));
        let file = tempfile::NamedTempFile::new().unwrap();
        write(&tree, file.path()).unwrap();
        let read = read(file.path(), |_| true).unwrap();
        assert!(read.build() == tree.build());
    }
}
