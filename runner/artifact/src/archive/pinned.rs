//! Downloads of the exact package versions that a recording names, even after Debian has replaced
//! them.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::http::{HttpClient, download_error};
use super::index::Stanza;
use super::mirror::FILE_MAX;
use super::{deb, sources};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::source::BuildContext;
use crate::store::ArtifactStore;
use chaosrun_language::plan::kernel::suite_problem;
use chaosrun_language::plan::name_problem;

/// The name prefix of these entries in the cache, and their total size limit in bytes.
const CACHED: (&str, u64) = ("pinned-", 8 << 30);

/// A set of Debian packages by name and version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedPackages {
    /// The suite that they came from, if the scenario named one.
    pub suite: Option<String>,
    /// The version of each package, by name.
    pub versions: BTreeMap<String, String>,
}

/// The snapshot archive's response to `/mr/binary/NAME/VERSION/binfiles`.
#[derive(Deserialize)]
struct BinaryFiles {
    result: Vec<BinaryFile>,
}

#[derive(Deserialize)]
struct BinaryFile {
    architecture: String,
    hash: String,
}

impl fmt::Display for PinnedPackages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.versions.first_key_value() {
            Some((name, version)) if self.versions.len() == 1 => write!(f, "{name} {version}"),
            _ => write!(f, "{} packages", self.versions.len()),
        }
    }
}

impl PinnedPackages {
    /// Reads lines of the form `NAME VERSION`.
    pub fn parse<'a>(suite: Option<&str>, lines: impl Iterator<Item = &'a str>) -> Self {
        let pairs = lines.filter_map(|line| line.split_once(' '));
        Self {
            suite: suite.map(str::to_owned),
            versions: pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
        }
    }

    /// Fetches the packages and returns a directory with their files, exactly as Debian ships them.
    ///
    /// Versions that the suite no longer has come from the snapshot archive without a signature, so
    /// the caller must verify what it reads against its own hash.
    pub fn unpack(&self, store: &ArtifactStore) -> Result<PathBuf, ArtifactError> {
        let entries = self.versions.iter();
        let entries: Vec<String> = entries.map(|(a, b)| format!("{a}={b}")).collect();
        // The names come from a recording, and end up in URLs and file names.
        let suites = self.suite.iter().map(|name| (name, suite_problem(name)));
        let packages = entries.iter().map(|name| (name, name_problem(name)));
        if let Some((name, Some(why))) = suites.chain(packages).find(|(_, why)| why.is_some()) {
            let name = name.clone();
            return Err(ArtifactError::BadPackageName { name, why });
        }
        let listing = format!("pinned packages 1\n{}\n", entries.join("\n"));
        let recipe = blake3::hash(listing.as_bytes()).to_hex();
        let name = format!("{}{recipe:.16}", CACHED.0);
        let object = store.obtain(&name, &recipe, &|context| {
            let root = context.scratch.join("root");
            for package in self.download(context)? {
                deb::unpack(&package, &root)?;
            }
            let file = context.scratch.join("listing");
            fs::write(&file, &listing).map_err(ArtifactError::io("write", &file))?;
            Ok(ProducedArtifact {
                file,
                version: entries.join(" "),
                tree: Some(root),
            })
        })?;
        store.evict(CACHED.0, &name, CACHED.1);
        Ok(store.tree_of_object(&object))
    }

    fn download(&self, context: &BuildContext<'_>) -> Result<Vec<PathBuf>, ArtifactError> {
        let into = context.scratch.join("packages");
        fs::create_dir_all(&into).map_err(ArtifactError::io("create", &into))?;
        // The whole suite may have been removed from the mirrors since the recording was made.
        let catalog = context.store.archives.catalog(self.suite.as_deref()).ok();
        let (mut current, mut replaced): (Vec<Stanza>, _) = (Vec::new(), Vec::new());
        for (name, version) in &self.versions {
            let mut known = catalog
                .iter()
                .flat_map(|catalog| catalog.index.versions(name));
            match known.find(|stanza| stanza.version == *version) {
                Some(stanza) => current.push(stanza.clone()),
                None => replaced.push((name, version)),
            }
        }
        let mut files = match &catalog {
            Some(catalog) => catalog.download(&current, &into, context.progress)?,
            None => Vec::new(),
        };
        let http = HttpClient::new();
        for (name, version) in replaced {
            let what = format!("fetching {name} {version} from Debian's snapshot archive");
            let _step = context.progress.spinner(&what);
            files.push(from_snapshots(&http, name, version, &into)?);
        }
        files.sort();
        Ok(files)
    }
}

fn from_snapshots(
    http: &HttpClient,
    name: &str,
    version: &str,
    into: &Path,
) -> Result<PathBuf, ArtifactError> {
    let root = sources::snapshot_service();
    let get = |url: &str| {
        let absent = || download_error(url, &format!("the archive does not have {name} {version}"));
        http.get(url, FILE_MAX, &|_| {})?.ok_or_else(absent)
    };
    let url = format!("{root}/mr/binary/{name}/{version}/binfiles");
    let answer = serde_json::from_slice::<BinaryFiles>(&get(&url)?);
    let files = answer
        .map_err(|error| download_error(&url, &error.to_string()))?
        .result;
    let fits = |file: &&BinaryFile| {
        matches!(&*file.architecture, "amd64" | "all")
            && file.hash.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let file = files.iter().find(fits);
    let file = file.ok_or_else(|| download_error(&url, "there is no package for amd64"))?;
    let path = into.join(deb::file_name(name));
    let bytes = get(&format!("{root}/file/{}", file.hash))?;
    fs::write(&path, bytes).map_err(ArtifactError::io("write", &path))?;
    Ok(path)
}
