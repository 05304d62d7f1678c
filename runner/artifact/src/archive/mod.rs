//! Debian's package archive, read without root and without installing anything.
//!
//! The same request resolves to the same packages on every host: the default suite is fixed, and
//! dependencies are resolved here. Hosts differ only in how the files arrive. Where apt has a Debian
//! source, apt fetches and verifies them ([`apt`]); everywhere else chaosrun does ([`mirror`]).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::error::{ArtifactError, tail};
use super::progress::ArtifactProgress;
use apt::Apt;
use chaosrun_language::scenario::suggest::nearest;
use mirror::HttpMirror;

mod apt;
pub(super) mod deb;
mod http;
mod index;
mod keys;
mod mirror;
mod pinned;
mod resolve;
mod sources;

pub(super) use index::{PackageIndex, PackageRelation, Stanza, is_newer, relations};
pub use pinned::PinnedPackages;
pub(super) use resolve::closure;

/// The suite of a scenario that names none.
const DEFAULT_SUITE: &str = "bookworm";

/// Debian's names for its suites, which Ubuntu's archive does not have.
const DEBIAN_SUITES: &[&str] = &[
    "buster",
    "bullseye",
    "bookworm",
    "trixie",
    "forky",
    "duke",
    "sid",
    "experimental",
    "oldoldstable",
    "oldstable",
    "stable",
    "testing",
    "unstable",
];

/// A suite as scenarios name it: `bookworm`, or `bookworm@2026-12-23` for its state on that day.
#[derive(Debug, Clone, Copy)]
struct SuiteSpec<'a> {
    name: &'a str,
    day: Option<&'a str>,
}

impl<'a> SuiteSpec<'a> {
    fn parse(text: &'a str) -> Self {
        match text.split_once('@') {
            Some((name, day)) => Self {
                name,
                day: Some(day),
            },
            None => Self {
                name: text,
                day: None,
            },
        }
    }

    /// The release that the suite belongs to: `bookworm` for `bookworm-backports`.
    fn release(self) -> &'a str {
        self.name.split('-').next().unwrap_or(self.name)
    }

    /// The distributions to read. A release comes with its updates.
    fn distributions(self) -> Vec<String> {
        let name = self.name;
        match name.contains('-') {
            true => vec![name.to_owned()],
            false => ["", "-updates", "-security"]
                .map(|part| format!("{name}{part}"))
                .into(),
        }
    }
}

/// The packages of a suite, and the means to download them.
pub(super) struct PackageCatalog {
    pub index: PackageIndex,
    /// Whether these are Debian's own packages, which its snapshot archive keeps for ever.
    pub is_debian: bool,
    transport: ArchiveTransport,
    /// The suite that was asked for by name, if one was.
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

/// Opens catalogs, each once.
pub(super) struct CatalogSet {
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

    /// Lets `choose` pick from a suite, and returns its choice with the catalog to download from.
    ///
    /// Without a suite, what the default suite lacks is also looked for in the host's own apt sources,
    /// which may be a newer release or a vendor's repository.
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
                    "{DEFAULT_SUITE} does not have it, so this host's apt sources are used; \
                     name a `suite` to get the same packages on every host"
                ));
                Ok((chosen, Arc::new(host)))
            }
            Err(of_host) if catalog.index.is_empty() => Err(of_host),
            Err(_) => Err(error),
        }
    }

    /// What `choose` finds in the package lists that this host has already. Nothing is fetched.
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

    fn catalog(&self, suite: Option<&str>) -> Result<Arc<PackageCatalog>, ArtifactError> {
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

/// The `.deb` files in a directory.
fn packages_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "deb"))
        .collect()
}
