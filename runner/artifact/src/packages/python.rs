//! Byte-compilation of Python modules, which Debian does at installation. Without it, a program
//! compiles all its imports at every start, which takes seconds of virtual time.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{ArtifactError, tail};
use crate::process;
use crate::source::BuildContext;

/// The directory below `usr/lib` with the modules that all Python versions share.
const SHARED_MODULES_DIR: &str = "python3";

/// Compiles the tree's modules with the tree's own interpreter. Files that do not compile, such as
/// templates, are skipped. The `.pyc` files are hash-checked, so Python recompiles a module whose
/// source is replaced.
pub(super) fn compile_all(root: &Path, context: &BuildContext<'_>) -> Result<(), ArtifactError> {
    let Some(version) = version(root) else {
        return Ok(());
    };
    let step = context.progress.spinner("compiling Python modules");
    let mut command = process::command_in(root, &format!("usr/bin/{version}"));
    let loader = PathBuf::from(command.get_program());
    // Ignore the user's Python settings, and fix the hash seed so that sets are serialized in the
    // same order.
    command.env_clear().envs([
        ("LC_ALL", "C.UTF-8"),
        ("PYTHONHASHSEED", "0"),
        ("PYTHONHOME", &root.join("usr").to_string_lossy()),
    ]);
    command.args(["-S", "-m", "compileall", "-qq", "-f"]);
    command.args(["--invalidation-mode", "checked-hash", "-p", "/", "-s"]);
    command.arg(root);
    for part in [&version, SHARED_MODULES_DIR] {
        command.arg(root.join("usr/lib").join(part));
    }
    let ran = process::output(&mut command).map_err(ArtifactError::io("run", &loader))?;
    drop(step);
    // Exit code 1 means that some files did not compile. Accept it if the standard library did.
    let compiled = root.join("usr/lib").join(&version).join("__pycache__");
    match ran.status.code() {
        Some(0 | 1) if compiled.is_dir() => Ok(()),
        _ => Err(ArtifactError::Build {
            step: format!("compiling the modules of {version} ({})", ran.status),
            output: tail(&String::from_utf8_lossy(&ran.stderr)),
            log: context.log.to_owned(),
        }),
    }
}

/// The target of the `python3` link, such as `python3.11`, if that version has `compileall`.
fn version(root: &Path) -> Option<String> {
    let target = fs::read_link(root.join("usr/bin/python3")).ok()?;
    let version = target.to_str()?.to_owned();
    let compiler = root.join("usr/lib").join(&version).join("compileall.py");
    compiler.is_file().then_some(version)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn an_interpreter_without_its_modules_does_not_compile() {
        let root = tempfile::tempdir().unwrap();
        for path in ["usr/bin", "usr/lib/python3.11"] {
            fs::create_dir_all(root.path().join(path)).unwrap();
        }
        assert_eq!(version(root.path()), None);
        symlink("python3.11", root.path().join("usr/bin/python3")).unwrap();
        assert_eq!(version(root.path()), None);
        fs::write(root.path().join("usr/lib/python3.11/compileall.py"), "").unwrap();
        assert_eq!(version(root.path()).as_deref(), Some("python3.11"));
    }
}
