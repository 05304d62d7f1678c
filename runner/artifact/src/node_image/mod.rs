//! What a node of a plan boots: its kernel, its initial RAM disk, its command line, and its disks.
//!
//! ```text
//! /init                       chaosrun-init, static
//! /.chaosrun/modules/*.ko     the kernel's drivers for the machine's devices
//! /.chaosrun/modules/order    their paths, in the order in which init loads them
//! /.chaosrun/bin/<guest>      the programs of guests that are crates or binaries
//! /usr/bin/chaosrun-guest     init again, for scripts in trees
//! ```
//! The tree of a directory guest is the root itself, and added files are where the plan says. A guest
//! that is a whole initial RAM disk keeps its own `/init`; only programs and files are added to it, and
//! what our init would have asked the machine for, as `/.chaosrun/node.json`.
//!
//! The same plan and the same artifacts give the same bytes, and nodes that are alike have the same archive;
//! nothing is compressed, since decompression costs the guest time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use chaosrun_vmm::disk::DiskBacking;
use chaosrun_vmm::model::MachineModel;

use super::disk_image::DiskFile;
use super::error::ArtifactError;
use super::guest;
use super::initrd::{Compression, Initrd, normalize_script};
use super::sparse::SparseContent;
use super::{ArtifactStore, KernelArtifact};
use chaosrun_language::plan::PlanOrigins;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{
    AddedFile, Artifact, DiskSource, DiskSpec, FileContent, Filesystem, GuestSource, GuestSpec,
    NodeSpec, Plan, RootStorage,
};
use chaosrun_language::plan::placeholder;

mod accounts;
mod base;
mod config;
mod content;
mod modules;
mod start;
mod symbols;

#[cfg(test)]
mod tests;

use accounts::accounts;
use base::BaseFilesystem;
use content::VerifiedContents;
use modules::{KernelModule, ModuleIndex};
use start::LaunchSpec;

pub use symbols::GuestSymbols;

/// Where scripts find the command by which they tell what programs tell by the SDK.
const GUEST_TOOL_PATH: &str = "usr/bin/chaosrun-guest";

/// The serial number of the disk with the root file system, if that is on one.
const ROOT_DISK: &str = "chaosrun-root";

/// What a node boots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeImage {
    /// The node's name.
    pub node: String,
    /// An ELF vmlinux or a bzImage.
    pub kernel: Arc<[u8]>,
    /// The kernel's BLAKE3 hash in hexadecimal digits.
    pub kernel_hash: String,
    /// The initial RAM disk.
    pub initrd: Arc<[u8]>,
    /// The initial RAM disk's BLAKE3 hash in hexadecimal digits.
    pub initrd_hash: String,
    /// What init is told when it asks who it is, see [`chaosrun_protocol::node::NodeConfig`]; none if the
    /// guest has an init of its own.
    pub identity: Option<Arc<[u8]>>,
    /// The kernel's command line.
    pub cmdline: String,
    /// The disks, in the order of `/dev/vda`, `/dev/vdb`, ...
    pub disks: Vec<DiskImage>,
}

/// A disk as it is when the node is switched on for the first time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskImage {
    /// Its name, which is also the serial number.
    pub name: String,
    /// Its size, a multiple of 512.
    pub size_bytes: u64,
    /// What it begins with; the rest is zeros. Disks of the same file share it.
    pub content: DiskContent,
    /// Whether writes are refused.
    pub read_only: bool,
    /// Whether writes wait in a volatile cache for a flush.
    pub writeback: bool,
}

/// What a disk begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskContent {
    /// Zeros.
    Blank,
    /// These bytes.
    Bytes(Arc<[u8]>),
    /// These pages.
    Sparse(SparseContent),
    /// What is in a file, which stays there.
    File(Arc<DiskFile>),
}

impl NodeImage {
    /// Makes sure that the files under the disks still are what they were when they were hashed; what
    /// came of a run is to be believed only if they are behind it, too.
    ///
    /// # Errors
    /// One of them has changed or could not be read.
    pub fn verify(&self) -> Result<(), ArtifactError> {
        self.disks.iter().try_for_each(|disk| match &disk.content {
            DiskContent::File(file) => file.verify(),
            DiskContent::Blank | DiskContent::Bytes(_) | DiskContent::Sparse(_) => Ok(()),
        })
    }
}

/// Makes the images of all nodes of a plan, in the plan's order. What is missing is fetched and built.
///
/// # Errors
/// An artifact is not available, has changed since the plan was made, or does not fit.
pub fn node_images(
    store: &ArtifactStore,
    plan: &Plan,
    origins: &PlanOrigins,
) -> Result<Vec<NodeImage>, ArtifactError> {
    let mut images = ImageBuilder::new(store, plan, origins);
    plan.nodes.iter().map(|node| images.node(node)).collect()
}

/// Makes images of nodes and keeps what they share.
pub struct ImageBuilder<'a> {
    store: &'a ArtifactStore,
    plan: &'a Plan,
    contents: VerifiedContents<'a>,
    /// Kernels by the hash that the plan has for them.
    kernels: BTreeMap<String, Arc<NodeKernel>>,
    /// Programs of crates and binaries, which several guests may have.
    programs: Vec<(GuestSource, Arc<[u8]>)>,
    /// Empty file systems by size.
    formatted: BTreeMap<u64, SparseContent>,
    /// All of an initial RAM disk but the node's own part, by what it was made of.
    shared: BTreeMap<String, Arc<SharedInitrd>>,
}

/// A kernel in memory.
struct NodeKernel {
    kernel: KernelArtifact,
    bytes: Arc<[u8]>,
}

/// What like nodes share.
struct SharedInitrd {
    /// The archive, to which a node's own is appended if it can't ask.
    archive: Arc<[u8]>,
    /// Its hash.
    hash: blake3::Hash,
    /// What it takes once it is unpacked, in bytes.
    unpacked: u64,
    /// The disk with the root file system, if that is on one.
    root: Option<Arc<DiskFile>>,
    /// Whether its init asks who it is.
    requests_identity: bool,
    /// What init starts for each guest.
    programs: BTreeMap<String, LaunchSpec>,
}

/// The file systems of which a node can have only one.
enum RootSource<'a> {
    /// An initial RAM disk with an init of its own.
    Initrd(&'a Artifact),
    /// A directory tree.
    Tree(&'a Artifact),
    /// A tree of packages.
    Packages(&'a [String], &'a Artifact),
    /// The image of a container.
    Image(&'a Artifact),
    /// None: only programs.
    Nothing,
}

impl<'a> ImageBuilder<'a> {
    /// Without any image yet.
    #[must_use]
    pub fn new(store: &'a ArtifactStore, plan: &'a Plan, origins: &'a PlanOrigins) -> Self {
        Self {
            store,
            plan,
            contents: VerifiedContents::new(origins, store.root().join("known")),
            kernels: BTreeMap::new(),
            programs: Vec::new(),
            formatted: BTreeMap::new(),
            shared: BTreeMap::new(),
        }
    }

    /// Makes the image of a node of the plan.
    ///
    /// # Errors
    /// Those of [`node_images`].
    pub fn node(&mut self, node: &NodeSpec) -> Result<NodeImage, ArtifactError> {
        let kernel = self.kernel(node)?;
        let shared = self.shared(node, &kernel)?;
        let config = config::node_config(self.plan, node, &shared.programs, shared.root.is_some());
        let (archive, hash, identity) = if shared.requests_identity {
            let archive = Arc::clone(&shared.archive);
            let config = config.to_json().into_bytes();
            (archive, shared.hash, Some(config.into()))
        } else {
            let mut own = Initrd::new();
            for file in &config.files {
                own.file(&file.path, file.mode, file.content.as_bytes())?;
            }
            own.file(chaosrun_protocol::node::PATH, 0o644, config.to_json())?;
            let mut archive = shared.archive.to_vec();
            archive.extend(own.build(Compression::None)?);
            let hash = blake3::hash(&archive);
            (archive.into(), hash, None)
        };
        check_memory(node, archive.len() as u64, shared.unpacked)?;
        let mut disks = node
            .disks
            .iter()
            .map(|disk| self.disk(disk))
            .collect::<Result<Vec<_>, _>>()?;
        // Behind the others, whose names in `/dev` are then the same with it and without.
        disks.extend(shared.root.as_ref().map(|file| DiskImage {
            name: ROOT_DISK.to_owned(),
            size_bytes: file.len(),
            content: DiskContent::File(Arc::clone(file)),
            read_only: true,
            writeback: false,
        }));
        Ok(NodeImage {
            node: node.name.clone(),
            kernel: Arc::clone(&kernel.bytes),
            kernel_hash: kernel.kernel.hash.clone(),
            initrd_hash: hash.to_hex().to_string(),
            initrd: archive,
            identity,
            cmdline: config::cmdline(node),
            disks,
        })
    }

    /// The node's kernel, which has to be the one that the plan means.
    fn kernel(&mut self, node: &NodeSpec) -> Result<Arc<NodeKernel>, ArtifactError> {
        let wanted = &node.kernel.image;
        if let Some(loaded) = self.kernels.get(wanted.hash()) {
            return Ok(Arc::clone(loaded));
        }
        let name = &node.kernel.artifact();
        let loaded = if node.kernel.name == KernelName::File {
            let bytes = self.contents.file(wanted, "a kernel")?;
            let kernel = KernelArtifact {
                name: name.clone(),
                path: self.contents.path(wanted, "a kernel")?,
                hash: wanted.hash().to_owned(),
                bytes: bytes.len() as u64,
                version: None,
                modules: None,
            };
            NodeKernel { kernel, bytes }
        } else {
            let mut kernel = self.store.kernel(name)?;
            if kernel.hash != wanted.hash() {
                // A stored plan may mean the kernel that the name stood for before an update.
                kernel = (self.store.cached_kernel(name, wanted.hash())).unwrap_or(kernel);
            }
            let same = match wanted {
                Artifact::Content { blake3, .. } => *blake3 == kernel.hash,
                Artifact::Recipe { blake3, .. } => {
                    super::kernel_recipe(name).as_ref() == Some(blake3)
                }
            };
            if !same {
                return Err(ArtifactError::OtherKernel { name: name.clone() });
            }
            let bytes = kernel.read()?.into();
            NodeKernel { kernel, bytes }
        };
        let loaded = Arc::new(loaded);
        self.kernels
            .insert(wanted.hash().to_owned(), Arc::clone(&loaded));
        Ok(loaded)
    }

    fn shared(
        &mut self,
        node: &NodeSpec,
        kernel: &NodeKernel,
    ) -> Result<Arc<SharedInitrd>, ArtifactError> {
        let guests: Vec<&str> = node.workloads.iter().map(|w| w.guest.as_str()).collect();
        let initrd = node.kernel.initrd.as_ref().map(Artifact::hash);
        let filesystems: Vec<&str> = node
            .disks
            .iter()
            .map(|disk| disk.filesystem().name())
            .collect();
        let keeps_root = node.disks.iter().any(DiskSpec::is_root_overlay);
        let devices = (filesystems, keeps_root, !node.nics.is_empty());
        let key = serde_json::to_string(&(
            &kernel.kernel.hash,
            initrd,
            &node.kernel.modules,
            guests,
            devices,
            &node.files,
        ))
        .unwrap_or_default();
        if let Some(shared) = self.shared.get(&key) {
            return Ok(Arc::clone(shared));
        }
        let shared = Arc::new(self.make_shared(node, kernel)?);
        self.shared.insert(key, Arc::clone(&shared));
        Ok(shared)
    }

    fn make_shared(
        &mut self,
        node: &NodeSpec,
        kernel: &NodeKernel,
    ) -> Result<SharedInitrd, ArtifactError> {
        let plan = self.plan;
        let guests: Vec<(&str, &GuestSpec)> = node
            .workloads
            .iter()
            .filter_map(|w| Some((w.guest.as_str(), plan.guests.get(&w.guest)?)))
            .collect();
        let whole = root_source(&guests);
        let mut archives: Vec<Arc<[u8]>> = Vec::new();
        if let Some(initrd) = &node.kernel.initrd {
            archives.push(self.contents.file(initrd, "an initial RAM disk")?);
        }
        if let RootSource::Initrd(file) = whole {
            archives.push(self.contents.file(file, "an initial RAM disk")?);
        }
        let choice = guests
            .iter()
            .find(|(_, guest)| guest.program.is_root_filesystem());
        let choice = choice.map_or(RootStorage::Auto, |(_, guest)| guest.root);
        let files = guests.iter().flat_map(|(_, guest)| &guest.files);
        let programs: Vec<AddedFile> = guests.iter().filter_map(binary).collect();
        let added = self.large_additions(files.chain(&node.files).chain(&programs))?;
        let mut base = self.base(node, &whole, &added, choice, kernel)?;
        let has_shell = matches!(
            whole,
            RootSource::Tree(_) | RootSource::Packages(..) | RootSource::Image(_)
        );
        if has_shell {
            base.tree.symlink(GUEST_TOOL_PATH, "/init")?;
        }
        let users: BTreeSet<&str> = guests
            .iter()
            .filter_map(|(_, g)| g.user.as_deref())
            .collect();
        let users = match users.is_empty() && !matches!(whole, RootSource::Packages(..)) {
            true => BTreeMap::new(),
            false => accounts(&mut base.tree, &users)?,
        };
        let mut programs = BTreeMap::new();
        for (name, guest) in guests {
            if let Some(mut start) = self.add_guest(&mut base, name, guest)? {
                let user = guest.user.as_ref().and_then(|user| users.get(user));
                start.user = user.copied().or(start.user);
                programs.insert(name.to_owned(), start);
            }
        }
        for file in &node.files {
            self.add_file(&mut base, file)?;
        }
        let asks = !matches!(whole, RootSource::Initrd(_));
        let disk = base.disk.clone();
        let first = match asks {
            true => boot_archive(
                base,
                node,
                kernel,
                &guest::init::for_model(self.store, plan.model)?,
            )?,
            false => base.tree,
        };
        let others: usize = archives.iter().map(|archive| archive.len()).sum();
        archives.push(first.build(Compression::None)?.into());
        let archive: Arc<[u8]> = concatenated(&archives).into();
        Ok(SharedInitrd {
            hash: blake3::hash(&archive),
            archive,
            unpacked: first.unpacked_size() + others as u64,
            root: disk,
            requests_identity: asks,
            programs,
        })
    }

    /// Adds a guest's program and files, and tells what init has to start, if anything.
    fn add_guest(
        &mut self,
        base: &mut BaseFilesystem,
        name: &str,
        guest: &GuestSpec,
    ) -> Result<Option<LaunchSpec>, ArtifactError> {
        // The command may be one of them.
        for file in &guest.files {
            self.add_file(base, file)?;
        }
        let root = &mut base.tree;
        let start = match &guest.program {
            GuestSource::Crate { .. } | GuestSource::Binary { .. } => {
                let program = self.program(guest)?;
                let script = self.normalized("", &program);
                guest::check_program(name, script.as_deref().unwrap_or(&program), |path| {
                    root.contains(path)
                })?;
                let path = program_path(name);
                match binary(&(name, guest)) {
                    Some(file) => self.add_file(base, &file)?,
                    None => root.file(&path, 0o755, program.to_vec())?,
                }
                Some(LaunchSpec::of_scenario(vec![path]))
            }
            GuestSource::Directory { .. } | GuestSource::Packages { .. } => {
                let has = |path: &str| root.contains(path);
                Some(match guest.tests.is_some() && guest.command.is_empty() {
                    true => LaunchSpec::default(),
                    false => {
                        LaunchSpec::of_scenario(guest::tree_command(name, &guest.command, has)?)
                    }
                })
            }
            GuestSource::Image { .. } => {
                let settings = base.settings.clone().unwrap_or_default();
                Some(LaunchSpec::of_image(name, guest, &settings, root)?)
            }
            GuestSource::Initrd { .. } => None,
        };
        Ok(start)
    }

    fn add_file(
        &mut self,
        base: &mut BaseFilesystem,
        file: &AddedFile,
    ) -> Result<(), ArtifactError> {
        let root = &mut base.tree;
        let path = root.resolve(&file.path);
        match &file.content {
            // It is not the same on all nodes, so that it comes with what they are told.
            FileContent::Text(text) if placeholder::has_placeholder(text) => {}
            FileContent::Text(text) => root.file(&path, file.mode, text.as_bytes())?,
            // It is on the disk already.
            FileContent::Artifact(artifact) if base.disk.is_some() && base::is_large(artifact) => {}
            FileContent::Artifact(artifact) => {
                let content = self.contents.file(artifact, "a file")?;
                let script = self.normalized(&path, &content);
                root.file(&path, file.mode, script.unwrap_or_else(|| content.to_vec()))?;
            }
            FileContent::Made(made) if !self.build_step_output(made)?.path.is_dir() => {
                let made = self.build_step_output(made)?.path;
                let failed = || ArtifactError::io("read", &made);
                let executable = fs::metadata(&made).map_err(failed())?.mode() & 0o111;
                let content = fs::read(&made).map_err(failed())?;
                let script = self.normalized(&path, &content);
                root.file(&path, file.mode | executable, script.unwrap_or(content))?;
            }
            FileContent::Tree(_) | FileContent::Made(_) if base.disk.is_some() => {}
            FileContent::Tree(_) | FileContent::Made(_) => {
                root.graft(&path, &self.directory(&file.content, Initrd::new())?)?;
            }
        }
        Ok(())
    }

    fn normalizes_scripts(&self) -> bool {
        MachineModel::try_from(self.plan.model).is_ok_and(MachineModel::normalizes_scripts)
    }

    /// The content that a guest gets instead, if this is a script with CRLF line ends or a byte order mark.
    fn normalized(&self, path: &str, content: &[u8]) -> Option<Vec<u8>> {
        normalize_script(path.as_bytes(), content).filter(|_| self.normalizes_scripts())
    }

    fn wanted(
        &mut self,
        source: &Artifact,
        bin: &str,
        features: &[String],
        sancov: bool,
    ) -> Result<guest::GuestCrate, ArtifactError> {
        Ok(guest::GuestCrate {
            folder: self.contents.path(source, "the crate")?,
            source: Some(source.hash().to_owned()),
            bin: bin.to_owned(),
            features: features.to_vec(),
            sancov,
        })
    }

    /// The executable of a guest that is a crate or a binary.
    fn program(&mut self, guest: &GuestSpec) -> Result<Arc<[u8]>, ArtifactError> {
        if let Some((_, program)) = self
            .programs
            .iter()
            .find(|(known, _)| *known == guest.program)
        {
            return Ok(Arc::clone(program));
        }
        let program = match &guest.program {
            GuestSource::Crate {
                source,
                bin,
                features,
                sancov,
            } => {
                let wanted = self.wanted(source, bin, features, *sancov)?;
                guest::build(self.store, &wanted)?.into()
            }
            GuestSource::Binary { file }
            | GuestSource::Initrd { file }
            | GuestSource::Image { file } => self.contents.file(file, "a program")?,
            GuestSource::Directory { tree } | GuestSource::Packages { tree, .. } => {
                self.contents.file(tree, "a program")?
            }
        };
        self.programs
            .push((guest.program.clone(), Arc::clone(&program)));
        Ok(program)
    }

    /// An empty file system of the disk's size.
    fn formatted(&mut self, disk: &DiskSpec) -> Result<SparseContent, ArtifactError> {
        if let Some(image) = self.formatted.get(&disk.size_bytes) {
            return Ok(image.clone());
        }
        let image = super::filesystem::ext4(self.store, disk.size_bytes)?;
        self.formatted.insert(disk.size_bytes, image.clone());
        Ok(image)
    }

    fn disk(&mut self, disk: &DiskSpec) -> Result<DiskImage, ArtifactError> {
        let content = match &disk.source {
            DiskSource::Formatted {
                filesystem: Filesystem::Ext4,
            } => DiskContent::Sparse(self.formatted(disk)?),
            DiskSource::Blank | DiskSource::Formatted { .. } => DiskContent::Blank,
            DiskSource::Image { file } | DiskSource::Base { file } => {
                DiskContent::File(self.contents.disk(file)?)
            }
        };
        Ok(DiskImage {
            name: disk.name.clone(),
            size_bytes: disk.size_bytes,
            content,
            read_only: disk.read_only,
            writeback: disk.writeback,
        })
    }
}

/// The file system of a node, of which the plan has made sure that there is only one.
fn root_source<'a>(guests: &[(&str, &'a GuestSpec)]) -> RootSource<'a> {
    let of = |guest: &'a GuestSpec| match &guest.program {
        GuestSource::Initrd { file } => Some(RootSource::Initrd(file)),
        GuestSource::Directory { tree } => Some(RootSource::Tree(tree)),
        GuestSource::Packages { packages, tree } => Some(RootSource::Packages(packages, tree)),
        GuestSource::Image { file } => Some(RootSource::Image(file)),
        GuestSource::Crate { .. } | GuestSource::Binary { .. } => None,
    };
    guests
        .iter()
        .find_map(|(_, guest)| of(guest))
        .unwrap_or(RootSource::Nothing)
}

/// Where the program of a guest is that is a crate or a binary.
fn program_path(guest: &str) -> String {
    format!("{}/{guest}", chaosrun_protocol::node::BIN)
}

/// The program of a guest that is a binary, as a file that is added.
fn binary((name, guest): &(&str, &GuestSpec)) -> Option<AddedFile> {
    let GuestSource::Binary { file } = &guest.program else {
        return None;
    };
    Some(AddedFile {
        path: program_path(name),
        mode: 0o755,
        content: FileContent::Artifact(file.clone()),
    })
}

/// What the kernel begins with: our init with its drivers, and the node's file system; or, if that is on a
/// disk, what lies over it.
fn boot_archive(
    base: BaseFilesystem,
    node: &NodeSpec,
    kernel: &NodeKernel,
    init: &[u8],
) -> Result<Initrd, ArtifactError> {
    let on_disk = base.disk.is_some();
    let (mut first, over) = match on_disk {
        true => (Initrd::new(), Some(base.tree)),
        false => (base.tree, None),
    };
    add_modules(&mut first, node, kernel, on_disk)?;
    first.console()?;
    first.file("init", 0o755, init)?;
    if let Some(over) = over {
        first.graft(chaosrun_protocol::node::ADDED, &over)?;
        // For scripts, which know it by another name.
        let init = format!("{}/init", chaosrun_protocol::node::ADDED);
        first.link(&init, "init")?;
    }
    Ok(first)
}

/// Adds the drivers of the devices that the node has, and the list of them.
fn add_modules(
    root: &mut Initrd,
    node: &NodeSpec,
    kernel: &NodeKernel,
    on_disk: bool,
) -> Result<(), ArtifactError> {
    let Some(tree) = &kernel.kernel.modules else {
        return Ok(());
    };
    let mut wanted = vec!["virtio_mmio", "virtio_console", "virtio_rng"];
    if on_disk {
        wanted.extend(base::DRIVERS);
    }
    if on_disk || !node.disks.is_empty() {
        wanted.push("virtio_blk");
    }
    if !node.nics.is_empty() {
        wanted.push("virtio_net");
    }
    let filesystems = node.disks.iter().map(DiskSpec::filesystem);
    let of_modules = filesystems.filter(|filesystem| filesystem.package().is_some());
    wanted.extend(of_modules.map(|filesystem| filesystem.name()));
    wanted.extend(node.kernel.modules.iter().map(String::as_str));
    let mut order = String::new();
    for KernelModule { name, content } in ModuleIndex::open(tree)?.in_order(&wanted)? {
        let path = format!("/.chaosrun/modules/{name}.ko");
        root.file(&path, 0o644, content)?;
        order += &path;
        order.push('\n');
    }
    root.file(chaosrun_protocol::node::MODULES, 0o644, order)?;
    Ok(())
}

/// Archives one after the other, each at a multiple of four bytes as Linux wants it.
fn concatenated(archives: &[Arc<[u8]>]) -> Vec<u8> {
    let mut all = Vec::with_capacity(archives.iter().map(|a| a.len() + 4).sum());
    for archive in archives {
        all.extend_from_slice(archive);
        all.resize(all.len().next_multiple_of(4), 0);
    }
    all
}

/// What the kernel and its tables take of a node's memory, about.
const KERNEL_BYTES: u64 = 24 << 20;

/// Linux unpacks the archive into a file system that may take half of the memory that is neither the kernel's
/// nor the archive's own.
fn check_memory(node: &NodeSpec, initrd_bytes: u64, unpacked: u64) -> Result<(), ArtifactError> {
    let taken = KERNEL_BYTES.saturating_add(initrd_bytes);
    let room = node.memory_bytes.saturating_sub(taken) / 2;
    // A kernel that is made for little memory takes less of it.
    let is_small = initrd_bytes <= node.memory_bytes / 5 && unpacked <= KERNEL_BYTES / 2;
    if unpacked <= room || is_small {
        return Ok(());
    }
    Err(ArtifactError::Memory {
        node: node.name.clone(),
        memory_bytes: node.memory_bytes,
        initrd_bytes,
    })
}
