//! Access to the host files that a plan names by hash. Each is verified and read once.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::generated::is_own_output;
use crate::tree::{TreeHashDetail, hash_file, hash_tree};
use chaosrun_language::plan::PlanOrigins;
use chaosrun_language::plan::model::Artifact;

/// The largest file that is read into memory, in bytes.
const SIZE_LIMIT: u64 = 4 << 30;

/// The files of a plan that have been read, by hash.
pub(super) struct VerifiedContents<'a> {
    origins: &'a PlanOrigins,
    read: BTreeMap<String, Arc<[u8]>>,
    /// The directory of the hash cache.
    hash_cache: PathBuf,
}

impl<'a> VerifiedContents<'a> {
    /// Creates an empty set. The hashes of disk images are cached in the directory `hash_cache`.
    pub(super) fn new(origins: &'a PlanOrigins, hash_cache: PathBuf) -> Self {
        Self {
            origins,
            read: BTreeMap::new(),
            hash_cache,
        }
    }

    /// An artifact's path on this host. `what` describes it for errors, as in "a kernel".
    pub(super) fn path(&self, artifact: &Artifact, what: &str) -> Result<PathBuf, ArtifactError> {
        let hash = artifact.hash();
        self.origins
            .files
            .get(hash)
            .cloned()
            .ok_or_else(|| ArtifactError::NoOrigin {
                kind: what.to_owned(),
                hash: hash.to_owned(),
            })
    }

    /// Reads a file, verifies it against the plan's hash, and keeps it for later calls.
    pub(super) fn file(
        &mut self,
        artifact: &Artifact,
        what: &str,
    ) -> Result<Arc<[u8]>, ArtifactError> {
        if let Some(content) = self.read.get(artifact.hash()) {
            return Ok(Arc::clone(content));
        }
        let content: Arc<[u8]> = self.read(artifact, what)?.into();
        self.read
            .insert(artifact.hash().to_owned(), Arc::clone(&content));
        Ok(content)
    }

    /// Like [`file`](Self::file), but does not keep the content.
    pub(super) fn read(&self, artifact: &Artifact, what: &str) -> Result<Vec<u8>, ArtifactError> {
        let path = self.path(artifact, what)?;
        let failed = || ArtifactError::io("read", &path);
        let file = File::open(&path).map_err(failed())?;
        let size = file.metadata().map_err(failed())?.len();
        if size > SIZE_LIMIT {
            return Err(ArtifactError::TooLarge {
                path,
                size,
                limit: SIZE_LIMIT,
            });
        }
        let mut content = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
        file.take(SIZE_LIMIT)
            .read_to_end(&mut content)
            .map_err(failed())?;
        if blake3::hash(&content).to_hex().as_str() != artifact.hash() {
            return Err(ArtifactError::Changed { path });
        }
        Ok(content)
    }

    /// Verifies a file against the plan's hash without loading it into memory, and returns its
    /// path.
    pub(super) fn verified_path(
        &self,
        artifact: &Artifact,
        what: &str,
    ) -> Result<PathBuf, ArtifactError> {
        let path = self.path(artifact, what)?;
        if path.is_dir() {
            return self.tree(artifact);
        }
        let (hash, _) = hash_file(&path).map_err(ArtifactError::io("read", &path))?;
        if hash.to_hex().as_str() != artifact.hash() {
            return Err(ArtifactError::Changed { path });
        }
        Ok(path)
    }

    /// Opens a disk image and verifies it against the plan's hash.
    pub(super) fn disk(&self, artifact: &Artifact) -> Result<Arc<DiskFile>, ArtifactError> {
        let path = self.path(artifact, "a disk image")?;
        Ok(Arc::new(DiskFile::open(
            &path,
            artifact.hash(),
            &self.hash_cache,
        )?))
    }

    /// Verifies a directory tree against the plan's hash, and returns its path.
    pub(super) fn tree(&self, artifact: &Artifact) -> Result<PathBuf, ArtifactError> {
        let path = self.path(artifact, "a directory tree")?;
        match hash_tree(&path, TreeHashDetail::FileSystem, &|it| !is_own_output(it)) {
            Ok((hash, _)) if hash == artifact.hash() => Ok(path),
            Ok(_) => Err(ArtifactError::Changed { path }),
            Err(problem) => Err(ArtifactError::io("read", &path)(std::io::Error::other(
                problem.to_string(),
            ))),
        }
    }
}
