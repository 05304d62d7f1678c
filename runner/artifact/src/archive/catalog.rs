//! Package catalogs: a suite's index together with the transport, apt or HTTP, that downloads from it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_language::scenario::suggest::nearest;

use super::apt::Apt;
use super::index::{PackageIndex, Stanza};
use super::mirror::HttpMirror;
use super::sources;
use super::suite::{DEBIAN_SUITES, DEFAULT_SUITE, SuiteSpec};
use crate::error::{ArtifactError, tail};
use crate::progress::ArtifactProgress;

/// The package index of a suite, with the transport that downloads from it.
pub(crate) struct PackageCatalog {
    pub index: PackageIndex,
    /// Whether these are Debian's own packages, which its snapshot archive stores permanently.
    pub is_debian: bool,
    transport: ArchiveTransport,
    /// The suite, if the scenario named one.
    suite: Option<String>,
    /// Problems that did not stop the index from being read, but may explain a missing package.
    warnings: String,
}

enum ArchiveTransport {
    Apt(Apt),
    Mirror(HttpMirror),
}

impl PackageCatalog {
    /// Downloads packages into a directory, verified against the index. Returns the files, sorted.
    pub fn download(
        &self,
        packages: &[Stanza],
        into: &Path,
        progress: ArtifactProgress,
    ) -> Result<Vec<PathBuf>, ArtifactError> {
        fs::create_dir_all(into).map_err(ArtifactError::io("create", into))?;
        let what = match packages {
            [] => return Ok(Vec::new()),
            [one] => format!("fetching {}", one.package),
            _ => format!("fetching {} packages", packages.len()),
        };
        tracing::info!(count = packages.len(), "downloading packages");
        let step = progress.bytes(&what, packages.iter().map(|stanza| stanza.size).sum());
        let mut files = match &self.transport {
            ArchiveTransport::Apt(apt) => apt.download(packages, into, &step)?,
            ArchiveTransport::Mirror(mirror) => mirror.download(packages, into, &step)?,
        };
        files.sort();
        Ok(files)
    }

    /// The error for a package that the index does not have.
    pub fn missing(&self, package: &str) -> ArtifactError {
        match &self.suite {
            Some(suite) if self.index.is_empty() => ArtifactError::NoSuite {
                package: package.to_owned(),
                suite: suite.clone(),
                output: tail(&self.warnings),
            },
            // apt only warns about a source that it cannot reach.
            None if self.index.is_empty() => ArtifactError::Fetch {
                action: "fetch the package lists".to_owned(),
                output: tail(&self.warnings),
            },
            _ => ArtifactError::NoPackage {
                package: package.to_owned(),
                similar: nearest(package, self.index.names()).map(str::to_owned),
            },
        }
    }
}

/// The catalogs of all suites in use, each opened once on demand.
pub(crate) struct CatalogSet {
    /// The directory for package lists.
    lists: PathBuf,
    progress: ArtifactProgress,
    opened: Mutex<BTreeMap<Option<String>, Arc<PackageCatalog>>>,
}

impl CatalogSet {
    pub fn new(lists: PathBuf, progress: ArtifactProgress) -> Self {
        Self {
            lists,
            progress,
            opened: Mutex::default(),
        }
    }

    /// Calls `choose` on a suite's catalog, and returns its result with the catalog to download
    /// from.
    ///
    /// If no suite is named and `choose` fails on the default suite, it is retried on the host's
    /// own apt sources, which may be a newer release or a vendor's repository.
    pub fn find<T>(
        &self,
        suite: Option<&str>,
        choose: impl Fn(&PackageCatalog) -> Result<T, ArtifactError>,
    ) -> Result<(T, Arc<PackageCatalog>), ArtifactError> {
        let catalog = self.catalog(suite)?;
        let error = match choose(&catalog) {
            Ok(chosen) => return Ok((chosen, catalog)),
            Err(error) => error,
        };
        if suite.is_some() || HttpMirror::is_configured() || !Apt::is_installed() {
            return Err(error);
        }
        let (apt, warnings) = Apt::host_sources(&self.lists, self.progress)?;
        let host = PackageCatalog {
            index: apt.index(None)?,
            is_debian: false,
            transport: ArchiveTransport::Apt(apt),
            suite: None,
            warnings,
        };
        match choose(&host) {
            Ok(chosen) => {
                self.progress.note(&format!(
                    "a package is missing from {DEFAULT_SUITE}, so this host's apt sources \
                     are used; name a `suite` to get the same packages on every host"
                ));
                Ok((chosen, Arc::new(host)))
            }
            Err(of_host) if catalog.index.is_empty() => Err(of_host),
            Err(_) => Err(error),
        }
    }

    /// Calls `choose` on the package lists that the host already has, without fetching anything.
    pub fn peek<T>(
        &self,
        suite: Option<&str>,
        choose: impl Fn(&PackageIndex) -> Option<T>,
    ) -> Option<T> {
        if !Apt::is_installed() {
            return None;
        }
        let name = suite.unwrap_or(DEFAULT_SUITE);
        let mut lists = vec![
            (Apt::system(), Some(name)),
            (Apt::suite_lists(name, &self.lists), None),
        ];
        lists.extend(suite.is_none().then(|| (Apt::system(), None)));
        lists
            .iter()
            .find_map(|(apt, only)| choose(&apt.index(*only).ok()?))
    }

    /// The catalog of a suite, or of the default one.
    pub fn catalog(&self, suite: Option<&str>) -> Result<Arc<PackageCatalog>, ArtifactError> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let key = suite.map(str::to_owned);
        if let Some(catalog) = opened.get(&key) {
            return Ok(Arc::clone(catalog));
        }
        let name = suite.unwrap_or(DEFAULT_SUITE);
        let origins = self.host_origins(SuiteSpec::parse(name))?;
        let _step = (self.progress).spinner(&format!("fetching the package lists of {name}"));
        let (index, transport, warnings) = if origins.is_empty() {
            let (mirror, index, warnings) = HttpMirror::open(SuiteSpec::parse(name), &self.lists)?;
            (index, ArchiveTransport::Mirror(mirror), warnings)
        } else {
            let (apt, warnings) = Apt::suite(name, &origins, &self.lists)?;
            (apt.index(None)?, ArchiveTransport::Apt(apt), warnings)
        };
        tracing::debug!(
            suite = name,
            apt = !origins.is_empty(),
            "read package lists"
        );
        let catalog = Arc::new(PackageCatalog {
            index,
            is_debian: origins.iter().all(|origin| origin.is_debian),
            transport,
            suite: key.clone(),
            warnings,
        });
        opened.insert(key, Arc::clone(&catalog));
        Ok(catalog)
    }

    /// The host's apt sources that can serve a suite. Empty if the archive has to be read directly.
    fn host_origins(&self, suite: SuiteSpec<'_>) -> Result<Vec<sources::AptSource>, ArtifactError> {
        if HttpMirror::is_configured() || !Apt::is_installed() {
            return Ok(Vec::new());
        }
        let origins = Apt::origins(&self.lists, self.progress)?;
        let (debian, ubuntu): (Vec<_>, Vec<_>) = origins.into_iter().partition(|o| o.is_debian);
        Ok(
            match debian.is_empty() && !DEBIAN_SUITES.contains(&suite.release()) {
                true => ubuntu,
                false => debian,
            },
        )
    }
}
