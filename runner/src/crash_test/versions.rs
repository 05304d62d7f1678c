//! Asks the host's package managers for the version of a program, which must not run on the host itself.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex::bytes::Regex;
use serde::Deserialize;

/// A file in `conda-meta`.
#[derive(Deserialize)]
struct CondaPackage {
    name: String,
    version: String,
    files: Vec<String>,
}

/// The name and version of the package that has installed `program`.
pub(super) fn package_of(program: &Path) -> Option<String> {
    let real = program.canonicalize().ok()?;
    conda_package(&real).or_else(|| debian_package(&real))
}

/// A `Cargo.lock`.
#[derive(Deserialize)]
struct CargoLock {
    package: Vec<LockedCrate>,
}

#[derive(Deserialize)]
struct LockedCrate {
    name: String,
    version: String,
    /// Crates of the project itself have none.
    source: Option<String>,
    /// Each is a name, which a version follows if there are several.
    #[serde(default)]
    dependencies: Vec<String>,
}

/// The direct dependencies of a cargo project that are linked into `program`, which is in its
/// `target` directory.
pub(super) fn crates_of(program: &Path) -> Option<Vec<String>> {
    let target = program.ancestors().find(|it| it.ends_with("target"))?;
    let lock: CargoLock =
        toml::from_str(&fs::read_to_string(target.with_file_name("Cargo.lock")).ok()?).ok()?;
    let bytes = fs::read(program).ok()?;
    let own = lock.package.iter().filter(|it| it.source.is_none());
    let direct = Vec::from_iter(own.flat_map(|it| &it.dependencies));
    let linked = lock
        .package
        .iter()
        .filter_map(|LockedCrate { name, version, .. }| {
            let both = format!("{name} {version}");
            // The locations of panics name a crate's directory, even in a stripped program.
            let directory = regex::escape(&format!("/{name}-{version}/"));
            let is_direct = direct.contains(&name) || direct.contains(&&both);
            (is_direct && Regex::new(&directory).ok()?.is_match(&bytes)).then_some(both)
        });
    Some(linked.collect())
}

fn conda_package(program: &Path) -> Option<String> {
    let prefix = program
        .ancestors()
        .find(|it| it.join("conda-meta").is_dir())?;
    let name = program.strip_prefix(prefix).ok()?.to_str()?;
    let entries = fs::read_dir(prefix.join("conda-meta")).ok()?.flatten();
    let texts = entries.flat_map(|entry| fs::read_to_string(entry.path()));
    let owner = texts
        .filter(|text| text.contains(name))
        .flat_map(|text| serde_json::from_str::<CondaPackage>(&text))
        .find(|package| package.files.iter().any(|file| file == name))?;
    Some(format!("{} {}", owner.name, owner.version))
}

fn debian_package(program: &Path) -> Option<String> {
    let query = |arguments: &[&str]| {
        let output = Command::new("dpkg-query").args(arguments).output().ok()?;
        String::from_utf8(output.stdout)
            .ok()
            .filter(|_| output.status.success())
    };
    // Before Debian 13, packages list some programs in `/bin`, which is a link to `/usr/bin`.
    let path = program.to_str()?;
    let owners =
        query(&["--search", path]).or_else(|| query(&["--search", path.strip_prefix("/usr")?]))?;
    let name = owners.lines().next_back()?.split([':', ',']).next()?;
    query(&["--show", "--showformat=${Package} ${Version}", name])
}
