//! Cargo builds of guest crates, following the [`CargoRecipe`].
//!
//! A build uses its own target directory in the cache, so it neither waits for the user's builds
//! nor writes into the project.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use super::GuestCrate;
use super::recipe::{CargoRecipe, clean_environment};
use super::sources::{self, CrateSources};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;

/// The most lines of cargo's output that an error shows.
const SHOWN_LINES: usize = 60;

/// The SanitizerCoverage callbacks that instrumented code calls.
const SANCOV: &str = include_str!("../../../../sdk/sancov.s");

/// The build of one guest binary from hashed sources.
pub(super) struct CargoBuild<'a> {
    wanted: &'a GuestCrate,
    pub sources: CrateSources,
    /// The package's canonical directory.
    dir: PathBuf,
    /// Whether cargo and rustc may run in the package's directory. Its configuration can name any
    /// program as wrapper or toolchain, so that needs the same trust as running its build script.
    is_trusted: bool,
}

fn not_run(wanted: &GuestCrate) -> ArtifactError {
    let command = format!("cargo build --bin {}", wanted.bin);
    ArtifactError::NotRun { command }
}

impl<'a> CargoBuild<'a> {
    /// Hashes the sources and checks them against the plan.
    ///
    /// # Errors
    /// The sources cannot be read, or have changed since the plan was compiled.
    pub(super) fn new(
        store: &ArtifactStore,
        wanted: &'a GuestCrate,
    ) -> Result<Self, ArtifactError> {
        let bad = |why: String| ArtifactError::BadCrate {
            dir: wanted.dir.clone(),
            why,
        };
        let is_trusted = store.runs_commands();
        // Hashing the sources runs cargo if the lock file is missing.
        let is_locked = |root: PathBuf| root.join("Cargo.lock").exists();
        if !is_trusted && super::project(&wanted.dir).is_some_and(|root| !is_locked(root)) {
            return Err(not_run(wanted));
        }
        let sources = sources::sources(&wanted.dir, true).map_err(|p| bad(p.to_string()))?;
        if wanted.source.as_ref().is_some_and(|s| *s != sources.blake3) {
            return Err(ArtifactError::Changed {
                path: wanted.dir.clone(),
            });
        }
        let folder =
            fs::canonicalize(&wanted.dir).map_err(ArtifactError::io("find", &wanted.dir))?;
        Ok(Self {
            wanted,
            sources,
            dir: folder,
            is_trusted,
        })
    }

    /// The suffix of this binary's cache entries. It depends on the directory, binary and features
    /// but not on the sources, so each build replaces the previous entry.
    pub(super) fn name(&self) -> String {
        let mut place = self.dir.as_os_str().as_encoded_bytes().to_vec();
        for part in std::iter::once(&self.wanted.bin).chain(&self.wanted.features) {
            place.push(0);
            place.extend(part.bytes());
        }
        place.extend(self.wanted.sancov.then_some(1));
        let bin: String = self
            .wanted
            .bin
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .collect();
        format!("{:.32}-{:.16}", bin, blake3::hash(&place).to_hex())
    }

    /// The hash of all build inputs: sources, binary, features, instrumentation and toolchain
    /// version.
    ///
    /// # Errors
    /// cargo or rustc is not installed.
    pub(super) fn recipe(&self) -> Result<String, ArtifactError> {
        let mut hasher = blake3::Hasher::new();
        let mut add = |part: &str| {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        };
        add("chaosrun cargo 2");
        add(&self.sources.blake3);
        add(&self.wanted.bin);
        add(&self.wanted.features.join(","));
        if self.wanted.sancov {
            add(SANCOV);
        }
        add(&self.compiler()?);
        Ok(hasher.finalize().to_hex().to_string())
    }

    /// The versions of cargo and rustc. They run in the project's directory, which may select a
    /// toolchain.
    fn compiler(&self) -> Result<String, ArtifactError> {
        let mut said = String::new();
        // `cargo -vV` would start a dozen programs to describe the host.
        for (program, option) in [("cargo", "-V"), ("rustc", "-vV")] {
            if !process::is_installed(program) {
                return Err(self.no_cargo(program));
            }
            let mut command = process::command(program);
            command.arg(option).current_dir(match self.is_trusted {
                true => &self.dir,
                false => Path::new("/"),
            });
            clean_environment(&mut command);
            let output = process::output(&mut command)
                .map_err(ArtifactError::io("run", Path::new(program)))?;
            if !output.status.success() {
                return Err(self.failed(&output, PathBuf::new()));
            }
            said += &String::from_utf8_lossy(&output.stdout);
        }
        Ok(said)
    }

    fn no_cargo(&self, program: &str) -> ArtifactError {
        ArtifactError::NoCargo {
            bin: self.wanted.bin.clone(),
            program: program.to_owned(),
        }
    }

    /// Runs cargo and copies the executable into the scratch directory.
    ///
    /// # Errors
    /// cargo fails.
    pub(super) fn run(
        &self,
        context: &BuildContext<'_>,
    ) -> Result<ProducedArtifact, ArtifactError> {
        if !self.is_trusted {
            return Err(not_run(self.wanted));
        }
        let target = self.target_directory(context);
        fs::create_dir_all(&target).map_err(ArtifactError::io("create", &target))?;
        let flags = match self.wanted.sancov {
            true => sancov_flags(&target)?,
            false => Vec::new(),
        };
        let how = self.build_recipe(&target, &flags);
        let mut command = process::command("cargo");
        how.configure(&mut command);
        if !self.wanted.features.is_empty() {
            command
                .arg("--features")
                .arg(self.wanted.features.join(","));
        }
        let what = format!("building {} (cargo)", self.wanted.bin);
        let step = context.progress.spinner(&what);
        let output =
            process::output(&mut command).map_err(ArtifactError::io("run", Path::new("cargo")))?;
        drop(step);
        fs::write(context.log, &output.stderr).map_err(ArtifactError::io("write", context.log))?;
        if !output.status.success() {
            return Err(self.failed(&output, context.log.to_owned()));
        }
        let made = how.executable();
        let file = context.scratch.join("program");
        fs::copy(&made, &file).map_err(ArtifactError::io("copy", &made))?;
        Ok(ProducedArtifact {
            file,
            version: self.sources.blake3.chars().take(16).collect(),
            tree: None,
        })
    }

    /// One target directory per project, so that its binaries share compiled dependencies.
    fn target_directory(&self, context: &BuildContext<'_>) -> PathBuf {
        let root = self.sources.root.as_os_str().as_encoded_bytes();
        let name = format!("{:.16}", blake3::hash(root).to_hex());
        context
            .build
            .join(name + if self.wanted.sancov { "-sancov" } else { "" })
    }

    /// The cargo settings for this binary, with `target` as the target directory.
    fn build_recipe<'b>(&'b self, target: &'b Path, flags: &'b [String]) -> CargoRecipe<'b> {
        CargoRecipe {
            package_dir: &self.dir,
            root: &self.sources.root,
            bin: &self.wanted.bin,
            profile: sources::profile(&self.sources.root),
            target,
            symbols: true,
            extra_flags: flags,
        }
    }

    fn failed(&self, output: &Output, log: PathBuf) -> ArtifactError {
        ArtifactError::Cargo {
            bin: self.wanted.bin.clone(),
            output: error_excerpt(&String::from_utf8_lossy(&output.stderr)),
            log,
        }
    }
}

/// The flags that enable SanitizerCoverage on stable rustc. Writes the callbacks that they link
/// into `target`.
fn sancov_flags(target: &Path) -> Result<Vec<String>, ArtifactError> {
    // cargo tracks the flags but not the file's content, so the file is named by its hash.
    let file = target.join(format!(
        "{:.16}.s",
        blake3::hash(SANCOV.as_bytes()).to_hex()
    ));
    if !fs::read(&file).is_ok_and(|there| there == SANCOV.as_bytes()) {
        fs::write(&file, SANCOV).map_err(ArtifactError::io("write", &file))?;
    }
    Ok(vec![
        "-Cpasses=sancov-module".to_owned(),
        "-Cllvm-args=-sanitizer-coverage-level=3".to_owned(),
        "-Cllvm-args=-sanitizer-coverage-trace-pc".to_owned(),
        format!("-Clink-arg={}", file.display()),
    ])
}

/// cargo's output from the first error on, truncated to [`SHOWN_LINES`].
fn error_excerpt(said: &str) -> String {
    let lines: Vec<&str> = said.lines().collect();
    let first = lines
        .iter()
        .position(|line| line.starts_with("error"))
        .unwrap_or(lines.len().saturating_sub(SHOWN_LINES));
    let mut text = String::new();
    for line in lines.iter().skip(first).take(SHOWN_LINES) {
        text += line;
        text.push('\n');
    }
    let more = lines.len().saturating_sub(first + SHOWN_LINES);
    if more > 0 {
        text += &format!("... and {more} more lines\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_is_shown_as_it_is() {
        let said = "   Compiling a v1.0.0\nwarning: w\nerror[E0425]: cannot find value `x`\n \
            --> src/main.rs:1:1\n";
        assert_eq!(
            error_excerpt(said),
            "error[E0425]: cannot find value `x`\n --> src/main.rs:1:1\n"
        );
    }

    #[test]
    fn endless_errors_are_cut() {
        let said = "error: e\n".repeat(1000);
        let shown = error_excerpt(&said);
        assert_eq!(shown.lines().count(), SHOWN_LINES + 1);
        assert!(shown.ends_with("... and 940 more lines\n"), "{shown}");
    }

    #[test]
    fn the_callers_flags_do_not_get_through() {
        // The test itself runs under cargo, which sets some of them.
        let mut command = process::command("cargo");
        clean_environment(&mut command);
        let removed = |name: &str| command.get_envs().any(|(n, v)| n == name && v.is_none());
        assert!(removed("CARGO_MANIFEST_DIR"));
        assert!(!removed("CARGO_HOME"));
        assert!(!removed("PATH"));
    }
}
