//! Compiled modules of Python, which Debian makes when a package is installed. Without them a program
//! compiles all that it imports at each start, which takes seconds of a node's time.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{ArtifactError, tail};
use crate::{BuildContext, host_tools, process};

/// Where modules are, below `usr/lib`, besides those of each version.
const SHARED_MODULES_DIR: &str = "python3";

/// Has the tree's own interpreter compile the modules that the tree has. What is no module of its version, as
/// templates are, stays as it is. A compiled module knows the hash of its source, so that a module that
/// somebody replaces is compiled anew.
pub(super) fn compile_all(root: &Path, workshop: &BuildContext<'_>) -> Result<(), ArtifactError> {
    let Some(version) = version(root) else {
        return Ok(());
    };
    let step = workshop.progress.spinner("compiling Python's modules");
    let mut command = host_tools::command_in(root, &format!("usr/bin/{version}"));
    let loader = PathBuf::from(command.get_program());
    // Nothing of the user's Python takes part, and sets are in the same order each time.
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
    // It is 1 if there was something that is no module of its version; but it has got to its own ones.
    let compiled = root.join("usr/lib").join(&version).join("__pycache__");
    match ran.status.code() {
        Some(0 | 1) if compiled.is_dir() => Ok(()),
        _ => Err(ArtifactError::Build {
            what: format!("compiling the modules of {version} ({})", ran.status),
            output: tail(&String::from_utf8_lossy(&ran.stderr)),
            log: workshop.log.to_owned(),
        }),
    }
}

/// The interpreter that `python3` is, if the tree has one that can compile.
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
