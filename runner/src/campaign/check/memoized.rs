//! A resolver that hashes each path once, although every variant of a matrix asks for it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chaosrun_artifact::HostFiles;
use chaosrun_language::plan::artifacts::{
    ArtifactLookupError, ArtifactResolver, CargoPackage, ImageRequest, ResolvedImage,
};
use chaosrun_language::plan::model::Artifact;

type ByPath<T> = RefCell<BTreeMap<PathBuf, T>>;

#[derive(Default)]
pub(super) struct MemoizedFiles {
    host: HostFiles,
    files: ByPath<Artifact>,
    trees: ByPath<Artifact>,
    sources: ByPath<Artifact>,
    crates: ByPath<CargoPackage>,
}

impl MemoizedFiles {
    pub fn new(host: HostFiles) -> Self {
        Self {
            host,
            ..Self::default()
        }
    }

    fn once<T: Clone>(
        &self,
        known: &ByPath<T>,
        path: &Path,
        resolve: fn(&HostFiles, &Path) -> Result<T, ArtifactLookupError>,
    ) -> Result<T, ArtifactLookupError> {
        let mut known = known.borrow_mut();
        if !known.contains_key(path) {
            known.insert(path.to_owned(), resolve(&self.host, path)?);
        }
        Ok(known[path].clone())
    }
}

impl ArtifactResolver for MemoizedFiles {
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        self.host.kernel(name)
    }

    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.once(&self.files, path, HostFiles::file)
    }

    fn image(&self, request: &ImageRequest<'_>) -> Result<ResolvedImage, ArtifactLookupError> {
        self.host.image(request)
    }

    fn disk(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.host.disk(path)
    }

    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.once(&self.trees, path, HostFiles::tree)
    }

    fn sources(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.once(&self.sources, path, HostFiles::sources)
    }

    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        self.host.packages(names)
    }

    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        self.once(&self.crates, path, HostFiles::package)
    }

    fn assertions(&self, package: &Path) -> Option<Vec<String>> {
        self.host.assertions(package)
    }
}
