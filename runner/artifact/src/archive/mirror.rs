//! Debian's archive over HTTP, for hosts whose apt has no Debian source.
//!
//! The chain of trust is apt's: a signed `InRelease` has the hashes of the package lists, and those have
//! the hashes of the packages.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{env, fs};

use chrono::{DateTime, NaiveDateTime};
use deb822_fast::borrowed::{BorrowedParagraph, iter_paragraphs_borrowed};
use pgp::composed::CleartextSignedMessage;
use sha2::{Digest, Sha256};

use super::http::{HttpClient, download_error};
use super::index::{PackageIndex, Stanza};
use super::keys::Keyring;
use super::suite::SuiteSpec;
use super::{deb, sources};
use crate::cache::now;
use crate::error::ArtifactError;
use crate::progress::ProgressStep;

/// The URL of a mirror of the main archive. Setting it bypasses the host's apt.
const MIRROR: &str = "CHAOSRUN_DEBIAN_MIRROR";
/// The URL of a mirror of the security archive. Defaults to the main mirror's with `-security`
/// appended.
const SECURITY_MIRROR: &str = "CHAOSRUN_DEBIAN_SECURITY_MIRROR";
/// A file of OpenPGP keys to trust instead of Debian's.
const KEYRING: &str = "CHAOSRUN_DEBIAN_KEYRING";

const KEYRING_PACKAGE: &str = "debian-archive-keyring";
const COMPONENTS: &[&str] = &["main", "contrib", "non-free"];
const RELEASE_MAX: u64 = 16 << 20;
/// The size limit of a package or a decompressed list, in bytes.
pub(super) const FILE_MAX: u64 = 2 << 30;

pub(super) struct HttpMirror {
    http: HttpClient,
    main: String,
    security: String,
    /// The current Unix time in seconds. `None` for a dated snapshot, whose `Valid-Until` has
    /// passed.
    now: Option<i64>,
    /// The directory for package lists.
    lists: PathBuf,
}

fn variable(name: &str) -> Option<String> {
    let value = env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.trim_end_matches('/').to_owned())
}

impl HttpMirror {
    pub fn is_configured() -> bool {
        variable(MIRROR).is_some()
    }

    /// Reads the index of a suite. If the archive lacks the suite, the index is empty; the returned
    /// string is the message for that case.
    pub fn open(
        suite: SuiteSpec<'_>,
        lists: &Path,
    ) -> Result<(Self, PackageIndex, String), ArtifactError> {
        let seconds = now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let seconds = i64::try_from(seconds.as_secs()).unwrap_or_default();
        let today = DateTime::from_timestamp(seconds, 0).unwrap_or_default();
        let today = today.date_naive().to_string();
        let snapshot = |archive| sources::snapshot(archive, suite.day.unwrap_or(&today));
        let (main, security) = match variable(MIRROR) {
            Some(main) if suite.day.is_none() => {
                let security = variable(SECURITY_MIRROR).unwrap_or(format!("{main}-security"));
                (main, security)
            }
            _ => (snapshot("debian"), snapshot("debian-security")),
        };
        let mirror = Self {
            http: HttpClient::new(),
            main,
            security,
            now: suite.day.is_none().then_some(seconds),
            lists: lists.join("direct"),
        };
        let mut index = PackageIndex::default();
        if let Some(keys) = mirror.keyring(suite)? {
            for name in suite.distributions() {
                mirror.read(&name, COMPONENTS, Some(&keys), &mut index)?;
            }
        }
        let why = download_error(
            &mirror.release_url(suite.name),
            "the archive has no such suite",
        );
        Ok((mirror, index, why.to_string()))
    }

    /// Downloads packages into a directory.
    pub fn download(
        &self,
        packages: &[Stanza],
        into: &Path,
        step: &ProgressStep,
    ) -> Result<Vec<PathBuf>, ArtifactError> {
        let mut files = Vec::new();
        let mut done = 0;
        for stanza in packages {
            let progress = |bytes| step.set_position(done + bytes);
            let bytes = self.package(stanza, &progress)?;
            let file = into.join(deb::file_name(&stanza.package));
            fs::write(&file, bytes).map_err(ArtifactError::io("write", &file))?;
            files.push(file);
            done += stanza.size;
        }
        Ok(files)
    }

    /// The keys to trust, or `None` if the archive does not have the suite to take them from.
    ///
    /// Debian's keys come from the archive's own keyring package. Nothing vouches for that package yet,
    /// so only keys with known fingerprints are kept.
    fn keyring(&self, suite: SuiteSpec<'_>) -> Result<Option<Keyring>, ArtifactError> {
        let mut keys = Keyring::default();
        if let Some(path) = variable(KEYRING).map(PathBuf::from) {
            keys.read(&fs::read(&path).map_err(ArtifactError::io("read", &path))?);
            if keys.is_empty() {
                let why = std::io::Error::other(format!(
                    "the file in {KEYRING} has no OpenPGP public key"
                ));
                return Err(ArtifactError::io("read", &path)(why));
            }
            return Ok(Some(keys));
        }
        let mut untrusted = PackageIndex::default();
        self.read(suite.release(), &["main"], None, &mut untrusted)?;
        if untrusted.is_empty() {
            return Ok(None);
        }
        if let Some(stanza) = untrusted.versions(KEYRING_PACKAGE).first() {
            let bytes = self.package(stanza, &|_| {})?;
            let files = deb::files(&bytes, "usr/share/keyrings");
            let files =
                files.map_err(|error| download_error(&stanza.location, &error.to_string()))?;
            files.iter().for_each(|file| keys.read(file));
        }
        keys.retain_debian();
        Ok(Some(keys))
    }

    fn root(&self, distribution: &str) -> &str {
        match distribution.ends_with("-security") {
            true => &self.security,
            false => &self.main,
        }
    }

    fn release_url(&self, distribution: &str) -> String {
        format!("{}/dists/{distribution}/InRelease", self.root(distribution))
    }

    /// Adds the packages of a distribution to `index`, if the archive has it.
    fn read(
        &self,
        distribution: &str,
        components: &[&str],
        keys: Option<&Keyring>,
        index: &mut PackageIndex,
    ) -> Result<(), ArtifactError> {
        let url = self.release_url(distribution);
        let Some(bytes) = self.http.get(&url, RELEASE_MAX, &|_| {})? else {
            return Ok(());
        };
        let (message, _) = CleartextSignedMessage::from_string(&String::from_utf8_lossy(&bytes))
            .map_err(|_| download_error(&url, "not a signed Release file"))?;
        if keys.is_some_and(|keys| !keys.has_signed(&message)) {
            let why = format!(
                "the file is not signed by a trusted key; set {KEYRING} to trust other keys"
            );
            return Err(download_error(&url, &why));
        }
        let text = message.signed_text().replace("\r\n", "\n");
        let release = iter_paragraphs_borrowed(&text).next().and_then(Result::ok);
        let release = release.ok_or_else(|| download_error(&url, "not a Release file"))?;
        check_release(&release, distribution, self.now)
            .map_err(|why| download_error(&url, &why))?;
        for component in components {
            if let Some(list) = self.list(&release, distribution, component)? {
                index.read(&list, self.root(distribution), false)?;
            }
        }
        Ok(())
    }

    /// The text of a component's package list, or `None` if the release has no such component.
    fn list(
        &self,
        release: &BorrowedParagraph<'_>,
        distribution: &str,
        component: &str,
    ) -> Result<Option<String>, ArtifactError> {
        let Some((hash, size, name)) = listed_packages(release, component) else {
            return Ok(None);
        };
        let url = format!("{}/dists/{distribution}/{name}", self.root(distribution));
        let cached = self.lists.join(format!("{distribution}-{component}"));
        let bytes = match fs::read(&cached).ok().filter(|bytes| sha256(bytes) == hash) {
            Some(bytes) => bytes,
            None => {
                // While a mirror is updated, only this path still has the list that the Release file names.
                let by_hash = if release.get_single("Acquire-By-Hash") == Some("yes") {
                    url.rsplit_once('/')
                        .map(|(directory, _)| format!("{directory}/by-hash/SHA256/{hash}"))
                } else {
                    None
                };
                let found =
                    match by_hash.and_then(|url| self.get(&url, size, hash, &|_| {}).ok()?) {
                        None => self.get(&url, size, hash, &|_| {})?,
                        found => found,
                    };
                let bytes = match found {
                    Some(bytes) => bytes,
                    // Many mirrors carry only `main`.
                    None if component != "main" => return Ok(None),
                    None => return Err(absent(&url)),
                };
                // Only a cache: a torn write fails the hash check above.
                let _ = fs::create_dir_all(&self.lists).and_then(|()| fs::write(&cached, &bytes));
                bytes
            }
        };
        let mut text = Vec::new();
        deb::decompress(&name, &bytes[..])
            .and_then(|reader| reader.take(FILE_MAX).read_to_end(&mut text))
            .map_err(|error| download_error(&url, &error.to_string()))?;
        Ok(Some(String::from_utf8_lossy(&text).into_owned()))
    }

    /// Downloads a package and verifies its hash.
    fn package(&self, stanza: &Stanza, progress: &dyn Fn(u64)) -> Result<Vec<u8>, ArtifactError> {
        let url = &stanza.location;
        let bytes = self.get(url, stanza.size, &stanza.sha256, progress)?;
        bytes.ok_or_else(|| absent(url))
    }

    /// Downloads a file and verifies its SHA-256. Returns `None` if the server does not have it.
    fn get(
        &self,
        url: &str,
        size: u64,
        hash: &str,
        progress: &dyn Fn(u64),
    ) -> Result<Option<Vec<u8>>, ArtifactError> {
        match self.http.get(url, size.min(FILE_MAX), progress)? {
            Some(bytes) if sha256(&bytes) != hash => Err(download_error(
                url,
                "the SHA-256 differs from the signed one: the mirror is being updated, or \
                 the file was altered",
            )),
            found => Ok(found),
        }
    }
}

fn absent(url: &str) -> ArtifactError {
    download_error(url, "the archive lists this file but does not have it")
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Rejects a validly signed Release file that belongs to another suite or has expired.
pub(crate) fn check_release(
    release: &BorrowedParagraph<'_>,
    distribution: &str,
    now: Option<i64>,
) -> Result<(), String> {
    let names = ["Codename", "Suite"].map(|field| release.get_single(field));
    if !names.contains(&Some(distribution)) {
        let name = names.into_iter().flatten().next().unwrap_or_default();
        return Err(format!(
            "the Release file describes {name:?} instead of {distribution:?}"
        ));
    }
    let (Some(now), Some(until)) = (now, release.get_single("Valid-Until")) else {
        return Ok(());
    };
    let time = NaiveDateTime::parse_and_remainder(until, "%a, %d %b %Y %H:%M:%S");
    match time.map(|(time, _zone)| time.and_utc().timestamp()) {
        Ok(time) if time >= now => Ok(()),
        Ok(_) => Err(format!(
            "the Release file expired on {until}: the mirror is out of date, or this \
             host's clock is wrong"
        )),
        Err(_) => Err(format!("Valid-Until is not a date: {until:?}")),
    }
}

/// The hash, size and name of a component's package list in a Release file.
pub(crate) fn listed_packages<'a>(
    release: &'a BorrowedParagraph<'_>,
    component: &str,
) -> Option<(&'a str, u64, String)> {
    let rows = release.get("SHA256").unwrap_or_default();
    let listed = |extension: &str| {
        let wanted = format!("{component}/binary-amd64/Packages{extension}");
        rows.iter().find_map(|row| {
            let mut words = row.split_whitespace();
            let hash = words.next()?;
            let size = words.next()?.parse::<u64>().ok()?;
            (words.next()? == wanted).then(|| (hash, size, wanted.clone()))
        })
    };
    [".xz", ".gz", ""].into_iter().find_map(listed)
}
