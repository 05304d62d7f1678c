//! Debian's kernels, exactly as Debian distributes them.

use std::fs;
use std::path::{Path, PathBuf};

mod choose;
pub(super) mod layout;
#[cfg(test)]
mod tests;

use super::archive::deb;
use super::error::ArtifactError;
use super::{ArtifactSource, ArtifactStore, BuildContext, ProducedArtifact};
use chaosrun_language::plan::kernel::DebianKernel;
use choose::choose;

/// The file beside a kernel's modules that lists its packages, one `NAME VERSION` a line, if they can be
/// fetched from Debian again.
pub(super) const PACKAGES: &str = "packages";

/// A kernel of the distribution's: the current one for virtual machines, or another.
#[derive(Debug)]
pub(super) struct DebianKernelSource {
    choice: DebianKernel,
    name: String,
}

impl DebianKernelSource {
    /// The kernel that is chosen.
    pub(super) fn new(choice: DebianKernel) -> Self {
        Self {
            name: choice.name(),
            choice,
        }
    }

    /// What is looked for, for messages.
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
            "another of Debian's kernels, unmodified"
        }
    }

    fn recipe(&self) -> String {
        // What Debian's current kernel is changes with time, not with this program.
        let recipe = match self.choice.is_empty() {
            true => "debian 1".to_owned(),
            false => format!("debian 1\0{}", self.name),
        };
        blake3::hash(recipe.as_bytes()).to_hex().to_string()
    }

    fn produce(&self, workshop: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError> {
        let suite = self.choice.suite.as_deref();
        let (chosen, catalog) = workshop.store.archives.find(suite, |catalog| {
            choose(&catalog.index, &self.choice)?.ok_or_else(|| catalog.missing(&self.wanted()))
        })?;
        let into = workshop.scratch.join("packages");
        let files = catalog.download(&chosen.packages, &into, workshop.progress)?;
        let product = product(&files, workshop)?;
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

/// Makes the artifact of the kernel in some packages. Its version is the caller's to tell.
fn product(
    packages: &[PathBuf],
    workshop: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let root = workshop.scratch.join("root");
    let step = workshop.progress.spinner("unpacking");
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
    let file = workshop.scratch.join("vmlinuz");
    fs::rename(&found.kernel, &file).map_err(ArtifactError::io("move", &found.kernel))?;
    let tree = layout::modules(&root, &found.release, &names, workshop.scratch)?;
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
