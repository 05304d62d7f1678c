//! Copies a Python interpreter with its standard library, and the modules that the user's scripts import.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use super::CrashTestError;
use super::root::StagedRoot;

/// The parts of the standard library that no store needs, and that are most of its size.
const UNUSED: [&str; 9] = [
    "test",
    "site-packages",
    "dist-packages",
    "idlelib",
    "tkinter",
    "turtledemo",
    "ensurepip",
    "lib2to3",
    "pydoc_data",
];

/// What `imports.py` prints.
#[derive(Deserialize)]
pub(super) struct PythonInstallation {
    pub executable: PathBuf,
    /// The directories with other modules than the standard library's.
    pub path: Vec<String>,
    /// The distributions that the scripts import themselves, each with its version.
    pub versions: Vec<String>,
    library: Vec<PathBuf>,
    modules: Vec<PathBuf>,
}

pub(super) fn is_interpreter(name: &str) -> bool {
    name.strip_prefix("python")
        .is_some_and(|version| version.bytes().all(|it| it.is_ascii_digit() || it == b'.'))
}

pub(super) fn add(
    root: &mut StagedRoot,
    interpreter: &Path,
    scripts: &[PathBuf],
) -> Result<PythonInstallation, CrashTestError> {
    // The interpreter may be the launcher of a version manager or a virtual environment, so ask it.
    let output = Command::new(interpreter)
        .args(["-c", include_str!("imports.py")])
        .args(scripts)
        .output();
    let output = output.map_err(CrashTestError::at(interpreter))?;
    let found: PythonInstallation = serde_json::from_slice(&output.stdout).map_err(|_| {
        let why = String::from_utf8_lossy(&output.stderr);
        let problem = format!(
            "`{}` cannot list its modules: {}",
            interpreter.display(),
            why.lines().last().unwrap_or_default()
        );
        CrashTestError::Usage {
            problem,
            help: "use Python 3.8 or later, or `--packages python3`",
        }
    })?;
    let name = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let is_optimized = |path: &Path| name(path).contains(".opt-");
    let is_unused = |path: &Path| {
        UNUSED.contains(&&*name(path)) || name(path).starts_with("config-") || is_optimized(path)
    };
    for path in found
        .library
        .iter()
        .chain([&found.executable, &interpreter.to_owned()])
    {
        root.add(path, &is_unused)?;
    }
    for path in &found.modules {
        root.add(path, &is_optimized)?;
    }
    for path in root
        .paths()
        .filter(|path| path.extension().is_some_and(|extension| extension == "pyc"))
    {
        keep_valid(path, &root.place(path));
    }
    Ok(found)
}

/// Marks the copy of a compiled module as needing no check, if it is current. Files have other times in a
/// guest, which would otherwise compile each module at each start. The header is that of PEP 552.
fn keep_valid(compiled: &Path, copy: &Path) -> Option<()> {
    let module = compiled.file_name()?.to_str()?.split('.').next()?;
    let source = compiled
        .parent()?
        .with_file_name(format!("{module}.py"))
        .metadata()
        .ok()?;
    let mut bytes = fs::read(compiled).ok()?;
    let header = [0, source.mtime() as u32, source.len() as u32].map(u32::to_le_bytes);
    (bytes.get(4..16)? == header.as_flattened()).then_some(())?;
    bytes[4] = 1;
    fs::remove_file(copy)
        .and_then(|()| fs::write(copy, bytes))
        .ok()
}
