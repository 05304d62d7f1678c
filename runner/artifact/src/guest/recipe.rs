//! The cargo invocation for reproducible, static guest programs. The build script includes this
//! file to build chaosrun-init the same way.
//!
//! The same sources give the same bytes wherever the project and the target directory are: paths
//! are remapped in the compiler's output, and environment variables that would affect the build are
//! removed.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The target triple of guest programs.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// The cargo profile of guests, in a workspace that defines it. Others are built with `release`.
pub const GUEST_PROFILE: &str = "chaosrun";

/// The settings of one cargo build.
#[derive(Debug, Clone, Copy)]
pub struct CargoRecipe<'a> {
    /// The package's directory.
    pub package_dir: &'a Path,
    /// The workspace root, which has the `Cargo.lock`.
    pub root: &'a Path,
    /// The name of the binary target.
    pub bin: &'a str,
    /// The name of the cargo profile.
    pub profile: &'a str,
    /// cargo's target directory.
    pub target: &'a Path,
    /// Whether to include debug information. The machine code is the same either way.
    pub symbols: bool,
    /// Additional rustc flags.
    pub extra_flags: &'a [String],
}

impl CargoRecipe<'_> {
    /// Adds the arguments and environment of this build to a `cargo` command.
    pub fn configure(&self, command: &mut Command) {
        let setting = |key: &str| format!("CARGO_PROFILE_{}_{key}", self.profile.to_uppercase());
        clean_environment(command);
        command
            .current_dir(self.package_dir)
            .args(["build", "--profile", self.profile])
            .args(["--target", TARGET, "--bin", self.bin])
            .args(["--color", "never"])
            .arg("--manifest-path")
            .arg(self.package_dir.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(self.target)
            .env("CARGO_ENCODED_RUSTFLAGS", self.flags().join("\x1f"))
            // Every node would copy the symbols at every boot.
            .env(
                setting("STRIP"),
                if self.symbols { "none" } else { "symbols" },
            )
            .env(
                setting("DEBUG"),
                if self.symbols { "full" } else { "false" },
            )
            .env("CARGO_INCREMENTAL", "0")
            .env("SOURCE_DATE_EPOCH", "0");
    }

    /// The path of the built executable.
    pub fn executable(&self) -> PathBuf {
        self.target.join(TARGET).join(self.profile).join(self.bin)
    }

    /// The rustc flags. If several remapped prefixes match, rustc uses the last one.
    fn flags(&self) -> Vec<String> {
        let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned()];
        let mut remap = |from: &Path, to: &str| {
            flags.push(format!("--remap-path-prefix={}={to}", from.display()));
        };
        if let Some(home) = cargo_home() {
            remap(&home, "/cargo");
        }
        remap(self.root, "/src");
        if !self.package_dir.starts_with(self.root) {
            remap(self.package_dir, "/src");
        }
        remap(self.target, "/target");
        flags.extend_from_slice(self.extra_flags);
        flags
    }
}

/// The file name of the library that Antithesis's SDKs load.
pub const VOIDSTAR_FILE: &str = "libvoidstar.so";

/// Makes a `rustc` command build [`VOIDSTAR_FILE`] from the workspace at `root` into the directory `out`.
/// The crate has no dependencies, and cargo cannot set the panic strategy of a single package.
pub fn configure_voidstar(command: &mut Command, root: &Path, out: &Path) {
    clean_environment(command);
    command
        .current_dir(root)
        .args([
            "sdk/voidstar/src/lib.rs",
            "--edition=2024",
            "--target",
            TARGET,
        ])
        .args([
            "--crate-name=voidstar",
            "--crate-type=cdylib",
            "-Cpanic=abort",
        ])
        .args(["-Copt-level=3", "-Ccodegen-units=1", "-Cstrip=symbols"])
        .arg(format!(
            "-Clink-args=-nostdlib -Wl,-z,defs,-soname,{VOIDSTAR_FILE}"
        ))
        .arg("--out-dir")
        .arg(out);
}

/// Removes the caller's cargo and rustc variables from a command's environment, except those for
/// cargo's home, registries, the network and the jobserver.
pub fn clean_environment(command: &mut Command) {
    const KEPT: &[&str] = &[
        "CARGO_HOME",
        "CARGO_HTTP_",
        "CARGO_MAKEFLAGS",
        "CARGO_NET_",
        "CARGO_REGISTR",
        "CARGO_SOURCE_",
    ];
    for (name, _) in env::vars_os() {
        let Some(text) = name.to_str() else { continue };
        let foreign = text.starts_with("CARGO") || text.starts_with("RUSTC") || text == "RUSTFLAGS";
        if foreign && !KEPT.iter().any(|kept| text.starts_with(kept)) {
            command.env_remove(name);
        }
    }
}

fn cargo_home() -> Option<PathBuf> {
    let named = env::var_os("CARGO_HOME").map(PathBuf::from);
    named.or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".cargo")))
}
