//! Building a program with cargo, by the [`Recipe`] for all programs of guests.
//!
//! The build has a target directory of its own in the cache, so that it neither waits for a build of the
//! user nor writes into the project.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use super::GuestCrate;
use super::recipe::{Recipe, clean_environment};
use super::sources::{self, CrateSources};
use crate::error::ArtifactError;
use crate::{ArtifactStore, BuildContext, ProducedArtifact, process};

/// How many lines of cargo's messages are shown.
const SHOWN_LINES: usize = 60;

/// What instrumented code calls.
const SANCOV: &str = include_str!("../../../../sdk/sancov.s");

/// A program with its sources.
pub(super) struct CargoBuild<'a> {
    wanted: &'a GuestCrate,
    sources: CrateSources,
    /// The package's folder without links.
    dir: PathBuf,
    /// Whether cargo and rustc may be started in the package's folder. Its configuration can name any
    /// program as their wrapper or toolchain, so that is as good as running its build script.
    is_trusted: bool,
}

fn not_run(wanted: &GuestCrate) -> ArtifactError {
    let command = format!("cargo build --bin {}", wanted.bin);
    ArtifactError::NotRun { command }
}

impl<'a> CargoBuild<'a> {
    /// Looks at the sources.
    ///
    /// # Errors
    /// They cannot be read, or are not those that the plan was made with.
    pub(super) fn new(
        store: &ArtifactStore,
        wanted: &'a GuestCrate,
    ) -> Result<Self, ArtifactError> {
        let bad = |why: String| ArtifactError::BadCrate {
            folder: wanted.folder.clone(),
            why,
        };
        let is_trusted = store.runs_commands();
        // Hashing the sources has cargo write a missing lock file.
        let is_locked = |root: PathBuf| root.join("Cargo.lock").exists();
        if !is_trusted && super::project(&wanted.folder).is_some_and(|root| !is_locked(root)) {
            return Err(not_run(wanted));
        }
        let sources = sources::sources(&wanted.folder, true).map_err(|p| bad(p.to_string()))?;
        if wanted.source.as_ref().is_some_and(|s| *s != sources.blake3) {
            return Err(ArtifactError::Changed {
                path: wanted.folder.clone(),
            });
        }
        let folder =
            fs::canonicalize(&wanted.folder).map_err(ArtifactError::io("find", &wanted.folder))?;
        Ok(Self {
            wanted,
            sources,
            dir: folder,
            is_trusted,
        })
    }

    /// The end of its names in the cache: one for each program of each project, of which the last build is
    /// kept.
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

    /// The hash of all that decides the program.
    ///
    /// # Errors
    /// cargo or the compiler is not there.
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

    /// What the compiler says about itself, in the project's folder, where a toolchain may be chosen.
    fn compiler(&self) -> Result<String, ArtifactError> {
        let mut said = String::new();
        // Asked for more, cargo starts a dozen programs to tell of the host.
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

    /// Builds, and puts the executable into the workshop.
    ///
    /// # Errors
    /// cargo fails.
    pub(super) fn run(
        &self,
        workshop: &BuildContext<'_>,
    ) -> Result<ProducedArtifact, ArtifactError> {
        if !self.is_trusted {
            return Err(not_run(self.wanted));
        }
        let target = self.target_directory(workshop);
        fs::create_dir_all(&target).map_err(ArtifactError::io("create", &target))?;
        let more = match self.wanted.sancov {
            true => sancov_flags(&target)?,
            false => Vec::new(),
        };
        let how = self.build_recipe(&target, &more);
        let mut command = process::command("cargo");
        how.tell(&mut command);
        if !self.wanted.features.is_empty() {
            command
                .arg("--features")
                .arg(self.wanted.features.join(","));
        }
        let what = format!("building {} (cargo)", self.wanted.bin);
        let step = workshop.progress.spinner(&what);
        let output =
            process::output(&mut command).map_err(ArtifactError::io("run", Path::new("cargo")))?;
        drop(step);
        fs::write(workshop.log, &output.stderr)
            .map_err(ArtifactError::io("write", workshop.log))?;
        if !output.status.success() {
            return Err(self.failed(&output, workshop.log.to_owned()));
        }
        let made = how.made();
        let file = workshop.scratch.join("program");
        fs::copy(&made, &file).map_err(ArtifactError::io("copy", &made))?;
        Ok(ProducedArtifact {
            file,
            version: self.sources.blake3.chars().take(16).collect(),
            tree: None,
        })
    }

    /// One for each project, so that its programs share what they depend on.
    fn target_directory(&self, workshop: &BuildContext<'_>) -> PathBuf {
        let root = self.sources.root.as_os_str().as_encoded_bytes();
        let name = format!("{:.16}", blake3::hash(root).to_hex());
        workshop
            .build
            .join(name + if self.wanted.sancov { "-sancov" } else { "" })
    }

    /// How the program is built, with cargo's results in `target`.
    fn build_recipe<'b>(&'b self, target: &'b Path, more: &'b [String]) -> Recipe<'b> {
        Recipe {
            folder: &self.dir,
            root: &self.sources.root,
            bin: &self.wanted.bin,
            target,
            symbols: true,
            more,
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

/// The flags by which a stable compiler builds with SanitizerCoverage. What they link is put into `target`.
fn sancov_flags(target: &Path) -> Result<Vec<String>, ArtifactError> {
    // cargo goes by the flags, and not by what is in the file.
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

/// cargo's messages from the first error on; what it compiled before is of no interest.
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
