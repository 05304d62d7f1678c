//! Artifacts: kernels and programs that are fetched or built once, kept by the hash of their content,
//! and verified before each use; and what a node boots, which is put together of them.
//!
//! [`ArtifactStore::kernel`] takes a name or a path: `debian` is Debian's current cloud kernel, unmodified;
//! `debian:suite=sid` and the like are others of Debian's, see [`DebianKernel`];
//! `tiny` is a minimal kernel built from Debian's kernel source; `tiny-kcov` has kernel coverage
//! built in; `tiny-kvm` does without the time stamp counter.

use std::fs;
use std::path::{Path, PathBuf};

mod archive;
mod boot_cache;
mod build_step;
mod cache;
mod container;
mod debian;
mod disk_cache;
pub mod disk_image;
mod error;
mod filesystem;
pub mod guest;
mod host_files;
mod host_tools;
pub mod initrd;
pub mod node_image;
pub mod packages;
mod process;
mod progress;
pub mod provenance;
pub mod sparse;
mod squashfs;
mod tiny;
mod tree;
mod umask;

#[cfg(test)]
mod tests;

use archive::CatalogSet;
use cache::{ArtifactCache, CacheEntry};
use chaosrun_language::plan::kernel::DebianKernel;
use chaosrun_language::scenario::suggest::nearest;

pub use boot_cache::BootSnapshotStore;
pub use disk_cache::{CacheUsage, DiskCache};
pub use error::ArtifactError;
pub use host_files::HostFiles;
pub use process::kill_all as end_programs;
pub use progress::ArtifactProgress;

/// The folder in which runs leave their reports, if they are told no other. It is below the folder where
/// chaosrun was started, which may be that of a program's sources.
pub const DEFAULT_OUTPUT_DIR: &str = "chaosrun-out";

/// What is in the `.gitignore` of folders of reports, so that they are nobody's sources, wherever they are.
pub const GITIGNORE_ALL: &str = "*\n";

/// Whether what is in a folder was written by tools: it is the folder of reports, or its `.gitignore` leaves
/// out everything, as those of caches and of Python's environments do. One that makes exceptions is a
/// person's, and what it excepts are sources.
pub fn is_generated_dir(dir: &Path) -> bool {
    if dir
        .file_name()
        .is_some_and(|name| name == DEFAULT_OUTPUT_DIR)
    {
        return true;
    }
    let text = std::fs::read_to_string(dir.join(".gitignore")).unwrap_or_default();
    let lines = text.lines().map(str::trim);
    let rules = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    rules.collect::<Vec<_>>() == [GITIGNORE_ALL.trim()]
}

/// A kernel that can be booted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelArtifact {
    /// What it was asked for as.
    pub name: String,
    /// The file: an ELF vmlinux or a bzImage.
    pub path: PathBuf,
    /// The content's BLAKE3 hash in hexadecimal digits.
    pub hash: String,
    /// The content's length in bytes.
    pub bytes: u64,
    /// The version of its origin; none for a file of the user.
    pub version: Option<String>,
    /// The directory whose `lib/modules` holds the kernel's modules, if it has any.
    pub modules: Option<PathBuf>,
}

impl KernelArtifact {
    /// Reads the kernel and makes sure that it still is what was hashed.
    ///
    /// # Errors
    /// The file cannot be read or has changed.
    pub fn read(&self) -> Result<Vec<u8>, ArtifactError> {
        let content = fs::read(&self.path).map_err(ArtifactError::io("read", &self.path))?;
        if blake3::hash(&content).to_hex().as_str() != self.hash {
            return Err(ArtifactError::Changed {
                path: self.path.clone(),
            });
        }
        Ok(content)
    }
}

/// One known artifact, as `chaosrun artifact list` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedArtifact {
    /// Its name.
    pub name: String,
    /// What it is, in a few words.
    pub description: &'static str,
    /// The artifact, if the cache has it and it is current.
    pub kernel: Option<KernelArtifact>,
    /// The version that would be fetched now, if it is newer, as far as the package lists of this
    /// machine know; nothing is fetched to find that out.
    pub newer: Option<String>,
}

/// What a [`ArtifactSource`] made, inside of the scratch directory that it was given.
#[derive(Debug)]
pub(crate) struct ProducedArtifact {
    /// The artifact itself.
    file: PathBuf,
    /// The version of its origin.
    version: String,
    /// A directory that belongs to it.
    tree: Option<PathBuf>,
}

/// What a source may use while it makes an artifact.
pub(crate) struct BuildContext<'a> {
    /// Where other artifacts and Debian's packages come from.
    store: &'a ArtifactStore,
    /// An empty directory in the cache's file system.
    scratch: &'a Path,
    /// The directory for what cargo keeps between builds.
    build: &'a Path,
    /// The file for the output of programs.
    log: &'a Path,
    /// Where progress is shown.
    progress: ArtifactProgress,
}

/// Where an artifact comes from.
pub(crate) trait ArtifactSource {
    /// The name that users ask for; it is also used in file names.
    fn name(&self) -> &str;
    /// What the artifact is, in a few words.
    fn description(&self) -> &'static str;
    /// The hash of everything in this program that decides how it is made. When it changes, what is
    /// in the cache is stale.
    fn recipe(&self) -> String;
    /// The version that would be fetched now, as far as that is known without the network.
    fn available(&self, _store: &ArtifactStore) -> Option<String> {
        None
    }
    /// Fetches or builds it.
    fn produce(&self, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>;
}

/// Where the named kernels come from.
fn sources() -> Vec<Box<dyn ArtifactSource>> {
    vec![
        Box::new(debian::DebianKernelSource::new(DebianKernel::default())),
        Box::new(tiny::TINY),
        Box::new(tiny::TINY_KCOV),
        Box::new(tiny::TINY_KVM),
    ]
}

/// The hash of how the named kernel is made; none if there is no kernel of the name.
#[must_use]
pub fn kernel_recipe(name: &str) -> Option<String> {
    if let Some(Ok(choice)) = DebianKernel::parse(name) {
        return Some(debian::DebianKernelSource::new(choice).recipe());
    }
    let sources = sources();
    let source = sources.iter().find(|source| source.name() == name)?;
    Some(source.recipe())
}

/// A source that a name stands for.
enum NamedSource<'a> {
    /// One that is known to the store.
    Known(&'a dyn ArtifactSource),
    /// One of Debian's kernels.
    Chosen(debian::DebianKernelSource),
}

impl NamedSource<'_> {
    fn source(&self) -> &dyn ArtifactSource {
        match self {
            Self::Known(source) => *source,
            Self::Chosen(source) => source,
        }
    }
}

/// Finds artifacts by name or path, and makes those that the cache lacks.
pub struct ArtifactStore {
    cache: ArtifactCache,
    archives: CatalogSet,
    sources: Vec<Box<dyn ArtifactSource>>,
    progress: ArtifactProgress,
    /// Whether commands that plans name are run.
    commands: bool,
}

impl ArtifactStore {
    /// The user's store, under `$XDG_CACHE_HOME/chaosrun` or `~/.cache/chaosrun`.
    ///
    /// # Errors
    /// Neither `XDG_CACHE_HOME` nor `HOME` is set.
    pub fn open(progress: ArtifactProgress) -> Result<Self, ArtifactError> {
        Ok(Self::new(ArtifactCache::for_user()?, sources(), progress))
    }

    /// A store at `root` with other sources.
    #[cfg(test)]
    fn at(root: &Path, sources: Vec<Box<dyn ArtifactSource>>) -> Self {
        Self::new(ArtifactCache::at(root), sources, ArtifactProgress::Silent)
    }

    fn new(
        cache: ArtifactCache,
        sources: Vec<Box<dyn ArtifactSource>>,
        progress: ArtifactProgress,
    ) -> Self {
        Self {
            archives: CatalogSet::new(cache.root().join("apt"), progress),
            cache,
            sources,
            progress,
            commands: true,
        }
    }

    /// The same for plans that somebody else may have made: commands that they name are not run.
    #[must_use]
    pub fn without_commands(self) -> Self {
        Self {
            commands: false,
            ..self
        }
    }

    /// Whether commands that plans name are run.
    pub(crate) fn runs_commands(&self) -> bool {
        self.commands
    }

    /// The directory that holds everything.
    pub fn root(&self) -> &Path {
        self.cache.root()
    }

    /// Returns the kernel with this name, made if need be, or the kernel at this path. A known name
    /// wins over a file of the same name; `./debian` is the file.
    ///
    /// # Errors
    /// There is no such kernel, or it could not be fetched or built.
    pub fn kernel(&self, name_or_path: &str) -> Result<KernelArtifact, ArtifactError> {
        let Some(named) = self.source(name_or_path)? else {
            return self.file(name_or_path);
        };
        let source = named.source();
        let (name, recipe) = (source.name(), source.recipe());
        let entry = self.entry(name, &recipe, &|context| source.produce(context))?;
        Ok(self.kernel_of(entry))
    }

    /// The kernel with this hash, if the cache has it with intact modules. Its name may stand for a newer
    /// one by now.
    pub fn cached_kernel(&self, name: &str, hash: &str) -> Option<KernelArtifact> {
        let hash = blake3::Hash::from_hex(hash).ok()?.to_hex().to_string();
        let (path, modules) = (self.cache.object(&hash), self.cache.tree(&hash));
        if modules.is_dir() {
            self.cache.intact_tree(&modules)?;
        }
        Some(KernelArtifact {
            name: name.to_owned(),
            bytes: fs::metadata(&path).ok()?.len(),
            path,
            hash,
            version: None,
            modules: modules.is_dir().then_some(modules),
        })
    }

    /// The path of the file that the cache has under `name`, made if need be, or if `recipe` is
    /// another than when it was made.
    pub(crate) fn obtain(
        &self,
        name: &str,
        recipe: &str,
        make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
    ) -> Result<PathBuf, ArtifactError> {
        let entry = self.entry(name, recipe, make)?;
        Ok(self.cache.object(&entry.hash))
    }

    /// Notes that an artifact is in use, of those whose names begin with `start` and that have a bounded part
    /// of the cache, in bytes.
    pub(crate) fn evict(&self, start: &str, used: &str, max_bytes: u64) {
        self.cache.evict(start, used, max_bytes);
    }

    /// The path of the file that the cache has under `name`, if it was made by `recipe`. Its tree is
    /// not verified.
    pub(crate) fn lookup(
        &self,
        name: &str,
        recipe: &str,
    ) -> Result<Option<PathBuf>, ArtifactError> {
        let entry = self.current(name, recipe)?;
        Ok(entry.map(|entry| self.cache.object(&entry.hash)))
    }

    /// The tree that belongs to an object of the cache.
    pub(crate) fn tree_of_object(&self, object: &Path) -> PathBuf {
        let name = object.file_name().unwrap_or_default();
        self.cache.root().join("trees").join(name)
    }

    /// One of the cache's directories, created if it does not exist.
    pub(crate) fn directory(&self, name: &str) -> Result<PathBuf, ArtifactError> {
        self.cache.directory(name)
    }

    fn entry(
        &self,
        name: &str,
        recipe: &str,
        make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
    ) -> Result<CacheEntry, ArtifactError> {
        let is_intact = |entry: &CacheEntry| {
            !entry.tree
                || self
                    .cache
                    .intact_tree(&self.cache.tree(&entry.hash))
                    .is_some()
        };
        if let Some(entry) = self.current(name, recipe)?.filter(is_intact) {
            return Ok(entry);
        }
        let _lock = self.cache.lock(name, self.progress)?;
        // Another process may have made it while this one waited for the lock.
        match self.current(name, recipe)? {
            Some(entry) if is_intact(&entry) => return Ok(entry),
            Some(entry) => self.progress.note(&format!(
                "{} is damaged; making `{name}` again",
                self.cache.tree(&entry.hash).display()
            )),
            None => {}
        }
        self.make(name, recipe, make)
    }

    /// Makes the named kernel anew: fetches what is current now, or builds again.
    ///
    /// # Errors
    /// The name is unknown, or it could not be fetched or built; what was in the cache stays.
    pub fn build(&self, name: &str) -> Result<KernelArtifact, ArtifactError> {
        let named = self.source(name)?.ok_or_else(|| self.unknown(name))?;
        let (source, name) = (named.source(), named.source().name());
        let _lock = self.cache.lock(name, self.progress)?;
        let entry = self.make(name, &source.recipe(), &|context| source.produce(context))?;
        Ok(self.kernel_of(entry))
    }

    /// All known artifacts, in a fixed order: those that everybody has, then those of Debian's other
    /// kernels that were asked for.
    ///
    /// # Errors
    /// The cache cannot be read.
    pub fn list(&self) -> Result<Vec<ListedArtifact>, ArtifactError> {
        let chosen = self.cached_debian_kernels();
        let known = self.sources.iter().map(AsRef::as_ref);
        let all = known.chain(chosen.iter().map(|source| source as &dyn ArtifactSource));
        let listed = |source: &dyn ArtifactSource| {
            Ok(ListedArtifact {
                name: source.name().to_owned(),
                description: source.description(),
                kernel: self.cached(source)?,
                newer: None,
            })
        };
        all.map(listed).collect()
    }

    /// Finds out of which of the listed artifacts there is a newer version.
    ///
    /// # Errors
    /// A name is not a valid choice of a kernel.
    pub fn check_for_updates(&self, listed: &mut [ListedArtifact]) -> Result<(), ArtifactError> {
        for item in listed {
            let have = item.kernel.as_ref().and_then(|k| k.version.as_deref());
            let (Some(have), Some(named)) = (have, self.source(&item.name)?) else {
                continue;
            };
            if let Some(version) = named.source().available(self)
                && archive::is_newer(&version, have)
            {
                item.newer = Some(version);
            }
        }
        Ok(())
    }

    /// Debian's other kernels that the cache has entries of.
    fn cached_debian_kernels(&self) -> Vec<debian::DebianKernelSource> {
        let choice = |name: String| DebianKernel::parse(&name)?.ok();
        let mut choices: Vec<DebianKernel> =
            self.cache.names().into_iter().filter_map(choice).collect();
        choices.retain(|choice| !choice.is_empty());
        choices.sort();
        choices
            .into_iter()
            .map(debian::DebianKernelSource::new)
            .collect()
    }

    /// Removes everything from the cache, once no other chaosrun is making an artifact, and returns
    /// how many bytes that freed.
    ///
    /// # Errors
    /// Something cannot be removed.
    pub fn clean(&self) -> Result<u64, ArtifactError> {
        let mut locks = Vec::new();
        for source in &self.sources {
            locks.push(self.cache.lock(source.name(), self.progress)?);
        }
        for source in self.cached_debian_kernels() {
            locks.push(self.cache.lock(source.name(), self.progress)?);
        }
        self.cache.clean()
    }

    /// What a name stands for, if anything.
    fn source(&self, name: &str) -> Result<Option<NamedSource<'_>>, ArtifactError> {
        let known = self.sources.iter().map(AsRef::as_ref);
        if let Some(source) = known.into_iter().find(|source| source.name() == name) {
            return Ok(Some(NamedSource::Known(source)));
        }
        match DebianKernel::parse(name) {
            Some(Ok(choice)) if !choice.is_empty() => Ok(Some(NamedSource::Chosen(
                debian::DebianKernelSource::new(choice),
            ))),
            Some(Err(why)) => Err(ArtifactError::BadChoice {
                name: name.to_owned(),
                why,
            }),
            _ => Ok(None),
        }
    }

    fn cached(&self, source: &dyn ArtifactSource) -> Result<Option<KernelArtifact>, ArtifactError> {
        let current = self.current(source.name(), &source.recipe())?;
        Ok(current.map(|entry| self.kernel_of(entry)))
    }

    fn current(&self, name: &str, recipe: &str) -> Result<Option<CacheEntry>, ArtifactError> {
        let entry = self.cache.entry(name)?;
        Ok(entry.filter(|entry| entry.recipe == recipe))
    }

    fn make(
        &self,
        name: &str,
        recipe: &str,
        make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
    ) -> Result<CacheEntry, ArtifactError> {
        let scratch = self.cache.scratch(name)?;
        let build = self.cache.directory("build")?;
        let log = self.cache.directory("logs")?.join(format!("{name}.log"));
        let context = BuildContext {
            scratch: scratch.path(),
            store: self,
            build: &build,
            log: &log,
            progress: self.progress,
        };
        let usual = umask::UmaskGuard::set_default();
        let product = make(&context)?;
        drop(usual);
        self.cache.insert(name, recipe, &product)
    }

    fn kernel_of(&self, entry: CacheEntry) -> KernelArtifact {
        KernelArtifact {
            path: self.cache.object(&entry.hash),
            modules: entry.tree.then(|| self.cache.tree(&entry.hash)),
            name: entry.name,
            hash: entry.hash,
            bytes: entry.bytes,
            version: Some(entry.version),
        }
    }

    fn file(&self, path: &str) -> Result<KernelArtifact, ArtifactError> {
        let file = Path::new(path);
        // A name without a separator that is no file is most likely a misspelt name.
        let Ok(metadata) = fs::metadata(file) else {
            return Err(self.unknown(path));
        };
        if !metadata.is_file() {
            return Err(ArtifactError::NotAFile {
                path: file.to_owned(),
            });
        }
        let (hash, bytes) = cache::hash_file(file)?;
        Ok(KernelArtifact {
            name: path.to_owned(),
            path: file.to_owned(),
            hash,
            bytes,
            version: None,
            modules: None,
        })
    }

    fn unknown(&self, name: &str) -> ArtifactError {
        let names: Vec<&str> = self.sources.iter().map(|source| source.name()).collect();
        let close = nearest(name, names.iter().copied());
        let hint = close
            .map(|known| format!("did you mean `{known}`? "))
            .unwrap_or_default();
        let advice = format!("{hint}the known names are {}", names.join(", "));
        ArtifactError::Unknown {
            name: name.to_owned(),
            advice,
        }
    }
}
