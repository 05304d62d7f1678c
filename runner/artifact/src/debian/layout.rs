//! Locations of the kernel image and its modules in unpacked packages.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::ArtifactError;

/// The module directories with and without a merged `/usr`.
const MODULES: &[&str] = &["usr/lib/modules", "lib/modules"];

/// A kernel in a tree of unpacked packages.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnpackedKernel {
    /// The kernel's image.
    pub kernel: PathBuf,
    /// The kernel release (`uname -r`), which names the module directory.
    pub release: String,
}

/// Finds the only kernel below `root`: `boot/vmlinuz-V`, or `vmlinuz` in the module directory.
/// `names` lists the unpacked packages, for errors.
///
/// # Errors
/// There is no kernel, or more than one.
pub(crate) fn kernel(root: &Path, names: &str) -> Result<UnpackedKernel, ArtifactError> {
    let mut found = Vec::new();
    for (name, path) in children(&root.join("boot")) {
        if let Some(release) = name.strip_prefix("vmlinuz-") {
            found.push(UnpackedKernel {
                kernel: path,
                release: release.to_owned(),
            });
        }
    }
    for modules in MODULES {
        for (release, path) in children(&root.join(modules)) {
            let kernel = path.join("vmlinuz");
            found.push(UnpackedKernel { kernel, release });
        }
    }
    found.retain(|found| fs::symlink_metadata(&found.kernel).is_ok_and(|data| data.is_file()));
    match found.len() {
        0 => Err(missing_content(
            names,
            "kernel: neither boot/vmlinuz-VERSION nor usr/lib/modules/VERSION/vmlinuz",
        )),
        1 => Ok(found.swap_remove(0)),
        _ => {
            let releases: Vec<String> = found.into_iter().map(|found| found.release).collect();
            let several = format!("unique kernel; found {}", releases.join(" and "));
            Err(missing_content(names, &several))
        }
    }
}

/// Moves the modules of a release to `lib/modules/RELEASE` in a new tree, and returns that tree.
///
/// # Errors
/// The packages have no modules for the release.
pub(super) fn modules(
    root: &Path,
    release: &str,
    names: &str,
    scratch: &Path,
) -> Result<PathBuf, ArtifactError> {
    let tree = scratch.join("tree");
    let target = tree.join("lib/modules").join(release);
    let mut any = false;
    for modules in MODULES {
        let modules = root.join(modules).join(release);
        // If a package has `/lib` as a symbolic link, both paths name the same directory.
        let own = fs::symlink_metadata(&modules).is_ok_and(|data| data.is_dir());
        if own {
            any |= modules.join("kernel").is_dir() || modules.join("updates").is_dir();
            crate::packages::move_into(&modules, &target)
                .map_err(ArtifactError::io("move", &modules))?;
        }
    }
    if any {
        return Ok(tree);
    }
    let wanted = format!("modules of {release} below usr/lib/modules or lib/modules");
    Err(missing_content(names, &wanted))
}

/// The names and paths in a directory, sorted. Empty if the directory does not exist.
fn children(directory: &Path) -> Vec<(String, PathBuf)> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Vec::new();
    };
    let mut children: Vec<_> = entries
        .flatten()
        .map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, entry.path())
        })
        .collect();
    children.sort();
    children
}

fn missing_content(names: &str, wanted: &str) -> ArtifactError {
    ArtifactError::BadPackage {
        package: names.to_owned(),
        wanted: wanted.to_owned(),
    }
}
