//! The file system that a node's guest brings: in the node's memory, or on a disk that all nodes share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::modules::ModuleIndex;
use super::{ImageBuilder, NodeKernel, RootSource};
use crate::container::{self, ContainerSettings};
use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::initrd::Initrd;
use crate::{BuildContext, ProducedArtifact, build_step, packages, squashfs};
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{
    AddedFile, Artifact, BuildStep, DiskSpec, FileContent, NodeSpec, RootStorage,
};

/// The drivers of a root file system on a disk, beside the disk's own.
pub(super) const DRIVERS: [&str; 2] = ["squashfs", "overlay"];

/// A tree of more bytes is on a disk unless the scenario says otherwise.
const LARGE_TREE: u64 = 64 << 20;

/// A single file of more bytes is where the tree is. One that changes often is better off in memory, as the
/// disk is made anew with it.
const LARGE_FILE: u64 = 32 << 20;

/// What the names of root file systems begin with in the cache, and how many bytes it has for all of them.
const CACHE_PREFIX: &str = "root-";
const CACHE_BYTES_MAX: u64 = 16 << 30;

/// What a guest brings.
#[derive(Default)]
pub(super) struct BaseFilesystem {
    /// The tree. Of one on a disk only some contents are known, and what is added to it lies over it.
    pub tree: Initrd,
    /// The disk that it is on.
    pub disk: Option<Arc<DiskFile>>,
    /// How it is started, if it is the image of a container.
    pub settings: Option<ContainerSettings>,
}

/// A directory, or a large file, that is added to what a guest brings.
pub(super) struct AddedTree<'a> {
    /// Where.
    at: &'a str,
    /// Of what is in it.
    hash: String,
    bytes: u64,
    file: &'a AddedFile,
}

/// Whether it is one of those files that are where the tree is.
pub(super) fn is_large(file: &Artifact) -> bool {
    matches!(file, Artifact::Content { size_bytes, .. } if *size_bytes > LARGE_FILE)
}

impl ImageBuilder<'_> {
    /// The directories and large files among added files.
    pub(super) fn large_additions<'a>(
        &self,
        files: impl Iterator<Item = &'a AddedFile>,
    ) -> Result<Vec<AddedTree<'a>>, ArtifactError> {
        let mut found = Vec::new();
        for file in files {
            let (hash, bytes) = match &file.content {
                FileContent::Tree(Artifact::Content { blake3, size_bytes }) => {
                    (blake3.clone(), *size_bytes)
                }
                FileContent::Tree(Artifact::Recipe { blake3, .. }) => (blake3.clone(), 0),
                FileContent::Made(made) => {
                    let outcome = self.build_step_output(made)?;
                    if !outcome.path.is_dir() {
                        continue;
                    }
                    (outcome.hash, outcome.bytes)
                }
                FileContent::Artifact(artifact @ Artifact::Content { blake3, size_bytes })
                    if is_large(artifact) =>
                {
                    (format!("{blake3} {:o}", file.mode), *size_bytes)
                }
                FileContent::Artifact(_) | FileContent::Text(_) => continue,
            };
            found.push(AddedTree {
                at: &file.path,
                hash,
                bytes,
                file,
            });
        }
        Ok(found)
    }

    /// What a command makes.
    pub(super) fn build_step_output(
        &self,
        made: &BuildStep,
    ) -> Result<build_step::BuildStepOutput, ArtifactError> {
        let find = |from: &Artifact| self.contents.path(from, "what a command is given");
        build_step::obtain(self.store, made, &find)
    }

    /// What the node's guest brings, read as far as needed. Where it is on a disk, so are the directories
    /// and large files that are added to it.
    pub(super) fn base(
        &self,
        node: &NodeSpec,
        whole: &RootSource<'_>,
        added: &[AddedTree<'_>],
        root: RootStorage,
        kernel: &NodeKernel,
    ) -> Result<BaseFilesystem, ArtifactError> {
        let on_disk = self.is_on_disk(node, whole, added, root, kernel)?;
        let hash = match whole {
            RootSource::Initrd(_) => return Ok(BaseFilesystem::default()),
            RootSource::Nothing if !on_disk => return Ok(BaseFilesystem::default()),
            RootSource::Nothing => String::new(),
            RootSource::Tree(artifact) | RootSource::Image(artifact) => artifact.hash().to_owned(),
            RootSource::Packages(names, artifact) => {
                packages::wanted(self.store, names, artifact)?.hash
            }
        };
        // To read an image takes so long that it is done once, wherever nodes have it.
        if !on_disk && !matches!(whole, RootSource::Image(_)) {
            return Ok(BaseFilesystem {
                tree: self.content(whole, self.store.root(), Initrd::new())?,
                ..BaseFilesystem::default()
            });
        }
        let added = if on_disk { added } else { &[] };
        let mut hash = hash_with_additions(hash, added);
        if self.normalizes_scripts() && (matches!(whole, RootSource::Tree(_)) || !added.is_empty())
        {
            hash = blake3::hash(format!("{hash} with LF").as_bytes())
                .to_hex()
                .to_string();
        }
        let file = self.squashfs(&hash, &|workshop| {
            let mut tree = self.content(whole, workshop.scratch, Initrd::for_disk())?;
            for AddedTree { at, file, .. } in added {
                let place = tree.resolve(at);
                if let FileContent::Artifact(artifact) = &file.content {
                    tree.file(&place, file.mode, self.contents.read(artifact, "a file")?)?;
                } else {
                    tree.graft(&place, &self.directory(&file.content, Initrd::for_disk())?)?;
                }
            }
            Ok(tree)
        })?;
        let needed = |path: &[u8]| {
            let some = ["etc/passwd", "etc/group", container::SETTINGS];
            !on_disk || some.iter().any(|some| some.as_bytes() == path)
        };
        let mut tree = squashfs::read(&file, needed)?;
        let disk = match on_disk {
            true => {
                tree.start_overlay();
                let known = self.store.root().join("known");
                Some(Arc::new(DiskFile::open_unchecked(&file, &known)?))
            }
            false => None,
        };
        let settings = tree.content(container::SETTINGS);
        let settings = settings.and_then(|text| serde_json::from_slice(text).ok());
        Ok(BaseFilesystem {
            settings: settings.filter(|_| matches!(whole, RootSource::Image(_))),
            tree,
            disk,
        })
    }

    /// Puts what is in a directory that is added into an empty `tree`.
    pub(super) fn directory(
        &self,
        content: &FileContent,
        mut tree: Initrd,
    ) -> Result<Initrd, ArtifactError> {
        match content {
            FileContent::Tree(artifact) => tree.tree(&self.contents.tree(artifact)?)?,
            FileContent::Made(made) => tree.tree(&self.build_step_output(made)?.path)?,
            FileContent::Artifact(_) | FileContent::Text(_) => {}
        }
        if self.normalizes_scripts() {
            tree.normalize_scripts();
        }
        Ok(tree)
    }

    /// Puts all that the guest brings into an empty `tree`. What has to be unpacked on the way is in the
    /// directory `scratch`.
    fn content(
        &self,
        whole: &RootSource<'_>,
        scratch: &Path,
        mut tree: Initrd,
    ) -> Result<Initrd, ArtifactError> {
        let path = match whole {
            RootSource::Nothing | RootSource::Initrd(_) => return Ok(tree),
            RootSource::Image(artifact) => {
                let path = self
                    .contents
                    .verified_path(artifact, "the image of a container")?;
                return container::read(&path, scratch);
            }
            RootSource::Tree(artifact) => self.contents.tree(artifact)?,
            RootSource::Packages(names, artifact) => {
                packages::verified(self.store, names, artifact)?
            }
        };
        tree.tree(&path)?;
        if matches!(whole, RootSource::Tree(_)) && self.normalizes_scripts() {
            tree.normalize_scripts();
        }
        Ok(tree)
    }

    /// Whether the tree is on a disk, which the kernel has to have drivers for.
    fn is_on_disk(
        &self,
        node: &NodeSpec,
        whole: &RootSource<'_>,
        added: &[AddedTree<'_>],
        root: RootStorage,
        kernel: &NodeKernel,
    ) -> Result<bool, ArtifactError> {
        let own = match whole {
            RootSource::Initrd(_) => return Ok(false),
            RootSource::Nothing => 0,
            RootSource::Image(_) => u64::MAX,
            RootSource::Tree(Artifact::Content { size_bytes, .. }) => *size_bytes,
            RootSource::Tree(Artifact::Recipe { .. }) => 0,
            RootSource::Packages(names, artifact) => {
                packages::wanted(self.store, names, artifact)?.bytes
            }
        };
        let added = added.iter().map(|added| added.bytes);
        let bytes = added.fold(own, u64::saturating_add);
        let able = match &kernel.kernel.modules {
            Some(tree) => ModuleIndex::open(tree)?.has(&DRIVERS),
            None => false,
        };
        let is_kept = node.disks.iter().any(DiskSpec::is_root_overlay);
        match if is_kept { RootStorage::Disk } else { root } {
            RootStorage::Memory => Ok(false),
            RootStorage::Auto => Ok(able && bytes > LARGE_TREE),
            // What a kernel of the user's own can do, its node will tell.
            RootStorage::Disk if able || node.kernel.name == KernelName::File => Ok(true),
            RootStorage::Disk => Err(ArtifactError::NoRootOnDisk {
                node: node.name.clone(),
                kernel: node.kernel.artifact(),
            }),
        }
    }

    /// The file system of a tree with this hash, as the cache has it, made if need be.
    fn squashfs(
        &self,
        hash: &str,
        tree: &dyn Fn(&BuildContext<'_>) -> Result<Initrd, ArtifactError>,
    ) -> Result<PathBuf, ArtifactError> {
        let recipe = blake3::hash(format!("squashfs 2 {hash}").as_bytes());
        let make = |workshop: &BuildContext<'_>| {
            let step = (workshop.progress).spinner("putting a root file system on a disk");
            let file = workshop.scratch.join("image");
            squashfs::write(&tree(workshop)?, &file)?;
            drop(step);
            Ok(ProducedArtifact {
                file,
                version: format!("of {hash:.16}"),
                tree: None,
            })
        };
        // Whoever changes his program leaves one of them each time.
        let name = format!("{CACHE_PREFIX}{hash:.16}");
        let path = self.store.obtain(&name, recipe.to_hex().as_str(), &make)?;
        self.store.evict(CACHE_PREFIX, &name, CACHE_BYTES_MAX);
        Ok(path)
    }
}

/// The hash of a tree to which directories and files are added.
fn hash_with_additions(hash: String, added: &[AddedTree<'_>]) -> String {
    if added.is_empty() {
        return hash;
    }
    let parts = added
        .iter()
        .map(|added| format!("\0{}\0{}", added.at, added.hash));
    let all = hash + &parts.collect::<String>();
    blake3::hash(all.as_bytes()).to_hex().to_string()
}
