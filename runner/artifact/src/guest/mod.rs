//! Guest programs: the embedded init, builds of guest crates, and checks that a node can execute a
//! program.

use std::fs;
use std::path::{Path, PathBuf};

use object::LittleEndian;
use object::elf::{EM_X86_64, FileHeader64};
use object::read::elf::{FileHeader, ProgramHeader};

use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::node_image::GuestSymbols;
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;

pub mod bundle;
mod cargo;
pub mod init;
mod recipe;
pub(super) mod sources;
pub mod workload;

#[cfg(test)]
mod tests;

/// The executable of chaosrun-init, PID 1 of every guest, embedded by the build script.
pub const INIT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/chaosrun-init"));

/// The SDK's files, its licenses and the workspace manifest, by their paths in chaosrun's repository.
pub const SDK_SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/sdk.rs"));

/// A guest program that cargo builds from a crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestCrate {
    /// The package's directory.
    pub dir: PathBuf,
    /// The source hash in the plan. `None` accepts the current sources.
    pub source: Option<String>,
    /// The name of the binary target.
    pub bin: String,
    /// Cargo features.
    pub features: Vec<String>,
    /// Whether it is built with SanitizerCoverage.
    pub sancov: bool,
}

/// Returns a crate's executable: static, stripped, and identical wherever the project is checked
/// out. It is built unless the cache has it for these sources and this toolchain.
///
/// # Errors
/// The sources differ from the plan's, or cargo is missing or fails. The error includes cargo's
/// messages.
pub fn build(store: &ArtifactStore, wanted: &GuestCrate) -> Result<GuestSymbols, ArtifactError> {
    let built = cargo::CargoBuild::new(store, wanted)?;
    let recipe = built.recipe()?;
    let whole = unstripped(store, &built, &recipe)?;
    // Strip the symbols, which every node would copy at every boot.
    let path = store.obtain(&format!("guest-{}", built.name()), &recipe, &|context| {
        stripped(&whole, context)
    })?;
    Ok(GuestSymbols {
        program: fs::read(&path)
            .map_err(ArtifactError::io("read", &path))?
            .into(),
        path: whole,
        sources: Some(built.sources.root.clone()),
    })
}

/// The path of the same executable with debug information.
///
/// # Errors
/// See [`build`].
pub fn with_symbols(store: &ArtifactStore, wanted: &GuestCrate) -> Result<PathBuf, ArtifactError> {
    let built = cargo::CargoBuild::new(store, wanted)?;
    unstripped(store, &built, &built.recipe()?)
}

/// The paths of a crate's executable without and with symbols, if the cache has them. Nothing is built.
pub(super) fn cached(store: &ArtifactStore, wanted: &GuestCrate) -> Option<(PathBuf, PathBuf)> {
    let built = cargo::CargoBuild::new(store, wanted).ok()?;
    let recipe = built.recipe().ok()?;
    let find = |kind| store.lookup(&format!("{kind}-{}", built.name()), &recipe);
    Some((find("guest").ok()??, find("symbols").ok()??))
}

/// The path of the executable with debug information, built on a cache miss.
fn unstripped(
    store: &ArtifactStore,
    built: &cargo::CargoBuild<'_>,
    recipe: &str,
) -> Result<PathBuf, ArtifactError> {
    store.obtain(&format!("symbols-{}", built.name()), recipe, &|context| {
        built.run(context)
    })
}

/// Writes a stripped copy of the executable `whole`.
fn stripped(whole: &Path, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError> {
    let file = context.scratch.join("program");
    let mut command = process::command("strip");
    command.args(["--strip-all", "-o"]).arg(&file).arg(whole);
    let output = process::output(&mut command);
    let output = output.map_err(ArtifactError::io("run", Path::new("strip")))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(ArtifactError::io("strip", whole)(std::io::Error::other(
            said,
        )));
    }
    Ok(ProducedArtifact {
        file,
        version: "without symbols".to_owned(),
        tree: None,
    })
}

/// The root of the workspace that contains a package. Debug information refers to it as `/src`.
pub(super) fn project(folder: &Path) -> Option<PathBuf> {
    sources::sources(folder, false)
        .ok()
        .map(|sources| sources.root)
}

/// Checks that Linux can start a guest's program: it is a script or an x86-64 ELF file, and its
/// interpreter, if any, exists. `has` tests whether a path exists in the guest.
///
/// # Errors
/// The program fails one of these checks.
pub(super) fn check_program(
    guest: &str,
    program: &[u8],
    has: impl Fn(&str) -> bool,
) -> Result<(), ArtifactError> {
    let bad = |why: String| {
        Err(ArtifactError::BadProgram {
            guest: guest.to_owned(),
            why,
        })
    };
    let interpreter = match interpreter(program) {
        Ok(None) => return Ok(()),
        Ok(Some(interpreter)) => interpreter,
        Err(why) => return bad(why.to_owned()),
    };
    if has(&interpreter) {
        return Ok(());
    }
    bad(format!(
        "it needs the interpreter `{interpreter}`, which is not in the guest's file system"
    ))
}

/// A program's interpreter: the first word after `#!` for a script, `PT_INTERP` for a dynamically
/// linked ELF-64 file, and `None` for a static one.
fn interpreter(program: &[u8]) -> Result<Option<String>, &'static str> {
    if let Some(line) = program.strip_prefix(b"#!") {
        let line = String::from_utf8_lossy(&line[..line.len().min(256)]).into_owned();
        let line = line.lines().next().unwrap_or_default();
        return match line.split_whitespace().next() {
            Some(word) => Ok(Some(word.to_owned())),
            None => Err("its first line names no interpreter"),
        };
    }
    if !program.starts_with(b"\x7fELF\x02\x01") {
        return Err("it is neither a 64-bit ELF file nor a script");
    }
    let damaged = |_| "its ELF headers are damaged";
    let header = FileHeader64::<LittleEndian>::parse(program).map_err(damaged)?;
    if header.e_machine(LittleEndian) != EM_X86_64 {
        return Err("it is not built for x86-64");
    }
    for segment in header
        .program_headers(LittleEndian, program)
        .map_err(damaged)?
    {
        if let Some(path) = segment
            .interpreter(LittleEndian, program)
            .map_err(damaged)?
        {
            return Ok(Some(String::from_utf8_lossy(path).into_owned()));
        }
    }
    Ok(None)
}

/// The directories that are searched for a program named without a path.
const SEARCH_PATH: &[&str] = &[
    "usr/local/sbin",
    "usr/local/bin",
    "usr/sbin",
    "usr/bin",
    "sbin",
    "bin",
];

/// The command of a guest with a root file system, with the program's path made absolute.
///
/// # Errors
/// The command is empty, or its program is not in the search path.
pub(super) fn tree_command(
    guest: &str,
    command: &[String],
    has: impl Fn(&str) -> bool,
) -> Result<Vec<String>, ArtifactError> {
    let bad = |why: String| {
        Err(ArtifactError::NoCommand {
            guest: guest.to_owned(),
            why,
        })
    };
    let Some((program, rest)) = command.split_first() else {
        return bad("it has no `command`".to_owned());
    };
    let path = if program.contains('/') {
        // The path may lead through symbolic links, which the guest resolves, so it is not checked
        // here.
        format!("/{}", program.trim_start_matches('/'))
    } else {
        let places = SEARCH_PATH
            .iter()
            .map(|place| format!("/{place}/{program}"));
        match places.into_iter().find(|path| has(path)) {
            Some(path) => path,
            None => return bad(format!("the tree has no program `{program}`")),
        }
    };
    Ok(std::iter::once(path).chain(rest.iter().cloned()).collect())
}
