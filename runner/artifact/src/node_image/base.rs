//! A node's base file system: the guest's directory, packages or container image. It goes into the
//! initrd, or onto a read-only disk that nodes share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::modules::ModuleIndex;
use super::{ImageBuilder, NodeKernel, binds};
use crate::cache::ProducedArtifact;
use crate::container::{self, ContainerSettings};
use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::initrd::Initrd;
use crate::packages::TreeRequest;
use crate::packages::library_links::missing_library_links;
use crate::source::BuildContext;
use crate::{build_step, erofs, squashfs};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{
    AddedFile, Artifact, BuildStep, DiskSpec, FileContent, GuestSource, GuestSpec, NodeSpec,
    RootStorage,
};

/// The kernel modules that a root disk needs, in addition to virtio-blk.
pub(super) const DRIVERS: [&str; 2] = ["squashfs", "overlay"];

/// A tree with more bytes than this goes onto a root disk by default.
const LARGE_TREE: u64 = 64 << 20;

/// The size of the largest tree that a node can unpack in memory. The initrd holds one copy, and the root
/// tmpfs gets half of what that and the kernel leave.
const fn room_for_tree(memory_bytes: u64) -> u64 {
    const KERNEL_AND_MODULES: u64 = 80 << 20;
    // Files grow by a tenth or so when they are rounded up to pages.
    memory_bytes.saturating_sub(KERNEL_AND_MODULES) * 10 / 33
}

/// An added file with more bytes than this goes onto the root disk, if there is one. Smaller files
/// stay in the initrd, so that changing them does not rebuild the disk.
const LARGE_FILE: u64 = 32 << 20;

/// The name prefix of root disks in the cache. `CACHE_BYTES_MAX` limits their total size.
const CACHE_PREFIX: &str = "root-";
const CACHE_BYTES_MAX: u64 = 16 << 30;

/// The source of a node's root file system. At most one guest of a node provides it.
pub(super) enum RootSource<'a> {
    /// An initrd with its own init.
    Initrd(&'a Artifact),
    /// A directory tree.
    Tree(&'a Artifact),
    /// A tree of packages.
    Packages(&'a [String], &'a Artifact),
    /// A container image, and its tag in the archive.
    Image(&'a Artifact, Option<&'a str>),
    /// No root file system: the node has only standalone programs.
    Nothing,
}

/// The source of a node's root file system. The scenario compiler ensures that there is at most
/// one.
pub(super) fn root_source<'a>(guests: &[(&str, &'a GuestSpec)]) -> RootSource<'a> {
    let of = |guest: &'a GuestSpec| match &guest.program {
        GuestSource::Initrd { file } => Some(RootSource::Initrd(file)),
        GuestSource::Directory { tree } => Some(RootSource::Tree(tree)),
        GuestSource::Packages { packages, tree } => Some(RootSource::Packages(packages, tree)),
        GuestSource::Image { file } => {
            Some(RootSource::Image(file, guest.container.tag.as_deref()))
        }
        GuestSource::Crate { .. } | GuestSource::Binary { .. } | GuestSource::Workload { .. } => {
            None
        }
    };
    guests
        .iter()
        .find_map(|(_, guest)| of(guest))
        .unwrap_or(RootSource::Nothing)
}

/// A node's root file system before init and small files are added.
#[derive(Default)]
pub(super) struct BaseFilesystem {
    /// The tree. With a root disk, only a few files have their content, and additions form the
    /// upper layer.
    pub tree: Initrd,
    /// The root disk, if the tree is on one.
    pub disk: Option<Arc<DiskFile>>,
    /// The start-up settings, if the tree is a container image.
    pub settings: Option<ContainerSettings>,
    /// Whether init hides the `/init` of a root disk. Images with s6-overlay need their own.
    pub links_init: bool,
}

/// A directory or large file that the scenario adds to the base file system.
pub(super) struct AddedTree<'a> {
    /// The destination path in the guest.
    at: &'a str,
    /// The hash of the content.
    hash: String,
    bytes: u64,
    file: &'a AddedFile,
    /// The user that the scenario gives the guest.
    user: Option<&'a str>,
}

/// Whether an added file exceeds [`LARGE_FILE`].
pub(super) fn is_large(file: &Artifact) -> bool {
    matches!(file, Artifact::Content { size_bytes, .. } if *size_bytes > LARGE_FILE)
}

impl NodeKernel {
    /// Whether the kernel is known to have all of these drivers.
    pub(super) fn has_modules(&self, names: &[&str]) -> Result<bool, ArtifactError> {
        self.kernel
            .modules
            .as_ref()
            .map_or(Ok(false), |tree| Ok(ModuleIndex::open(tree)?.has(names)))
    }
}

impl ImageBuilder<'_> {
    /// The directories and large files among added files.
    pub(super) fn large_additions<'a>(
        &self,
        files: impl Iterator<Item = &'a AddedFile>,
        user: Option<&'a str>,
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
                hash: match (file.bind, file.replace) {
                    (Some(_), _) => format!("{hash} bound {:o} {user:?}", file.mode),
                    (None, true) => hash + " replacing",
                    (None, false) => hash,
                },
                user,
                bytes,
                file,
            });
        }
        Ok(found)
    }

    /// The output of a build step, which runs on a cache miss.
    pub(super) fn build_step_output(
        &self,
        made: &BuildStep,
    ) -> Result<build_step::BuildStepOutput, ArtifactError> {
        let find = |from: &Artifact| self.contents.path(from, "the input of a build step");
        build_step::obtain(self.store, made, &find)
    }

    /// Loads or builds a node's base file system. If it is on a root disk, the disk also contains
    /// `added`.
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
            RootSource::Tree(artifact) | RootSource::Image(artifact, _) => {
                artifact.hash().to_owned()
            }
            RootSource::Packages(names, artifact) => {
                TreeRequest::new(names, self.lock)
                    .wanted(self.store, artifact)?
                    .hash
            }
        };
        // Flattening a container image is slow, so it is cached as a disk even if it goes into
        // the initrd.
        if !on_disk && !matches!(whole, RootSource::Image(..)) {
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
        let mut is_erofs = false;
        if let (RootSource::Image(_, tag), true) = (whole, self.has_containers()) {
            is_erofs = !on_disk || kernel.has_modules(&["erofs"])?;
            hash = blake3::hash(format!("{hash} container 1 {tag:?} {is_erofs}").as_bytes())
                .to_string();
        }
        let file = self.root_disk(&hash, is_erofs, &|context| {
            let mut tree = self.content(whole, context.scratch, Initrd::for_disk())?;
            self.add_trees(&mut tree, added)?;
            Ok(tree)
        })?;
        let needed = |path: &[u8]| {
            let some = ["etc/passwd", "etc/group", container::SETTINGS];
            !on_disk || some.iter().any(|some| some.as_bytes() == path)
        };
        let mut tree = match is_erofs {
            true => erofs::read(&file, needed).map_err(ArtifactError::io("read", &file))?,
            false => squashfs::read(&file, needed)?,
        };
        let disk = match on_disk {
            true => {
                tree.start_overlay();
                let known = self.store.root().join("known");
                Some(Arc::new(DiskFile::open_unchecked(&file, &known)?))
            }
            false => None,
        };
        let settings = match whole {
            RootSource::Image(..) => tree
                .content(container::SETTINGS)
                .and_then(|text| serde_json::from_slice(text).ok()),
            _ => None,
        };
        Ok(BaseFilesystem {
            links_init: !(is_erofs && tree.contains("init")),
            settings,
            tree,
            disk,
        })
    }

    pub(super) fn link_libraries(
        &self,
        whole: &RootSource<'_>,
        tree: &mut Initrd,
    ) -> Result<(), ArtifactError> {
        if let RootSource::Packages(names, artifact) = whole
            && self.plan.has(ModelRule::LibraryLinks)
        {
            let root = TreeRequest::new(names, self.lock)
                .wanted(self.store, artifact)?
                .path;
            for (link, target) in missing_library_links(&root) {
                let link = tree.resolve(&link);
                if !tree.contains(&link) {
                    tree.symlink(link, target)?;
                }
            }
        }
        Ok(())
    }

    fn add_trees(&self, tree: &mut Initrd, added: &[AddedTree<'_>]) -> Result<(), ArtifactError> {
        for AddedTree { at, file, user, .. } in added {
            if let FileContent::Artifact(artifact) = &file.content {
                tree.file(
                    tree.resolve(at),
                    file.mode,
                    self.contents.read(artifact, "a file")?,
                )?;
                binds::set_file_owner(tree, file, *user);
            } else {
                binds::add_directory(
                    tree,
                    file,
                    self.directory(&file.content, Initrd::for_disk())?,
                    *user,
                )?;
            }
        }
        Ok(())
    }

    /// Reads an added directory into the empty `tree`.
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

    /// Reads the guest's root file system into the empty `tree`. Temporary files go into `scratch`.
    fn content(
        &self,
        whole: &RootSource<'_>,
        scratch: &Path,
        mut tree: Initrd,
    ) -> Result<Initrd, ArtifactError> {
        let path = match whole {
            RootSource::Nothing | RootSource::Initrd(_) => return Ok(tree),
            RootSource::Image(artifact, tag) => {
                let path = self.contents.verified_path(artifact, "a container image")?;
                return container::read(&path, scratch, *tag, self.has_containers());
            }
            RootSource::Tree(artifact) => self.contents.tree(artifact)?,
            RootSource::Packages(names, artifact) => {
                TreeRequest::new(names, self.lock).verified(self.store, artifact)?
            }
        };
        tree.tree(&path)?;
        if matches!(whole, RootSource::Tree(_)) && self.normalizes_scripts() {
            tree.normalize_scripts();
        }
        Ok(tree)
    }

    /// Decides whether the tree goes onto a root disk, which needs the kernel's [`DRIVERS`].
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
            RootSource::Image(..) => u64::MAX,
            RootSource::Tree(Artifact::Content { size_bytes, .. }) => *size_bytes,
            RootSource::Tree(Artifact::Recipe { .. }) => 0,
            RootSource::Packages(names, artifact) => {
                TreeRequest::new(names, self.lock)
                    .wanted(self.store, artifact)?
                    .bytes
            }
        };
        let added = added.iter().map(|added| added.bytes);
        let bytes = added.fold(own, u64::saturating_add);
        let able = kernel.has_modules(&DRIVERS)?;
        let is_kept = node.disks.iter().any(DiskSpec::is_root_overlay);
        match if is_kept { RootStorage::Disk } else { root } {
            RootStorage::Memory => Ok(false),
            RootStorage::Auto if self.plan.has(ModelRule::FittingTrees) => {
                // The initrd holds every version that the node may be upgraded to.
                let planned = self.plan.nodes.iter().find(|it| it.name == node.name);
                let versions = 1 + planned.map_or(0, |it| it.upgrades.len() as u64);
                Ok(able && bytes > LARGE_TREE.min(room_for_tree(node.memory_bytes) / versions))
            }
            RootStorage::Auto => Ok(able && bytes > LARGE_TREE),
            // The drivers of a user's own kernel are unknown, so init reports a failure at boot.
            RootStorage::Disk if able || node.kernel.name == KernelName::File => Ok(true),
            RootStorage::Disk => Err(ArtifactError::NoRootOnDisk {
                node: node.name.clone(),
                kernel: node.kernel.artifact(),
            }),
        }
    }

    /// The path of the cached disk image for the tree with this hash, built on a cache miss.
    fn root_disk(
        &self,
        hash: &str,
        is_erofs: bool,
        tree: &dyn Fn(&BuildContext<'_>) -> Result<Initrd, ArtifactError>,
    ) -> Result<PathBuf, ArtifactError> {
        let recipe = blake3::hash(format!("squashfs 2 {hash}").as_bytes());
        let make = |context: &BuildContext<'_>| {
            let step = (context.progress).spinner("building a root disk");
            let file = context.scratch.join("image");
            match is_erofs {
                true => erofs::write(&tree(context)?, &file)
                    .map_err(ArtifactError::io("write", &file))?,
                false => squashfs::write(&tree(context)?, &file)?,
            }
            drop(step);
            Ok(ProducedArtifact {
                file,
                version: format!("of {hash:.16}"),
                tree: None,
            })
        };
        // Every edit of the tree adds an entry, so old ones are evicted.
        let name = format!("{CACHE_PREFIX}{hash:.16}");
        let path = self.store.obtain(&name, recipe.to_hex().as_str(), &make)?;
        self.store.evict(CACHE_PREFIX, &name, CACHE_BYTES_MAX);
        Ok(path)
    }
}

/// Combines a tree's hash with the paths and hashes of its additions.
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
