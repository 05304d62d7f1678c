//! The errors of fetching, building and verifying artifacts, with diagnostic codes and help.

use std::io;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

/// Why an artifact or a node image is not available.
#[derive(Debug, Error, Diagnostic)]
pub enum ArtifactError {
    /// The name is neither that of a known artifact nor of a file.
    #[error("there is no kernel `{name}`: it is neither a known name nor a file")]
    #[diagnostic(code(chaosrun::artifact::unknown))]
    Unknown {
        /// The requested name or path.
        name: String,
        /// The known names, with a suggestion if one is similar.
        #[help]
        advice: String,
    },
    /// A kernel's path is a directory, a device or another special file.
    #[error("`{}` is not a regular file", path.display())]
    #[diagnostic(
        code(chaosrun::artifact::not_a_file),
        help("give the path of a vmlinux or bzImage file")
    )]
    NotAFile {
        /// The offending path.
        path: PathBuf,
    },
    /// A file exceeds the size limit for kernels, initrds and guest files.
    #[error("`{}` has {size} bytes, but the limit for a guest's memory is {limit}", path.display())]
    #[diagnostic(
        code(chaosrun::artifact::too_large),
        help(
            "check that this is the intended kernel, initrd or guest file; put large files \
             on a disk, as its `image` or `base`"
        )
    )]
    TooLarge {
        /// The offending file.
        path: PathBuf,
        /// The file's size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A file or directory no longer matches its hash.
    #[error("`{}` changed while it was in use", path.display())]
    #[diagnostic(
        code(chaosrun::artifact::changed),
        help("run again; if the file is in chaosrun's cache, run `chaosrun artifact clean` first")
    )]
    Changed {
        /// The file or directory that changed.
        path: PathBuf,
    },
    /// Reading or writing failed.
    #[error("cannot {action} `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::artifact::io),
        help("check the permissions and the free space; set `XDG_CACHE_HOME` to move the cache")
    )]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file that it was applied to.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The environment names no directory for the cache.
    #[error("cannot locate the cache: neither `XDG_CACHE_HOME` nor `HOME` is set")]
    #[diagnostic(
        code(chaosrun::artifact::no_cache_home),
        help("set XDG_CACHE_HOME to the absolute path of a writable directory")
    )]
    NoCacheHome,
    /// Programs or libraries that a step needs are not installed.
    #[error("{step} needs {}, which this host does not have", missing.join(", "))]
    #[diagnostic(
        code(chaosrun::artifact::missing_tools),
        help("install them with `apt-get install {}`", packages.join(" "))
    )]
    MissingTools {
        /// The step that needs them.
        step: String,
        /// The programs and files that are missing.
        missing: Vec<String>,
        /// The Debian packages that provide them.
        packages: Vec<String>,
    },
    /// cargo or rustc is not installed.
    #[error("building the guest `{bin}` needs `{program}`, which is not installed")]
    #[diagnostic(
        code(chaosrun::artifact::no_cargo),
        help(
            "install Rust {} or later from https://rustup.rs, or build a static executable \
             on another host and use `binary=\"PATH\"` instead of `crate`",
            env!("CARGO_PKG_RUST_VERSION")
        )
    )]
    NoCargo {
        /// The binary to build.
        bin: String,
        /// The missing program.
        program: String,
    },
    /// The package archive has no package of this name.
    #[error("the package archive does not have `{package}`")]
    #[diagnostic(
        code(chaosrun::artifact::no_package),
        help(
            "{}check the name; without a `suite`, packages come from Debian 12 (bookworm)",
            similar.as_ref().map(|name| format!("did you mean `{name}`? Otherwise ")).unwrap_or_default()
        )
    )]
    NoPackage {
        /// The requested package.
        package: String,
        /// An existing package with a similar name.
        similar: Option<String>,
    },
    /// The package archive has the package, but not the requested version.
    #[error("there is no version `{wanted}` of `{package}`; available versions: {}", known.join(", "))]
    #[diagnostic(
        code(chaosrun::artifact::no_version),
        help(
            "try another `suite`, such as `trixie`, or `bookworm@2026-12-23` for the \
             packages of that day; a kernel's version may contain the wildcard `*`, as in \
             `6.12*`"
        )
    )]
    NoVersion {
        /// The requested package.
        package: String,
        /// The requested version.
        wanted: String,
        /// The available versions.
        known: Vec<String>,
    },
    /// The requested suite does not exist or has no packages.
    #[error("cannot look for `{package}`: the archive has no packages in `{suite}`\n{output}")]
    #[diagnostic(
        code(chaosrun::artifact::no_suite),
        help("check the name of the suite, such as `bookworm` or `trixie`, and the network")
    )]
    NoSuite {
        /// The requested package.
        package: String,
        /// The requested suite.
        suite: String,
        /// The warnings from fetching the package lists.
        output: String,
    },
    /// The package archive cannot satisfy a dependency.
    #[error("`{package}` needs `{part}`, which the package archive does not have")]
    #[diagnostic(
        code(chaosrun::artifact::missing_part),
        help("name another version, package or suite")
    )]
    MissingPart {
        /// The package that has the dependency.
        package: String,
        /// The unmet dependency.
        part: String,
    },
    /// The options in a `debian:...` kernel name are invalid.
    #[error("there is no kernel `{name}`: {why}")]
    #[diagnostic(
        code(chaosrun::artifact::bad_choice),
        help("e.g. `debian:suite=sid` or `debian:package=linux-image-rt-amd64,version=6.12*`")
    )]
    BadChoice {
        /// The kernel name as given.
        name: String,
        /// The reason why it is invalid.
        why: &'static str,
    },
    /// A package name is malformed.
    #[error("`{name}` is not the name of a Debian package: {why}")]
    #[diagnostic(
        code(chaosrun::artifact::bad_package_name),
        help("e.g. `redis-server`, or with a version `redis-server=5:7.0.15-1~deb12u10`")
    )]
    BadPackageName {
        /// The name as given.
        name: String,
        /// The reason why it is invalid.
        why: &'static str,
    },
    /// A download failed or could not be verified.
    #[error("cannot {action}:\n{output}")]
    #[diagnostic(
        code(chaosrun::artifact::fetch_failed),
        help(
            "check the network and the proxy settings, or set CHAOSRUN_DEBIAN_MIRROR to a \
             Debian mirror; cached artifacts need no network (see `chaosrun artifact list`)"
        )
    )]
    Fetch {
        /// The failed operation.
        action: String,
        /// The reason, or the last lines of apt's output.
        output: String,
    },
    /// A kernel package lacks an expected file or dependency.
    #[error("the package `{package}` has no {wanted}")]
    #[diagnostic(
        code(chaosrun::artifact::bad_package),
        help(
            "the package has an unknown layout; choose another kernel version or package, or \
             give the path of a kernel"
        )
    )]
    BadPackage {
        /// The package's name.
        package: String,
        /// The missing content.
        wanted: String,
    },
    /// An external build tool failed.
    #[error("{step} failed:\n{output}")]
    #[diagnostic(
        code(chaosrun::artifact::build_failed),
        help("the full output is in {}", log.display())
    )]
    Build {
        /// The failed step.
        step: String,
        /// The last lines of its output.
        output: String,
        /// The file with the full output.
        log: PathBuf,
    },
    /// An untrusted plan needs a command whose output is not cached.
    #[error("a guest needs the output of `{command}`, which is not in the cache")]
    #[diagnostic(
        code(chaosrun::artifact::not_run),
        help(
            "commands in recordings are not run, because recordings are untrusted. Run the \
             recording's scenario on this host first, or ask its author to use `chaosrun \
             pack`"
        )
    )]
    NotRun {
        /// The command that was refused.
        command: String,
    },
    /// A build step succeeded without creating its output.
    #[error("`{command}` succeeded but created nothing at $OUT")]
    #[diagnostic(
        code(chaosrun::artifact::nothing_made),
        help("the command must create a file or a directory at $OUT, e.g. `go build -o $OUT .`")
    )]
    NothingMade {
        /// The build step's command.
        command: String,
    },
    /// A crate's manifest or sources cannot be read.
    #[error("the crate `{}` cannot be built: {why}", dir.display())]
    #[diagnostic(
        code(chaosrun::artifact::bad_crate),
        help("give the directory of a package, which contains its Cargo.toml")
    )]
    BadCrate {
        /// The crate's directory.
        dir: PathBuf,
        /// The reason.
        why: String,
    },
    /// cargo failed.
    #[error("cargo cannot build `{bin}`:\n{output}")]
    #[diagnostic(
        code(chaosrun::artifact::cargo_failed),
        help("cargo's full output is in {}", log.display())
    )]
    Cargo {
        /// The binary to build.
        bin: String,
        /// cargo's output, starting at the first error.
        output: String,
        /// The file with the full output.
        log: PathBuf,
    },
    /// A kernel lacks a driver that a node needs.
    #[error("the kernel has no module `{module}` below `{}`, and it is not built in", directory.display())]
    #[diagnostic(
        code(chaosrun::artifact::no_module),
        help(
            "check the module's name; `kernel \"debian\" package=\"linux-image-amd64\"` has \
             more modules than the cloud kernel, and `tiny` has the drivers that nodes need \
             built in"
        )
    )]
    NoModule {
        /// The missing module.
        module: String,
        /// The kernel's module directory.
        directory: PathBuf,
    },
    /// The plan was compiled with another kernel of the same name.
    #[error(
        "the kernel `{name}` on this host differs from the one that the plan was compiled with"
    )]
    #[diagnostic(
        code(chaosrun::artifact::other_kernel),
        help("compile the plan again, copy the original kernel into the cache, or give its path")
    )]
    OtherKernel {
        /// The kernel's name.
        name: String,
    },
    /// The plan names a file by hash, and no path on this host is known for it.
    #[error("cannot locate {kind} with the hash {hash} on this host")]
    #[diagnostic(
        code(chaosrun::artifact::no_origin),
        help("compile the plan from its scenario, which names the file by path")
    )]
    NoOrigin {
        /// The kind of file, with an article, as in "a kernel".
        kind: String,
        /// The file's hexadecimal hash.
        hash: String,
    },
    /// A program is not an x86-64 executable, or needs a loader or interpreter that the node lacks.
    #[error("the program of the guest `{guest}` cannot be used: {why}")]
    #[diagnostic(
        code(chaosrun::artifact::bad_program),
        help(
            "give a static x86-64 executable, or a directory tree with the program and its \
             dependencies"
        )
    )]
    BadProgram {
        /// The guest's name.
        guest: String,
        /// The reason.
        why: String,
    },
    /// A guest with a root file system has no valid command.
    #[error("the guest `{guest}` has no program to start: {why}")]
    #[diagnostic(
        code(chaosrun::artifact::no_command),
        help("add `command \"/usr/bin/app\"` to the guest")
    )]
    NoCommand {
        /// The guest's name.
        guest: String,
        /// The reason.
        why: String,
    },
    /// A container image is invalid or unsupported.
    #[error("{image} cannot be used as a container image: {why}")]
    #[diagnostic(
        code(chaosrun::artifact::container),
        help("create one with `docker save app -o app.tar`, podman or skopeo")
    )]
    Container {
        /// The image, as in `` `app.tar` ``.
        image: String,
        /// The reason.
        why: String,
    },
    /// The kernel lacks the drivers for a root file system on a disk.
    #[error(
        "the node `{node}` cannot have its root file system on a disk with the kernel `{kernel}`"
    )]
    #[diagnostic(
        code(chaosrun::artifact::no_root_on_disk),
        help(
            "a root disk needs squashfs and overlayfs, which Debian's kernels have: use \
             `kernel \"debian\"`"
        )
    )]
    NoRootOnDisk {
        /// The node's name.
        node: String,
        /// The kernel's name.
        kernel: String,
    },
    /// The node has too little memory to unpack its initrd.
    #[error(
        "the node `{node}` has {memory_bytes} bytes of memory, too little for its initial RAM disk \
         of {initrd_bytes} bytes"
    )]
    #[diagnostic(
        code(chaosrun::artifact::memory),
        help(
            "give the node more `memory`, about three times the size of its files, or use a \
             Debian kernel, which puts large files on a disk unless the guest has `root \
             \"memory\"`"
        )
    )]
    Memory {
        /// The node's name.
        node: String,
        /// The size of the node's memory.
        memory_bytes: u64,
        /// The size of the initrd.
        initrd_bytes: u64,
    },
    /// The initrd cannot be built.
    #[error(transparent)]
    #[diagnostic(transparent)]
    Initrd(#[from] super::initrd::InitrdError),
}

impl ArtifactError {
    /// The missing package as a scenario spells it, if this error is about one.
    pub fn missing_package(&self) -> Option<String> {
        match self {
            Self::NoPackage { package, .. } | Self::NoSuite { package, .. } => {
                Some(package.clone())
            }
            Self::NoVersion {
                package, wanted, ..
            } => Some(format!("{package}={wanted}")),
            _ => None,
        }
    }

    /// Returns an adapter for `map_err` that adds the operation and the path to an I/O error.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }
}

/// The last lines of a program's output, for an error message.
pub(super) fn tail(output: &str) -> String {
    const LINES: usize = 12;
    let lines: Vec<&str> = output
        .lines()
        .filter(|line| !line.trim().is_empty())
        .collect();
    let start = lines.len().saturating_sub(LINES);
    lines[start..]
        .iter()
        .map(|line| format!("  {line}\n"))
        .collect()
}
