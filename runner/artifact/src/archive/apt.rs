//! Package downloads through the host's apt, which knows the local mirror, proxy, credentials and
//! keys.
//!
//! The package lists are stored in chaosrun's cache, so apt needs no root and changes nothing on
//! the host.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use super::index::{PackageIndex, Stanza};
use super::sources::{self, AptSource};
use super::suite::SuiteSpec;
use crate::error::{ArtifactError, tail};
use crate::process;
use crate::progress::{ArtifactProgress, ProgressStep};

/// apt's helper program. Its `cat-file` prints a package list in any compression that apt uses.
const HELPER: &str = "/usr/lib/apt/apt-helper";

/// Options for every call. They bound the timeouts, and stop an apt run by root from switching to
/// the `_apt` user, which cannot access the cache.
const COMMON: &[&str] = &[
    "APT::Sandbox::User=root",
    "Acquire::Retries=2",
    "Acquire::http::Timeout=30",
    "Acquire::Languages=none",
    "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false",
];

/// An `apt-get` configuration that selects a set of sources and package lists.
#[derive(Debug)]
pub(super) struct Apt {
    options: Vec<OsString>,
}

impl Apt {
    pub fn is_installed() -> bool {
        process::is_installed("apt-get") && Path::new(HELPER).is_file()
    }

    /// Uses the host's sources and package lists without updating them.
    pub fn system() -> Self {
        let options = COMMON.iter().flat_map(|option| ["-o", option]);
        Self {
            options: options.map(OsString::from).collect(),
        }
    }

    /// Fetches the lists of the host's sources into `directory`. Also returns apt's warnings.
    pub fn host_sources(
        directory: &Path,
        progress: ArtifactProgress,
    ) -> Result<(Self, String), ArtifactError> {
        let _lock = lock(directory)?;
        let apt = Self::in_directory(directory);
        let _step = progress.spinner("fetching the package lists of this host's apt");
        let warnings = apt.update()?;
        Ok((apt, warnings))
    }

    /// Uses the previously fetched lists of a suite.
    pub fn suite_lists(suite: &str, lists: &Path) -> Self {
        let directory = lists.join("suites").join(suite);
        let none = Path::new("/dev/null");
        Self::in_directory(&directory)
            .with("Dir::Etc::sourcelist", none)
            .with("Dir::Etc::sourceparts", &directory.join("sources"))
            .with("Dir::Etc::preferences", none)
            .with("Dir::Etc::preferencesparts", none)
    }

    /// Fetches the lists of a suite from the archives in `origins`. Also returns apt's warnings.
    /// Not every suite has updates, so a missing source is only a warning.
    pub fn suite(
        suite: &str,
        origins: &[AptSource],
        lists: &Path,
    ) -> Result<(Self, String), ArtifactError> {
        let directory = lists.join("suites").join(suite);
        let _lock = lock(&directory)?;
        let file = directory.join("sources/suite.sources");
        let text = sources::of_suite(SuiteSpec::parse(suite), origins);
        // Another process may be downloading with these sources.
        if fs::read_to_string(&file).ok().as_ref() != Some(&text) {
            fs::write(&file, text).map_err(ArtifactError::io("write", &file))?;
        }
        let apt = Self::suite_lists(suite, lists);
        let warnings = apt.update()?;
        Ok((apt, warnings))
    }

    /// The host's Debian and Ubuntu sources. apt learns a source's origin from its Release file, so
    /// the lists are fetched if the host has none, as in most containers.
    pub fn origins(
        lists: &Path,
        progress: ArtifactProgress,
    ) -> Result<Vec<AptSource>, ArtifactError> {
        let of = |apt: &Self| -> Result<Vec<AptSource>, ArtifactError> {
            let rows = apt.targets(AptSource::FORMAT)?;
            let distinct: BTreeSet<AptSource> = rows.lines().filter_map(AptSource::parse).collect();
            Ok(distinct.into_iter().collect())
        };
        for apt in [Self::system(), Self::in_directory(lists)] {
            let found = of(&apt)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        let (apt, warnings) = Self::host_sources(lists, progress)?;
        let found = of(&apt)?;
        if found.is_empty() && warnings.contains("Failed to fetch") {
            return Err(ArtifactError::Fetch {
                action: "fetch the package lists".to_owned(),
                output: tail(&warnings),
            });
        }
        Ok(found)
    }

    /// Parses the package lists. `only` restricts them to one suite.
    pub fn index(&self, only: Option<&str>) -> Result<PackageIndex, ArtifactError> {
        let only = only.map(|suite| SuiteSpec::parse(suite).distributions());
        let mut index = PackageIndex::default();
        for row in self.targets("$(RELEASE)|$(FILENAME)")?.lines() {
            let Some((release, file)) = row.split_once('|') else {
                continue;
            };
            if (only.as_ref()).is_some_and(|only| only.iter().all(|name| name != release)) {
                continue;
            }
            let output = run(process::command(HELPER).args(["cat-file", file]))?;
            if !output.status.success() {
                return Err(failed(&format!("read {file}"), &output));
            }
            let is_optional = release.contains("-backports") || release == "experimental";
            index.read(
                &String::from_utf8_lossy(&output.stdout),
                release,
                is_optional,
            )?;
        }
        Ok(index)
    }

    /// Downloads exactly these packages into an empty directory.
    pub fn download(
        &self,
        packages: &[Stanza],
        into: &Path,
        step: &ProgressStep,
    ) -> Result<Vec<PathBuf>, ArtifactError> {
        let unstarted = || ArtifactError::io("run", Path::new("apt-get"));
        let exact = |stanza: &Stanza| format!("{}={}", stanza.package, stanza.version);
        let mut command = self.command();
        command.args(["download", "--"]);
        command.args(packages.iter().map(exact)).current_dir(into);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let (child, _group) = process::start(&mut command).map_err(unstarted())?;
        let output = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| child.wait_with_output());
            while !waiting.is_finished() {
                step.set_position(bytes_in(into));
                std::thread::sleep(Duration::from_millis(100));
            }
            waiting.join().expect("waiting does not panic")
        });
        let output = output.map_err(unstarted())?;
        let files = packages_in(into);
        match output.status.success() && files.len() == packages.len() {
            true => Ok(files),
            false => Err(failed("download the packages", &output)),
        }
    }

    /// Uses the host's sources, with apt's state and lists below `directory`.
    fn in_directory(directory: &Path) -> Self {
        Self::system()
            .with("Dir::State", &directory.join("state"))
            .with("Dir::State::lists", &directory.join("state/lists"))
            .with("Dir::State::status", Path::new("/dev/null"))
            .with("Dir::Cache", &directory.join("cache"))
    }

    fn with(mut self, name: &str, path: &Path) -> Self {
        let mut option = OsString::from(format!("{name}="));
        option.push(path);
        self.options.extend(["-o".into(), option]);
        self
    }

    /// The output of `apt-get indextargets`: one row for each fetched package list.
    fn targets(&self, format: &str) -> Result<String, ArtifactError> {
        let words = ["indextargets", "Created-By: Packages", "--format", format];
        let output = run(self.command().args(words))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `apt-get update`, and returns its warnings about lists that it could not fetch.
    fn update(&self) -> Result<String, ArtifactError> {
        let output = run(self.command().arg("update"))?;
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn command(&self) -> Command {
        let mut command = process::command("apt-get");
        command.args(&self.options);
        command
    }
}

fn run(command: &mut Command) -> Result<Output, ArtifactError> {
    let program = PathBuf::from(command.get_program());
    process::output(command).map_err(ArtifactError::io("run", &program))
}

fn failed(action: &str, output: &Output) -> ArtifactError {
    ArtifactError::Fetch {
        action: action.to_owned(),
        output: tail(&String::from_utf8_lossy(&output.stderr)),
    }
}

/// Creates the directories that apt does not create itself, and blocks until it can lock them;
/// apt's own lock would fail at once. Dropping the file releases the lock.
fn lock(directory: &Path) -> Result<fs::File, ArtifactError> {
    for part in ["state/lists/partial", "cache/archives/partial", "sources"] {
        let path = directory.join(part);
        fs::create_dir_all(&path).map_err(ArtifactError::io("create", &path))?;
    }
    let path = directory.join("chaosrun.lock");
    let lock = fs::File::create(&path).map_err(ArtifactError::io("create", &path))?;
    lock.lock().map_err(ArtifactError::io("lock", &path))?;
    Ok(lock)
}

/// The `.deb` files in a directory.
fn packages_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "deb"))
        .collect()
}

/// The total size of the files in a download directory, including partial ones.
fn bytes_in(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| Some(entry.metadata().ok()?.len()));
    sizes.sum()
}
