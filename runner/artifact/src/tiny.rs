//! Minimal kernels, built from Debian's kernel source by `guests/kernel/build.sh`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use crate::archive::{Stanza, deb};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::host_tools::{self, ToolWrappers};
use crate::source::{ArtifactSource, BuildContext};
use crate::{debian, process};

/// The package with the source.
const SOURCE_PACKAGE: &str = "linux-source-6.12";

/// The suite that has it for as long as it is supported.
const SOURCE_SUITE: &str = "trixie";

/// The script and the configuration fragments are embedded, so an installed chaosrun needs no
/// checkout.
const SCRIPT: &str = include_str!("../../../guests/kernel/build.sh");
const TINY_FRAGMENT: &str = include_str!("../../../guests/kernel/tiny.config");
const KCOV_FRAGMENT: &str = include_str!("../../../guests/kernel/tiny-kcov.config");
const KVM_SCRIPT: &str = include_str!("../../../guests/kernel/tiny-kvm.sh");
const KVM_FRAGMENT: &str = include_str!("../../../guests/kernel/tiny-kvm.config");

/// A kernel whose configuration is a list of fragments.
pub(super) struct TinyKernel {
    name: &'static str,
    description: &'static str,
    fragments: &'static [&'static str],
    /// An optional script that patches the source and then runs the build script.
    prepare: Option<&'static str>,
}

/// The kernel `tiny`.
pub(super) const TINY: TinyKernel = TinyKernel {
    name: "tiny",
    description: "a minimal kernel with virtio and ext4 built in, from Debian's source",
    fragments: &[TINY_FRAGMENT],
    prepare: None,
};

/// The kernel `tiny-kcov`.
pub(super) const TINY_KCOV: TinyKernel = TinyKernel {
    name: "tiny-kcov",
    description: "tiny with kernel coverage (KCOV)",
    fragments: &[TINY_FRAGMENT, KCOV_FRAGMENT],
    prepare: None,
};

/// The kernel `tiny-kvm`.
pub(super) const TINY_KVM: TinyKernel = TinyKernel {
    name: "tiny-kvm",
    description: "tiny without access to the host's time stamp counter, for the kvm engine",
    fragments: &[TINY_FRAGMENT, KVM_FRAGMENT],
    prepare: Some(KVM_SCRIPT),
};

impl ArtifactSource for TinyKernel {
    fn name(&self) -> &str {
        self.name
    }

    fn description(&self) -> &'static str {
        self.description
    }

    fn recipe(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        let parts = [SCRIPT, SOURCE_PACKAGE].iter().chain(self.fragments);
        for part in parts.chain(&self.prepare) {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        }
        hasher.finalize().to_hex().to_string()
    }

    fn produce(&self, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError> {
        let path = search_path(self.name, context)?;
        let root = context.scratch.join("root");
        let stanza = fetch_source(context, &root)?;
        let archive =
            debian::only_child(&root.join("usr/src"), "linux-source-").ok_or_else(|| {
                ArtifactError::BadPackage {
                    package: stanza.package.clone(),
                    wanted: "usr/src/linux-source-*".to_owned(),
                }
            })?;
        let file = self.compile(&archive, &path, context)?;
        Ok(ProducedArtifact {
            file,
            version: stanza.version,
            tree: None,
        })
    }
}

impl TinyKernel {
    /// Runs the build script on the source archive, and returns the path of the kernel.
    fn compile(
        &self,
        archive: &Path,
        path: &OsString,
        context: &BuildContext<'_>,
    ) -> Result<PathBuf, ArtifactError> {
        let recipe = context.scratch.join("recipe");
        let out = context.scratch.join("out");
        fs::create_dir(&recipe).map_err(ArtifactError::io("create", &recipe))?;
        let put = |name: &str, text: &str| {
            let path = recipe.join(name);
            fs::write(&path, text)
                .map_err(ArtifactError::io("write", &path))
                .map(|()| path)
        };
        let mut script = put("build.sh", SCRIPT)?;
        if let Some(prepare) = self.prepare {
            script = put("prepare.sh", prepare)?;
        }
        let mut command = process::command("bash");
        command
            .env("PATH", path)
            .arg(script)
            .arg(archive)
            .arg(context.scratch.join("work"))
            .arg(&out);
        for (number, fragment) in self.fragments.iter().enumerate() {
            command.arg(put(&format!("{number}.config"), fragment)?);
        }
        let what = format!(
            "building the kernel {} (takes a few minutes, once)",
            self.name
        );
        let _step = context.progress.spinner(&what);
        process::run_logged(
            &format!("building the kernel {}", self.name),
            &mut command,
            context.log,
        )?;
        Ok(out.join("vmlinux"))
    }
}

/// Unpacks the source package below `root`. It comes from the default suite, or else from
/// [`SOURCE_SUITE`].
fn fetch_source(context: &BuildContext<'_>, root: &Path) -> Result<Stanza, ArtifactError> {
    let find = |suite| {
        context.store.archives.find(suite, |catalog| {
            let newest = catalog.index.versions(SOURCE_PACKAGE).first();
            newest
                .cloned()
                .ok_or_else(|| catalog.missing(SOURCE_PACKAGE))
        })
    };
    let (stanza, catalog) = match find(None) {
        Err(ArtifactError::NoPackage { .. }) => find(Some(SOURCE_SUITE))?,
        found => found?,
    };
    let into = context.scratch.join("packages");
    for file in catalog.download(std::slice::from_ref(&stanza), &into, context.progress)? {
        deb::unpack(&file, root)?;
    }
    Ok(stanza)
}

/// The programs that the host must have, with their Debian packages.
const REQUIRED: &[(&str, &str)] = &[
    ("bash", "bash"),
    ("gcc", "gcc"),
    ("ld", "binutils"),
    ("strip", "binutils"),
];

/// The programs that are fetched if the host lacks them, with their Debian packages.
const FETCHED: &[(&str, &str)] = &[
    ("bc", "bc"),
    ("bison", "bison"),
    ("flex", "flex"),
    ("m4", "m4"),
    ("make", "make"),
    ("xz", "xz-utils"),
];

/// The `PATH` of the build, with wrappers for the tools that the host lacks.
fn search_path(name: &str, context: &BuildContext<'_>) -> Result<OsString, ArtifactError> {
    let lacks = |(program, _): &&(&str, &str)| !process::is_installed(program);
    let missing = REQUIRED.iter().filter(lacks);
    let (missing, mut packages): (Vec<String>, Vec<String>) = missing
        .map(|(program, package)| (format!("`{program}`"), (*package).to_owned()))
        .unzip();
    if !missing.is_empty() {
        packages.dedup();
        return Err(ArtifactError::MissingTools {
            step: format!("building the kernel `{name}`"),
            missing,
            packages,
        });
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    // objtool, which every x86-64 kernel build runs, is linked with libelf.
    if has_header("gelf.h") && !FETCHED.iter().any(|tool| lacks(&tool)) {
        return Ok(path);
    }
    // Fetch all tools even if only one is missing, so that there is one combination of versions to
    // test.
    let mut packages: Vec<&str> = FETCHED.iter().map(|(_, package)| *package).collect();
    packages.push("libelf-dev");
    let directory = context.scratch.join("tools");
    let wrappers = ToolWrappers {
        directory: &directory,
        tree: &host_tools::fetch(context.store, &packages)?,
    };
    (FETCHED.iter())
        .try_for_each(|(program, _)| wrappers.program(program))
        .and_then(|()| wrappers.libelf())
        .map_err(ArtifactError::io("write to", &directory))?;
    Ok([directory.into_os_string(), path].join(":".as_ref()))
}

/// Whether the C compiler finds a header.
fn has_header(header: &str) -> bool {
    let mut command = process::command("gcc");
    command.args(["-E", "-x", "c", "-include", header, "/dev/null"]);
    process::output(&mut command).is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recipes_of_the_kernels_differ() {
        assert_ne!(TINY.recipe(), TINY_KCOV.recipe());
        assert_ne!(TINY.recipe(), TINY_KVM.recipe());
        assert_eq!(TINY.recipe(), TINY.recipe());
        let unprepared = TinyKernel {
            prepare: None,
            ..TINY_KVM
        };
        assert_ne!(unprepared.recipe(), TINY_KVM.recipe());
    }

    #[test]
    fn every_line_of_a_fragment_is_an_answer_or_a_comment() {
        let all = [TINY_FRAGMENT, KCOV_FRAGMENT, KVM_FRAGMENT];
        for line in all.iter().flat_map(|fragment| fragment.lines()) {
            let answer = line.starts_with("CONFIG_") && line.contains('=');
            assert!(answer || line.starts_with('#') || line.is_empty(), "{line}");
        }
    }

    #[test]
    fn a_header_that_does_not_exist_is_not_found() {
        assert!(!has_header("chaosrun-no-such-header.h"));
    }
}
