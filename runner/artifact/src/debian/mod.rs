//! The artifact source for Debian's kernels, which are used exactly as Debian distributes them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod choose;
pub mod exact;
pub(super) mod layout;
#[cfg(test)]
mod tests;

use crate::archive::{PackageCatalog, PinnedPackages, deb, locked};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::kernel::KernelArtifact;
use crate::source::{ArtifactSource, BuildContext};
use crate::store::ArtifactStore;
use chaosrun_language::plan::kernel::DebianKernel;
use choose::{KernelPackages, choose};

/// A file in a kernel's module tree that lists its packages, one `NAME VERSION` per line. It exists
/// only if they can be fetched from Debian again.
const PACKAGES: &str = "packages";

/// A distribution kernel: by default the current one for virtual machines.
#[derive(Debug)]
pub(super) struct DebianKernelSource {
    choice: DebianKernel,
    name: String,
}

impl DebianKernelSource {
    /// Creates the source for the kernel that `choice` selects.
    pub(super) fn new(choice: DebianKernel) -> Self {
        Self {
            name: choice.name(),
            choice,
        }
    }
}

impl ArtifactSource for DebianKernelSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn description(&self) -> &'static str {
        if self.choice.is_empty() {
            "Debian's current cloud kernel, unmodified"
        } else {
            "a selected Debian kernel, unmodified"
        }
    }

    fn recipe(&self) -> String {
        // The recipe has no version: Debian's current kernel changes over time, independently of
        // chaosrun.
        let recipe = match self.choice.is_empty() {
            true => "debian 1".to_owned(),
            false => format!("debian 1\0{}", self.name),
        };
        blake3::hash(recipe.as_bytes()).to_hex().to_string()
    }

    fn produce(&self, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError> {
        let (chosen, catalog) = resolve(context.store, &self.choice)?;
        let into = context.scratch.join("packages");
        let files = catalog.download(&chosen.packages, &into, context.progress)?;
        let lock = locked::of_stanzas(&chosen.packages);
        if catalog.is_debian {
            locked::remember(context.store, &lock)?;
        }
        Ok(ProducedArtifact {
            version: chosen.version,
            ..product(&files, catalog.is_debian.then_some(&lock.versions), context)?
        })
    }

    fn available(&self, store: &ArtifactStore) -> Option<String> {
        let suite = self.choice.suite.as_deref();
        let chosen = (store.archives).peek(suite, |index| choose(index, &self.choice).ok()?)?;
        Some(chosen.version)
    }
}

/// The packages of the kernel that `choice` now selects, with the catalog to download them from.
pub(crate) fn resolve(
    store: &ArtifactStore,
    choice: &DebianKernel,
) -> Result<(KernelPackages, Arc<PackageCatalog>), ArtifactError> {
    let wanted = choice
        .package
        .clone()
        .unwrap_or_else(|| choose::METAPACKAGES.join(" or "));
    store.archives.find(choice.suite.as_deref(), |catalog| {
        choose(&catalog.index, choice)?.ok_or_else(|| catalog.missing(&wanted))
    })
}

/// The exact packages of a cached kernel that `choice` selected, if they are Debian's.
pub(crate) fn listed_packages(
    kernel: &KernelArtifact,
    choice: &DebianKernel,
) -> Option<PinnedPackages> {
    let listing = fs::read_to_string(kernel.modules.as_ref()?.join(PACKAGES)).ok()?;
    Some(PinnedPackages::parse(
        choice.suite.as_deref(),
        listing.lines(),
    ))
}

/// Extracts the kernel and its modules from downloaded packages. `versions` is given if they are Debian's.
fn product(
    packages: &[PathBuf],
    versions: Option<&BTreeMap<String, String>>,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let root = context.scratch.join("root");
    let step = context.progress.spinner("unpacking");
    for package in packages {
        deb::unpack(package, &root)?;
    }
    drop(step);
    let names = Vec::from_iter(packages.iter().map(|file| deb::package_name(file))).join(", ");
    let found = layout::kernel(&root, &names)?;
    let file = context.scratch.join("vmlinuz");
    fs::rename(&found.kernel, &file).map_err(ArtifactError::io("move", &found.kernel))?;
    let tree = layout::modules(&root, &found.release, &names, context.scratch)?;
    if let Some(versions) = versions {
        let lines = versions
            .iter()
            .map(|(name, version)| format!("{name} {version}\n"));
        let listing = tree.join(PACKAGES);
        fs::write(&listing, String::from_iter(lines))
            .map_err(ArtifactError::io("write", &listing))?;
    }
    Ok(ProducedArtifact {
        file,
        version: versions
            .and_then(|all| all.values().next())
            .cloned()
            .unwrap_or_default(),
        tree: Some(tree),
    })
}

/// The one file in `directory` whose name starts with `prefix`.
pub(super) fn only_child(directory: &Path, prefix: &str) -> Option<PathBuf> {
    let entries = fs::read_dir(directory).ok()?.flatten();
    let mut matching = entries
        .filter(|entry| {
            entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(prefix.as_bytes())
        })
        .map(|entry| entry.path())
        .filter(|path| path.is_file());
    let found = matching.next()?;
    matching.next().is_none().then_some(found)
}
