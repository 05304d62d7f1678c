//! The interface between the store and the code that fetches or builds an artifact.
//!
//! A build may obtain other artifacts, as a kernel build does its tools, so it gets the store back.

use std::path::Path;

use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::progress::ArtifactProgress;
use crate::store::ArtifactStore;

/// The directories and services that a build may use.
pub(crate) struct BuildContext<'a> {
    /// Provides other artifacts and Debian's packages.
    pub store: &'a ArtifactStore,
    /// An empty directory in the cache's file system.
    pub scratch: &'a Path,
    /// The parent of cargo's target directories, which persist between builds.
    pub build: &'a Path,
    /// The log file for the output of build tools.
    pub log: &'a Path,
    /// The progress display.
    pub progress: ArtifactProgress,
}

/// A named kernel that can be fetched or built.
pub(crate) trait ArtifactSource {
    /// The name that users ask for; it is also used in file names.
    fn name(&self) -> &str;
    /// A short description.
    fn description(&self) -> &'static str;
    /// The hash of all build inputs that are part of chaosrun. When it changes, the cached artifact
    /// is stale.
    fn recipe(&self) -> String;
    /// The latest version according to the host's package lists, without using the network.
    fn available(&self, _store: &ArtifactStore) -> Option<String> {
        None
    }
    /// Fetches or builds the artifact.
    fn produce(&self, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>;
}
