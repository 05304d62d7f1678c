//! The [`ArtifactResolver`] that hashes the host's files when a scenario is compiled to a plan.

use std::collections::BTreeMap;
use std::path::Path;

use chaosrun_language::plan::artifacts::{
    ArtifactLookupError, ArtifactResolver, CargoPackage, ImageRequest, ResolvedImage,
    unbuilt_kernel,
};
use chaosrun_language::plan::model::Artifact;

use crate::cache::ArtifactCache;
use crate::disk_image::HashMethod;
use crate::generated::is_own_output;
use crate::guest::sources;
use crate::kernel::kernel_recipe;
use crate::progress::ArtifactProgress;
use crate::store::ArtifactStore;
use crate::tree::{TreeHashDetail, hash_file, hash_tree, reason};
use crate::{build_step, disk_image, packages};

/// Resolves the paths in a scenario against the host's file system.
#[derive(Debug, Default)]
pub struct HostFiles {
    /// The content hash and size of kernels that have been fetched or built, by name.
    pub kernels: BTreeMap<String, (String, u64)>,
    /// Only checks that files exist, and gives each an empty hash. `chaosrun check` uses this to
    /// stay fast with disk images of gigabytes.
    pub presence_only: bool,
}

impl ArtifactResolver for HostFiles {
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        if let Some((blake3, size_bytes)) = self.kernels.get(name) {
            return Ok(Artifact::Content {
                blake3: blake3.clone(),
                size_bytes: *size_bytes,
            });
        }
        unbuilt_kernel(name, kernel_recipe(name))
    }

    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        let meta = std::fs::metadata(path).map_err(|e| ArtifactLookupError::Missing(reason(&e)))?;
        if !meta.is_file() {
            return Err(ArtifactLookupError::Wrong("it is not a file".into()));
        }
        if self.presence_only {
            std::fs::File::open(path).map_err(|e| ArtifactLookupError::Missing(reason(&e)))?;
            return Ok(Artifact::Content {
                blake3: String::new(),
                size_bytes: meta.len(),
            });
        }
        let (hash, size_bytes) =
            hash_file(path).map_err(|e| ArtifactLookupError::Missing(reason(&e)))?;
        Ok(Artifact::Content {
            blake3: hash.to_hex().to_string(),
            size_bytes,
        })
    }

    fn image(&self, request: &ImageRequest<'_>) -> Result<ResolvedImage, ArtifactLookupError> {
        crate::container::resolve(self, request)
    }

    fn disk(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        if self.presence_only {
            return self.file(path);
        }
        let (blake3, size_bytes) = match std::fs::metadata(path) {
            Ok(meta) if !meta.is_file() => {
                return Err(ArtifactLookupError::Wrong("it is not a file".into()));
            }
            _ => {
                let known = ArtifactCache::for_user()
                    .ok()
                    .map(|cache| cache.root().join("known"));
                disk_image::hash_cached(path, known.as_deref(), HashMethod::Blocks)
                    .map_err(|e| ArtifactLookupError::Missing(reason(&e)))?
            }
        };
        Ok(Artifact::Content { blake3, size_bytes })
    }

    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.tree_of(path, &|it| !is_own_output(it))
    }

    fn sources(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        self.tree_of(path, &build_step::is_source)
    }

    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        // Planning works without a cache, so treat a failure to open it as a miss.
        let cached = ArtifactStore::open(ArtifactProgress::Silent)
            .and_then(|store| packages::cached(&store, names));
        match cached {
            Ok(Some(known)) if !self.presence_only => Ok(Artifact::Content {
                blake3: known.hash,
                size_bytes: known.bytes,
            }),
            _ => Ok(packages::unfetched(names)),
        }
    }

    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        let sources = sources::sources(path, !self.presence_only)?;
        Ok(CargoPackage {
            source: Artifact::Recipe {
                name: sources.name.clone(),
                blake3: sources.blake3,
            },
            name: sources.name,
            bin: sources.bin,
        })
    }
}

impl HostFiles {
    /// Hashes the entries of a directory tree that `wanted` accepts.
    pub(crate) fn tree_of(
        &self,
        path: &Path,
        wanted: &dyn Fn(&Path) -> bool,
    ) -> Result<Artifact, ArtifactLookupError> {
        if !path.is_dir() {
            return Err(match std::fs::metadata(path) {
                Ok(_) => ArtifactLookupError::Wrong("it is not a directory".into()),
                Err(e) => ArtifactLookupError::Missing(reason(&e)),
            });
        }
        let (blake3, size_bytes) = if self.presence_only {
            (String::new(), 0)
        } else {
            hash_tree(path, TreeHashDetail::FileSystem, wanted)?
        };
        Ok(Artifact::Content { blake3, size_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_and_reports_change_neither_a_trees_hash_nor_what_a_guest_gets() {
        let dir = tempfile::tempdir().unwrap();
        let state = || {
            let mut initrd = crate::initrd::Initrd::default();
            initrd.tree(dir.path()).unwrap();
            (
                HostFiles::default().tree(dir.path()).unwrap(),
                initrd.build(),
            )
        };
        let before = state();
        for name in [
            "chaosrun.lock",
            "chaosrun-out/report.txt",
            "results/.chaosrun-manifest",
        ] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "new").unwrap();
        }
        assert!(state() == before);
        std::fs::write(dir.path().join("app.py"), "").unwrap();
        assert!(state() != before);
    }

    #[test]
    fn missing_files_and_wrong_types_are_reported() {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let there = dir.path();
        let gone = there.join("gone");
        let missing = || ArtifactLookupError::Missing("no such file or directory".into());
        for presence_only in [true, false] {
            let host = HostFiles {
                presence_only,
                ..HostFiles::default()
            };
            for path in [host.file(&gone), host.disk(&gone), host.tree(&gone)] {
                assert_eq!(path, Err(missing()));
            }
            assert_eq!(host.package(&gone), Err(missing()));
            let no_file = ArtifactLookupError::Wrong("it is not a file".into());
            assert_eq!(host.file(there), Err(no_file.clone()));
            assert_eq!(host.disk(there), Err(no_file));
            let no_package = "cannot read its Cargo.toml: no such file or directory";
            assert_eq!(
                host.package(there),
                Err(ArtifactLookupError::Wrong(no_package.into()))
            );
            assert!(host.tree(there).is_ok());
        }
    }
}
