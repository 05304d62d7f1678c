//! The artifact source for Debian's kernels, which are used exactly as Debian distributes them.

use std::fs;
use std::path::{Path, PathBuf};

mod choose;
pub(super) mod layout;
#[cfg(test)]
mod tests;

use crate::archive::deb;
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::source::{ArtifactSource, BuildContext};
use crate::store::ArtifactStore;
use chaosrun_language::plan::kernel::DebianKernel;
use choose::choose;

/// A file in a kernel's module tree that lists its packages, one `NAME VERSION` per line. It exists
/// only if they can be fetched from Debian again.
pub(super) const PACKAGES: &str = "packages";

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

    /// The requested package names, for messages.
    fn wanted(&self) -> String {
        let choice = &self.choice;
        match &choice.package {
            Some(package) => package.clone(),
            None => choose::METAPACKAGES.join(" or "),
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
        let suite = self.choice.suite.as_deref();
        let (chosen, catalog) = context.store.archives.find(suite, |catalog| {
            choose(&catalog.index, &self.choice)?.ok_or_else(|| catalog.missing(&self.wanted()))
        })?;
        let into = context.scratch.join("packages");
        let files = catalog.download(&chosen.packages, &into, context.progress)?;
        let product = product(&files, context)?;
        if let Some(tree) = product.tree.as_ref().filter(|_| catalog.is_debian) {
            let lines = chosen.packages.iter();
            let text: String = lines
                .map(|s| format!("{} {}\n", s.package, s.version))
                .collect();
            let file = tree.join(PACKAGES);
            fs::write(&file, text).map_err(ArtifactError::io("write", &file))?;
        }
        Ok(ProducedArtifact {
            version: chosen.version,
            ..product
        })
    }

    fn available(&self, store: &ArtifactStore) -> Option<String> {
        let suite = self.choice.suite.as_deref();
        let chosen = (store.archives).peek(suite, |index| choose(index, &self.choice).ok()?)?;
        Some(chosen.version)
    }
}

/// Extracts the kernel and its modules from downloaded packages. The caller fills in the version.
fn product(
    packages: &[PathBuf],
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let root = context.scratch.join("root");
    let step = context.progress.spinner("unpacking");
    for package in packages {
        deb::unpack(package, &root)?;
    }
    drop(step);
    let names: Vec<String> = packages
        .iter()
        .filter_map(|path| path.file_name()?.to_str()?.split('_').next())
        .map(ToOwned::to_owned)
        .collect();
    let names = names.join(", ");
    let found = layout::kernel(&root, &names)?;
    let file = context.scratch.join("vmlinuz");
    fs::rename(&found.kernel, &file).map_err(ArtifactError::io("move", &found.kernel))?;
    let tree = layout::modules(&root, &found.release, &names, context.scratch)?;
    Ok(ProducedArtifact {
        file,
        version: String::new(),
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
