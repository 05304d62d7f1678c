//! Merging and deleting subtrees of an [`Initrd`], which also serves as a general in-memory file tree.
//! Container images use this to apply their layers, and nodes with a root disk to separate the added
//! files from the disk's.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::path::CleanPath;
use super::{FsNode, Initrd, InitrdError, Inode, Number, cpio};

impl Initrd {
    /// Marks all current entries as the lower layer of an overlay. They remain visible to lookups
    /// such as [`contains`](Self::contains), but [`graft`](Self::graft) skips them.
    pub(crate) fn start_overlay(&mut self) {
        self.lower_layer_end = self.next;
    }

    /// Copies the upper layer of `other` below the directory `at`, with the parent directories'
    /// modes and owners.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub(crate) fn graft(&mut self, at: &str, other: &Self) -> Result<(), InitrdError> {
        for (path, number) in &other.entries {
            if *number < other.lower_layer_end {
                continue;
            }
            for path in path.parents().iter().chain([path]) {
                let target = [at.as_bytes(), b"/", path.as_ref()].concat();
                let Some(inode) = other.at(path) else {
                    continue;
                };
                let is_directory = inode.node == FsNode::Directory;
                if !(is_directory && self.contains(&target)) {
                    self.add(&target, inode.mode, inode.node.clone())?;
                    self.set_owner(&target, inode.owner);
                }
            }
        }
        Ok(())
    }

    /// Sets the user and group IDs of the entry at `path`, if it exists.
    pub(crate) fn set_owner(&mut self, path: impl AsRef<[u8]>, owner: (u32, u32)) {
        if let Some(inode) = self.get_mut(path.as_ref()) {
            inode.owner = owner;
        }
    }

    /// Sets the user and group IDs of all entries.
    pub(crate) fn set_all_owners(&mut self, owner: (u32, u32)) {
        self.inodes
            .values_mut()
            .for_each(|inode| inode.owner = owner);
    }

    /// The inode at `path`, for changing its attributes.
    pub(crate) fn get_mut(&mut self, path: &[u8]) -> Option<&mut Inode> {
        self.inodes
            .get_mut(self.entries.get(&CleanPath::new(path).ok()?)?)
    }

    /// All entries, sorted bytewise by path.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&[u8], &Inode)> {
        let inode = |number| self.inodes.get(number);
        self.entries
            .iter()
            .filter_map(move |(path, number)| Some((path.as_ref(), inode(number)?)))
    }

    /// The inode at `path`, without following symbolic links.
    pub(crate) fn get(&self, path: &[u8]) -> Option<&Inode> {
        self.at(&CleanPath::new(path).ok()?)
    }

    /// The next inode number, which separates existing entries from later ones in
    /// [`remove_older`](Self::remove_older).
    pub(crate) fn mark(&self) -> Number {
        self.next
    }

    /// Recursively removes `path`, except for entries added since `mark`. With `only_inside`, the
    /// directory itself stays. An empty path is the root.
    pub(crate) fn remove_older(&mut self, path: &[u8], mark: Number, only_inside: bool) {
        let is_root = path.iter().all(|byte| *byte == b'/');
        let path = CleanPath::new(path).ok();
        // No entry has an invalid path.
        if path.is_none() && !is_root {
            return;
        }
        let bounds = match path.as_ref().map(CleanPath::inside) {
            Some((first, last)) => (Bound::Excluded(first), Bound::Excluded(last)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let itself = path.filter(|_| !only_inside);
        let itself = itself.and_then(|path| self.entries.get_key_value(&path));
        let (older, newer): (Vec<_>, Vec<_>) = (self.entries.range(bounds))
            .chain(itself)
            .map(|(path, number)| (path.clone(), *number))
            .partition(|(_, number)| *number < mark);
        // Keep the parents of the remaining entries.
        let kept: BTreeSet<CleanPath> = newer.iter().flat_map(|(path, _)| path.parents()).collect();
        for (path, number) in older {
            if !kept.contains(&path) {
                let length = match self.inodes.get(&number) {
                    Some(inode) if inode.names == 1 => inode.length(),
                    _ => 0,
                };
                self.size -= path.as_ref().len() as u64 + cpio::OVERHEAD + length;
                self.entries.remove(&path);
                self.unlink(number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(tree: &Initrd) -> Vec<String> {
        let text = |(path, _): (&[u8], &Inode)| String::from_utf8(path.to_vec()).unwrap();
        tree.entries().map(text).collect()
    }

    #[test]
    fn only_new_entries_are_grafted_with_their_directories() {
        let mut tree = Initrd::new();
        tree.add("srv", 0o700, FsNode::Directory).unwrap();
        tree.set_owner("srv", (7, 8));
        tree.file("srv/old", 0o644, "old").unwrap();
        tree.start_overlay();
        assert!(tree.contains("/srv/old"));
        tree.file("srv/new", 0o600, "new").unwrap();
        tree.file("etc/own", 0o644, "own").unwrap();
        let mut first = Initrd::new();
        first.graft("/over", &tree).unwrap();
        assert_eq!(
            paths(&first),
            [
                "over",
                "over/etc",
                "over/etc/own",
                "over/srv",
                "over/srv/new"
            ]
        );
        let srv = first.get(b"over/srv").unwrap();
        assert_eq!((srv.mode, srv.owner), (0o700, (7, 8)));
    }

    #[test]
    fn removing_a_directory_removes_its_contents() {
        let mut tree = Initrd::new();
        for path in ["a/b/c", "a-b", "a/d", "a0"] {
            tree.file(path, 0o644, "content").unwrap();
        }
        let mark = tree.mark();
        tree.file("a/b/new", 0o644, "new").unwrap();
        tree.remove_older(b"a", mark, false);
        assert_eq!(paths(&tree), ["a", "a-b", "a/b", "a/b/new", "a0"]);
        tree.remove_older(b"a", tree.mark(), false);
        assert_eq!(paths(&tree), ["a-b", "a0"]);
        let mut same = Initrd::new();
        same.file("a-b", 0o644, "content").unwrap();
        same.file("a0", 0o644, "content").unwrap();
        assert_eq!(tree.size, same.size);
    }
}
