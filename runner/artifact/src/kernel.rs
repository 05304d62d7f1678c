//! Kernels as artifacts: the built-in kernel names, and a kernel's file and modules on the host.

use std::fs;
use std::path::PathBuf;

use chaosrun_language::plan::kernel::{DebianKernel, KernelName};
use chaosrun_language::plan::lock::{LockSubject, ScenarioLock};
use chaosrun_language::plan::model::{Artifact, KernelSpec};

use crate::debian::exact;
use crate::error::ArtifactError;
use crate::source::ArtifactSource;
use crate::store::ArtifactStore;
use crate::{debian, tiny};

/// A bootable kernel on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelArtifact {
    /// The name or path that it was requested by.
    pub name: String,
    /// The file: an ELF vmlinux or a bzImage.
    pub path: PathBuf,
    /// The hexadecimal BLAKE3 hash of the file.
    pub hash: String,
    /// The file's size.
    pub bytes: u64,
    /// The package version. `None` for a kernel that was given by path or looked up by hash.
    pub version: Option<String>,
    /// The directory whose `lib/modules` holds the kernel's modules, if it has any.
    pub modules: Option<PathBuf>,
}

impl KernelArtifact {
    /// Reads the kernel and verifies its hash.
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
    /// The kernel's name.
    pub name: String,
    /// A short description.
    pub description: &'static str,
    /// The artifact, if the cache has it and it is current.
    pub kernel: Option<KernelArtifact>,
    /// A newer version than the cached one, according to the package lists that the host already
    /// has. Set by [`check_for_updates`](crate::ArtifactStore::check_for_updates).
    pub newer: Option<String>,
}

/// The sources of the built-in kernel names.
pub(crate) fn builtin_sources() -> Vec<Box<dyn ArtifactSource>> {
    vec![
        Box::new(debian::DebianKernelSource::new(DebianKernel::default())),
        Box::new(tiny::TINY),
        Box::new(tiny::TINY_KCOV),
        Box::new(tiny::TINY_KVM),
    ]
}

/// The hash of the named kernel's build inputs, or `None` if the name is unknown.
#[must_use]
pub fn kernel_recipe(name: &str) -> Option<String> {
    if let Some(Ok(choice)) = DebianKernel::parse(name) {
        return Some(debian::DebianKernelSource::new(choice).recipe());
    }
    let sources = builtin_sources();
    let source = sources.iter().find(|source| source.name() == name)?;
    Some(source.recipe())
}

/// The built-in or Debian kernel that a plan names, fetched or built on a cache miss.
pub(crate) fn planned_kernel(
    store: &ArtifactStore,
    spec: &KernelSpec,
    lock: &ScenarioLock,
) -> Result<KernelArtifact, ArtifactError> {
    let name = spec.artifact();
    let is_debian = spec.name == KernelName::Debian;
    let current = match lock.get(LockSubject::Kernel(&spec.choice)) {
        Some(locked) if is_debian => exact::fetch_locked(store, &spec.choice, locked)?,
        _ => store.kernel(&name)?,
    };
    let found = match &spec.image {
        Artifact::Recipe { blake3, .. } => {
            (kernel_recipe(&name).as_ref() == Some(blake3)).then_some(current)
        }
        Artifact::Content { blake3, .. } => {
            let is_planned = |kernel: &KernelArtifact| kernel.hash == *blake3;
            // A stored plan may refer to the kernel that had this name before an update.
            match Some(current)
                .filter(is_planned)
                .or_else(|| store.cached_kernel(&name, blake3))
            {
                None if is_debian => exact::find_earlier_kernel(store, &spec.choice, &is_planned)?,
                found => found,
            }
        }
    };
    found.ok_or(ArtifactError::OtherKernel { name })
}

/// The source that a kernel name resolves to.
pub(crate) enum NamedSource<'a> {
    /// A built-in name.
    Known(&'a dyn ArtifactSource),
    /// A Debian kernel selected by options, as in `debian:suite=sid`.
    Chosen(debian::DebianKernelSource),
}

impl NamedSource<'_> {
    pub fn source(&self) -> &dyn ArtifactSource {
        match self {
            Self::Known(source) => *source,
            Self::Chosen(source) => source,
        }
    }
}
