//! The artifact store: looks an artifact up in the cache by name and recipe, and on a miss fetches or
//! builds it under a lock.

use std::fs;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::kernel::DebianKernel;
use chaosrun_language::scenario::suggest::nearest;

use crate::archive::{self, CatalogSet};
use crate::cache::{self, ArtifactCache, CacheEntry, ProducedArtifact};
use crate::error::ArtifactError;
use crate::kernel::{KernelArtifact, ListedArtifact, NamedSource, builtin_sources};
use crate::progress::ArtifactProgress;
use crate::source::{ArtifactSource, BuildContext};
use crate::{debian, umask};

/// The entry point to the cache: finds artifacts by name or path, and fetches or builds those that
/// are missing.
pub struct ArtifactStore {
    pub(crate) cache: ArtifactCache,
    pub(crate) archives: CatalogSet,
    sources: Vec<Box<dyn ArtifactSource>>,
    pub(crate) progress: ArtifactProgress,
    /// Whether the build steps and cargo builds of plans may run.
    commands: bool,
}

impl ArtifactStore {
    /// The user's store, under `$XDG_CACHE_HOME/chaosrun` or `~/.cache/chaosrun`.
    ///
    /// # Errors
    /// Neither `XDG_CACHE_HOME` nor `HOME` is set.
    pub fn open(progress: ArtifactProgress) -> Result<Self, ArtifactError> {
        Ok(Self::new(
            ArtifactCache::for_user()?,
            builtin_sources(),
            progress,
        ))
    }

    /// A store at `root` with other sources.
    #[cfg(test)]
    pub(crate) fn at(root: &Path, sources: Vec<Box<dyn ArtifactSource>>) -> Self {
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

    /// Returns a store for untrusted plans, which refuses to run their build steps and cargo
    /// builds.
    #[must_use]
    pub fn without_commands(self) -> Self {
        Self {
            commands: false,
            ..self
        }
    }

    /// Whether the build steps and cargo builds of plans may run.
    pub(crate) fn runs_commands(&self) -> bool {
        self.commands
    }

    /// The directories that are read to look up finished artifacts.
    pub fn artifact_directories(&self) -> Vec<PathBuf> {
        ["index", "known", "objects", "trees"]
            .map(|name| self.root().join(name))
            .into()
    }

    /// Creates the directories of cached snapshots, and returns those that exist.
    pub fn snapshot_directories(&self) -> Vec<PathBuf> {
        ["boots", "ready", "machines"]
            .iter()
            .flat_map(|name| self.directory(name))
            .collect()
    }

    /// The cache's root directory.
    pub fn root(&self) -> &Path {
        self.cache.root()
    }

    /// Returns the kernel with this name, fetching or building it on a cache miss, or the kernel at
    /// this path. A known name takes precedence over a file; write `./debian` for the file.
    ///
    /// The names are `debian` (Debian's current cloud kernel, unmodified), `debian:suite=sid` and
    /// similar (see [`DebianKernel`]), `tiny` (a minimal kernel built from Debian's source),
    /// `tiny-kcov` (with kernel coverage) and `tiny-kvm` (without RDTSC).
    ///
    /// # Errors
    /// There is no such kernel, or it could not be fetched or built.
    pub fn kernel(&self, name_or_path: &str) -> Result<KernelArtifact, ArtifactError> {
        let Some(named) = self.source(name_or_path)? else {
            return self.file(name_or_path);
        };
        let source = named.source();
        let name = source.name();
        let recipe = source.recipe();
        self.obtain_kernel(name, &recipe, &|context| source.produce(context))
    }

    /// Like [`Self::obtain`], for a kernel.
    pub(crate) fn obtain_kernel(
        &self,
        name: &str,
        recipe: &str,
        make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
    ) -> Result<KernelArtifact, ArtifactError> {
        Ok(self.kernel_of(self.entry(name, recipe, make)?))
    }

    /// The kernel that is cached under `name`. Its modules are not verified.
    pub(crate) fn lookup_kernel(&self, name: &str) -> Option<KernelArtifact> {
        Some(self.kernel_of(self.cache.entry(name).ok()??))
    }

    /// The kernel with this hash, if the cache has it with intact modules. `name` may since have
    /// been updated to a newer kernel.
    pub fn cached_kernel(&self, name: &str, hash: &str) -> Option<KernelArtifact> {
        let hash = blake3::Hash::from_hex(hash).ok()?.to_hex().to_string();
        let path = self.cache.object(&hash);
        let modules = self.cache.tree(&hash);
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

    /// The path of the object cached under `name`. Calls `make` if the entry is missing, damaged or
    /// has another recipe.
    pub(crate) fn obtain(
        &self,
        name: &str,
        recipe: &str,
        make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
    ) -> Result<PathBuf, ArtifactError> {
        let entry = self.entry(name, recipe, make)?;
        Ok(self.cache.object(&entry.hash))
    }

    /// Marks `used` as recently used, and evicts entries with the name prefix `start` until they
    /// total at most `max_bytes`.
    pub(crate) fn evict(&self, start: &str, used: &str, max_bytes: u64) {
        self.cache.evict(start, used, max_bytes);
    }

    /// The path of the object cached under `name`, if its recipe matches. Its tree is not verified.
    pub(crate) fn lookup(
        &self,
        name: &str,
        recipe: &str,
    ) -> Result<Option<PathBuf>, ArtifactError> {
        let entry = self.current(name, recipe)?;
        Ok(entry.map(|entry| self.cache.object(&entry.hash)))
    }

    /// The path of the tree associated with a cache object.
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
            tracing::debug!(name, hash = %entry.hash, "artifact cache hit");
            return Ok(entry);
        }
        tracing::debug!(name, recipe, "artifact cache miss");
        let _lock = self.cache.lock(name, self.progress)?;
        // Another process may have built it while this one waited for the lock.
        match self.current(name, recipe)? {
            Some(entry) if is_intact(&entry) => return Ok(entry),
            Some(entry) => self.progress.note(&format!(
                "{} is damaged; rebuilding `{name}`",
                self.cache.tree(&entry.hash).display()
            )),
            None => {}
        }
        self.make(name, recipe, make)
    }

    /// Fetches or builds the named kernel again, even if it is cached.
    ///
    /// # Errors
    /// The name is unknown, or the kernel could not be fetched or built. The cached kernel is then
    /// unchanged.
    pub fn build(&self, name: &str) -> Result<KernelArtifact, ArtifactError> {
        let named = self.source(name)?.ok_or_else(|| self.unknown(name))?;
        let source = named.source();
        let name = source.name();
        let _lock = self.cache.lock(name, self.progress)?;
        let entry = self.make(name, &source.recipe(), &|context| source.produce(context))?;
        Ok(self.kernel_of(entry))
    }

    /// All known kernels in a fixed order: the built-in names, then the other Debian kernels in the
    /// cache.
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

    /// Sets [`ListedArtifact::newer`] for each cached kernel that has a newer version.
    ///
    /// # Errors
    /// A name has invalid `debian:` options.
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

    /// The cached Debian kernels other than the default one.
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

    /// Waits for kernel builds of other processes, then empties the cache. Returns the number of
    /// bytes freed.
    ///
    /// # Errors
    /// A file cannot be removed.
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

    /// The source for a kernel name, or `None` if the name is unknown.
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
        tracing::info!(name, log = %log.display(), "building artifact");
        let umask = umask::UmaskGuard::set_default();
        let product = make(&context)?;
        drop(umask);
        let entry = self.cache.insert(name, recipe, &product)?;
        tracing::info!(name, hash = %entry.hash, bytes = entry.bytes, "cached artifact");
        Ok(entry)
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
        // If no such file exists, the argument is most likely a misspelled name.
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
