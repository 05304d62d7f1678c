//! Writer for the cpio `newc` format, as described in Linux's initramfs buffer format. A record has
//! a 110-character header (magic and 13 hexadecimal fields), the NUL-terminated name, and the
//! content. Name and content are each padded to four bytes.
//!
//! Records with the same inode number and a link count above one are hard links. As in GNU cpio,
//! only the last of them has the content. Linux links each to the first, and takes the content from
//! whichever has it.

use std::collections::BTreeMap;

use super::{FsNode, Inode, MTIME, Number};

/// The name of the last record.
pub(super) const TRAILER: &[u8] = b"TRAILER!!!";

/// An upper bound of a record's length beyond its name and content.
pub(super) const OVERHEAD: u64 = 128;

const S_IFIFO: u32 = 0o010_000;
const S_IFCHR: u32 = 0o020_000;
const S_IFDIR: u32 = 0o040_000;
const S_IFBLK: u32 = 0o060_000;
const S_IFREG: u32 = 0o100_000;
const S_IFLNK: u32 = 0o120_000;

/// The fields of a header that are not always zero.
struct CpioRecord<'a> {
    inode: u32,
    mode: u32,
    owner: (u32, u32),
    links: u32,
    device: (u32, u32),
    name: &'a [u8],
    content: &'a [u8],
}

/// An inode whose hard links have not all been written yet.
struct PendingLinks {
    /// The inode's number in the archive.
    inode: u32,
    left: u32,
}

/// Writes an archive. The entries must be sorted by path.
pub(super) fn write<'a>(entries: impl Iterator<Item = (&'a [u8], Number, &'a Inode)>) -> Vec<u8> {
    let mut archive = Vec::new();
    // Inode 0 is the trailer's. The archive's size limit keeps the counter from overflowing.
    let mut next = 1;
    let mut several: BTreeMap<Number, PendingLinks> = BTreeMap::new();
    for (name, number, inode) in entries {
        let names = several.entry(number).or_insert_with(|| {
            next += 1;
            PendingLinks {
                inode: next - 1,
                left: inode.names,
            }
        });
        names.left -= 1;
        push(
            &mut archive,
            &record(names.inode, name, inode, names.left == 0),
        );
        if names.left == 0 {
            several.remove(&number);
        }
    }
    let trailer = CpioRecord {
        inode: 0,
        mode: 0,
        owner: (0, 0),
        links: 1,
        device: (0, 0),
        name: TRAILER,
        content: &[],
    };
    push(&mut archive, &trailer);
    archive
}

/// The record for one name of an inode. Only the last name has the content.
fn record<'a>(number: u32, name: &'a [u8], inode: &'a Inode, is_last: bool) -> CpioRecord<'a> {
    let (kind, device, content): (_, _, &[u8]) = match &inode.node {
        FsNode::Directory => (S_IFDIR, (0, 0), &[]),
        FsNode::File(content) => (S_IFREG, (0, 0), content),
        FsNode::Symlink(target) => (S_IFLNK, (0, 0), target),
        FsNode::CharDevice { major, minor } => (S_IFCHR, (*major, *minor), &[]),
        FsNode::BlockDevice { major, minor } => (S_IFBLK, (*major, *minor), &[]),
        FsNode::Fifo => (S_IFIFO, (0, 0), &[]),
    };
    CpioRecord {
        inode: number,
        mode: kind | inode.mode,
        owner: inode.owner,
        links: if kind == S_IFDIR { 2 } else { inode.names },
        device,
        name,
        content: if is_last { content } else { &[] },
    }
}

fn push(archive: &mut Vec<u8>, record: &CpioRecord<'_>) {
    // The limits on paths and on the archive keep both lengths far below 32 bits.
    let name_length = record.name.len() as u32 + 1;
    let content_length = record.content.len() as u32;
    let fields = [
        record.inode,
        record.mode,
        record.owner.0,
        record.owner.1,
        record.links,
        MTIME,
        content_length,
        0, // Major number of the containing device.
        0, // Minor number of the containing device.
        record.device.0,
        record.device.1,
        name_length,
        0, // Checksum, which this variant of the format does not use.
    ];
    archive.extend(b"070701");
    for field in fields {
        archive.extend(format!("{field:08X}").bytes());
    }
    archive.extend(record.name);
    archive.push(0);
    pad(archive);
    archive.extend(record.content);
    pad(archive);
}

fn pad(archive: &mut Vec<u8>) {
    archive.resize(archive.len().next_multiple_of(4), 0);
}
