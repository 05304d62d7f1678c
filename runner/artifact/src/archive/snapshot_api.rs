//! Client for the machine-readable interface of Debian's snapshot archive, which has every version of every
//! package. Nothing that it serves is signed.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::http::{HttpClient, download_error};
use super::mirror::FILE_MAX;
use super::{deb, sources};
use crate::error::ArtifactError;
use crate::progress::ArtifactProgress;
use chaosrun_language::plan::name_problem;

/// The size limit of a JSON response, in bytes.
const RESPONSE_MAX: u64 = 16 << 20;

pub(crate) struct SnapshotApi {
    http: HttpClient,
    root: String,
}

#[derive(Deserialize)]
struct SnapshotResponse<T> {
    result: Vec<T>,
}

/// An element of the response to `/mr/binary/NAME/`.
#[derive(Deserialize)]
struct BinaryVersion {
    binary_version: String,
}

/// An element of the response to `/mr/binary/NAME/VERSION/binfiles`.
#[derive(Deserialize)]
struct BinaryFile {
    architecture: String,
    hash: String,
}

impl SnapshotApi {
    /// A client for files that only guests execute, and whose hashes the caller has.
    pub fn plain() -> Self {
        Self::at(sources::snapshot_service("http"))
    }

    /// A client for files that must really be Debian's, because the host executes them or has no trusted
    /// hash of them.
    pub fn authenticated() -> Self {
        Self::at(sources::snapshot_service("https"))
    }

    fn at(root: String) -> Self {
        let http = HttpClient::new();
        Self { http, root }
    }

    /// All versions of a package, in any suite and for any architecture.
    pub fn versions(&self, name: &str) -> Result<Vec<String>, ArtifactError> {
        let listed: Vec<BinaryVersion> = self.list(&format!("{}/mr/binary/{name}/", self.root))?;
        Ok(listed.into_iter().map(|one| one.binary_version).collect())
    }

    /// Downloads a package into a directory. Returns `None` if the archive does not have it for amd64.
    pub fn download(
        &self,
        (name, version): (&str, &str),
        into: &Path,
        progress: ArtifactProgress,
    ) -> Result<Option<PathBuf>, ArtifactError> {
        // They come from files and servers, and end up in a URL and a file name.
        let package = format!("{name}={version}");
        if let Some(why) = name_problem(&package) {
            return Err(ArtifactError::BadPackageName { name: package, why });
        }
        let _step = progress.spinner(&format!(
            "fetching {name} {version} from Debian's snapshot archive"
        ));
        let files: Vec<BinaryFile> = self.list(&self.files_url(name, version))?;
        let fits = |file: &&BinaryFile| {
            matches!(&*file.architecture, "amd64" | "all")
                && file.hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        let Some(file) = files.iter().find(fits) else {
            return Ok(None);
        };
        let url = format!("{}/file/{}", self.root, file.hash);
        let Some(bytes) = self.http.get(&url, FILE_MAX, &|_| {})? else {
            return Ok(None);
        };
        let path = into.join(deb::file_name(name));
        fs::write(&path, bytes).map_err(ArtifactError::io("write", &path))?;
        Ok(Some(path))
    }

    /// The error for a package that the archive does not have.
    pub fn missing(&self, name: &str, version: &str) -> ArtifactError {
        let why = format!("the archive does not have {name} {version}");
        download_error(&self.files_url(name, version), &why)
    }

    fn files_url(&self, name: &str, version: &str) -> String {
        format!("{}/mr/binary/{name}/{version}/binfiles", self.root)
    }

    /// The elements of a response. There are none for status 404.
    fn list<T: DeserializeOwned>(&self, url: &str) -> Result<Vec<T>, ArtifactError> {
        let Some(body) = self.http.get(url, RESPONSE_MAX, &|_| {})? else {
            return Ok(Vec::new());
        };
        match serde_json::from_slice::<SnapshotResponse<T>>(&body) {
            Ok(response) => Ok(response.result),
            Err(error) => Err(download_error(url, &error.to_string())),
        }
    }
}
