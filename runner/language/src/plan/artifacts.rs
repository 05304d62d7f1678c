//! The interface through which plan compilation gets the hashes of files, kernels and packages.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::container::ImageFacts;
use super::kernel::DebianKernel;
use super::model::Artifact;

/// The reason why an artifact could not be hashed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArtifactLookupError {
    /// The artifact does not exist or is unreadable.
    #[error("{0}")]
    Missing(String),
    /// The path exists but has the wrong type, such as a directory instead of a file.
    #[error("{0}")]
    Wrong(String),
}

/// A cargo package that a guest is built from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CargoPackage {
    /// The package name.
    pub name: String,
    /// The default binary target.
    pub bin: String,
    /// The hash of the package's sources, including its path dependencies.
    pub source: Artifact,
}

/// The container image that a guest names.
#[derive(Debug, Clone)]
pub struct ImageRequest<'a> {
    /// The guest's name.
    pub guest: &'a str,
    /// The archive, OCI layout or build context.
    pub path: PathBuf,
    /// How to get the image.
    pub origin: ImageOrigin<'a>,
    /// The image to take from an archive that has several.
    pub tag: Option<&'a str>,
    /// Whether the machine model uses [`ResolvedImage::facts`].
    pub wants_facts: bool,
}

/// Where a container image comes from.
#[derive(Debug, Clone)]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ImageOrigin<'a> {
    /// An archive or an OCI layout on the host.
    File,
    /// A registry or a local container engine.
    Registry {
        reference: &'a str,
        pull: ImagePull,
        lock_file: PathBuf,
    },
    /// A build by a local container engine.
    Build {
        dockerfile: Option<PathBuf>,
        target: Option<&'a str>,
        args: BTreeMap<String, String>,
    },
}

/// When an image that is not pinned is pulled from its registry.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ImagePull {
    /// If no local container engine has it.
    Missing,
    /// In any case.
    Always,
    /// In no case.
    Never,
}

/// A container image that is on the host.
#[derive(Debug, Clone)]
pub struct ResolvedImage {
    /// Its hash.
    pub file: Artifact,
    /// Its archive or OCI layout.
    pub path: PathBuf,
    /// Its properties, as far as they are known.
    pub facts: ImageFacts,
}

/// Resolves the paths and names in a scenario to hashed artifacts. Tests use [`NameOnlyResolver`],
/// which needs no files.
pub trait ArtifactResolver {
    /// Resolves a built-in kernel, or a Debian kernel named as by [`DebianKernel::name`].
    ///
    /// # Errors
    /// The name is unknown.
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError>;

    /// Hashes a regular file.
    ///
    /// # Errors
    /// The file can't be read.
    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError>;

    /// Finds, pulls or builds a container image.
    ///
    /// # Errors
    /// The image is not available. Lines after the first of the message are shown as help.
    fn image(&self, request: &ImageRequest<'_>) -> Result<ResolvedImage, ArtifactLookupError> {
        Ok(ResolvedImage {
            file: self.file(&request.path)?,
            path: request.path.clone(),
            facts: ImageFacts::default(),
        })
    }

    /// Hashes a disk image, which may be far larger than other files.
    ///
    /// # Errors
    /// The image can't be read.
    fn disk(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.file(path)
    }

    /// Hashes a directory tree.
    ///
    /// # Errors
    /// The tree can't be read.
    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError>;

    /// Hashes the input directory of a `build` command, skipping the output directories of tools.
    ///
    /// # Errors
    /// The tree can't be read.
    fn sources(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.tree(path)
    }

    /// Resolves the file tree of a set of Debian packages. `names` is sorted and already validated.
    ///
    /// # Errors
    /// The cached record of the tree can't be read.
    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError>;

    /// Hashes the cargo package at `path`.
    ///
    /// # Errors
    /// The path can't be read or is not a cargo package.
    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError>;

    /// Returns the messages of a guest crate's SDK assertions, or `None` if the crate has not been
    /// built yet.
    fn assertions(&self, _package: &Path) -> Option<Vec<String>> {
        None
    }
}

/// The names of the built-in kernels.
pub const KERNELS: &[&str] = &["debian", "tiny", "tiny-kcov", "tiny-kvm"];

/// Identifies a kernel that has not been fetched or built yet by the hash of its recipe.
///
/// # Errors
/// The name is unknown, or `recipe` is `None`.
pub fn unbuilt_kernel(name: &str, recipe: Option<String>) -> Result<Artifact, ArtifactLookupError> {
    match recipe {
        Some(blake3) if KERNELS.contains(&name) || is_debian_kernel(name) => Ok(Artifact::Recipe {
            name: name.to_owned(),
            blake3,
        }),
        _ => Err(ArtifactLookupError::Missing(format!(
            "unknown kernel `{name}`"
        ))),
    }
}

/// Whether `name` selects a Debian kernel, either the default or a specific one.
fn is_debian_kernel(name: &str) -> bool {
    matches!(DebianKernel::parse(name), Some(Ok(_)))
}

/// A resolver that reads no files: every path exists, and its hash is the hash of the path itself.
/// For tests, and for scenarios whose files are not available.
#[derive(Debug, Default)]
pub struct NameOnlyResolver;

impl ArtifactResolver for NameOnlyResolver {
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        // Hash the name instead of the real recipe, so that golden plans do not change with the
        // recipe.
        let recipe = blake3::hash(format!("chaosrun kernel 1\0{name}").as_bytes());
        unbuilt_kernel(name, Some(recipe.to_hex().to_string()))
    }

    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        let blake3 = blake3::hash(path.as_os_str().as_encoded_bytes())
            .to_hex()
            .to_string();
        Ok(Artifact::Content {
            blake3,
            size_bytes: 1 << 20,
        })
    }

    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.file(path)
    }

    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        let name = names.join(" ");
        Ok(Artifact::Recipe {
            blake3: blake3::hash(name.as_bytes()).to_hex().to_string(),
            name,
        })
    }

    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        let name = path
            .file_name()
            .map_or_else(String::new, |n| n.to_string_lossy().into_owned());
        let blake3 = self.file(path)?.hash().to_owned();
        Ok(CargoPackage {
            source: Artifact::Recipe {
                name: name.clone(),
                blake3,
            },
            bin: name.clone(),
            name,
        })
    }
}
