//! How cargo is told to build a program for guests. chaosrun's build script has this file, too, and makes
//! chaosrun-init by it.
//!
//! The same sources give the same bytes, wherever the project and the folder for results are: paths are
//! replaced in what the compiler writes, and nothing of the caller's environment that changes the result
//! gets through.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What programs are built for.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// A program, and where it is built.
#[derive(Debug, Clone, Copy)]
pub struct Recipe<'a> {
    /// The package's folder.
    pub folder: &'a Path,
    /// The folder of its project, which has the `Cargo.lock`.
    pub root: &'a Path,
    /// Which of its binaries.
    pub bin: &'a str,
    /// The folder for what cargo makes.
    pub target: &'a Path,
    /// Whether it has symbols, lines and types for debuggers. Its code is the same.
    pub symbols: bool,
    /// What else the compiler is told.
    pub more: &'a [String],
}

impl Recipe<'_> {
    /// Has a command that starts cargo build the program.
    pub fn tell(&self, command: &mut Command) {
        clean_environment(command);
        command
            .current_dir(self.folder)
            .args(["build", "--release", "--target", TARGET, "--bin", self.bin])
            .args(["--color", "never"])
            .arg("--manifest-path")
            .arg(self.folder.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(self.target)
            .env("CARGO_ENCODED_RUSTFLAGS", self.flags().join("\x1f"))
            // Symbols would be copied by each node at each boot.
            .env(
                "CARGO_PROFILE_RELEASE_STRIP",
                if self.symbols { "none" } else { "symbols" },
            )
            .env(
                "CARGO_PROFILE_RELEASE_DEBUG",
                if self.symbols { "full" } else { "false" },
            )
            .env("CARGO_INCREMENTAL", "0")
            .env("SOURCE_DATE_EPOCH", "0");
    }

    /// Where cargo leaves it.
    pub fn made(&self) -> PathBuf {
        self.target.join(TARGET).join("release").join(self.bin)
    }

    /// The compiler's flags. Where several prefixes fit, the compiler takes the last one.
    fn flags(&self) -> Vec<String> {
        let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned()];
        let mut remap = |from: &Path, to: &str| {
            flags.push(format!("--remap-path-prefix={}={to}", from.display()));
        };
        if let Some(home) = cargo_home() {
            remap(&home, "/cargo");
        }
        remap(self.root, "/src");
        if !self.folder.starts_with(self.root) {
            remap(self.folder, "/src");
        }
        remap(self.target, "/target");
        flags.extend_from_slice(self.more);
        flags
    }
}

/// Takes away what the caller's environment says to cargo and the compiler, apart from where their
/// files and the registries are, and how many of them may run at a time.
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
