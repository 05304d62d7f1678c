//! Builds and embeds chaosrun-init, the first process of every guest, and embeds the SDK's sources. Users
//! therefore need no Rust toolchain to run scenarios, and init always matches the host side.
//!
//! Set `CHAOSRUN_INIT` to the path of a prebuilt init where a static x86-64 program cannot be built here.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// A build script cannot depend on its own crate, and init must be built like any other guest.
#[path = "src/guest/recipe.rs"]
mod recipe;

use recipe::Recipe;

/// What decides the program, relative to the project's folder.
const PARTS: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "guests/init/Cargo.toml",
    "guests/init/src",
    "sdk/Cargo.toml",
    "sdk/src",
    "sdk/protocol/Cargo.toml",
    "sdk/protocol/src",
];

fn main() {
    let variable = |name: &str| env::var_os(name).expect("cargo sets it");
    let package = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    let root = package
        .ancestors()
        .nth(2)
        .expect("the package is inside of the project");
    // Checkouts may share a folder for what they build.
    println!("cargo::rerun-if-env-changed=CARGO_MANIFEST_DIR");
    println!("cargo::rerun-if-changed=src/guest/recipe.rs");
    for part in PARTS {
        println!("cargo::rerun-if-changed={}", root.join(part).display());
    }
    println!("cargo::rerun-if-env-changed=CHAOSRUN_INIT");
    let out = PathBuf::from(variable("OUT_DIR"));
    let made = match env::var_os("CHAOSRUN_INIT") {
        Some(path) => PathBuf::from(path),
        None => build(root, &out.join("init")),
    };
    let program = fs::read(&made).expect("it is there");
    fs::write(out.join("chaosrun-init"), program).expect("OUT_DIR can be written");
    fs::write(out.join("sdk.rs"), sdk(root)).expect("OUT_DIR can be written");
    let sources = embedded(root, PARTS.iter().copied());
    fs::write(out.join("init.rs"), sources).expect("OUT_DIR can be written");
}

/// These files and those below these folders, in the order of their paths.
fn files(mut open: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    while let Some(path) = open.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => open.extend(entries.map(|entry| entry.expect("it is there").path())),
            Err(_) => files.push(path),
        }
    }
    files.sort();
    files
}

/// What `chaosrun new` gives to projects of the SDK, as [`embedded`] returns it.
fn sdk(root: &Path) -> String {
    let sources = PARTS.iter().filter(|part| part.starts_with("sdk/"));
    let others = ["Cargo.toml", "LICENSE-APACHE", "LICENSE-MIT"];
    embedded(root, sources.copied().chain(others))
}

/// A Rust expression for the files of these parts: a list of their paths below `root`, with contents.
fn embedded<'a>(root: &Path, parts: impl Iterator<Item = &'a str>) -> String {
    let files = files(parts.map(|part| root.join(part)).collect());
    let entries = files.iter().map(|path| {
        let place = path.strip_prefix(root).expect("it is below");
        format!("({place:?}, include_str!({path:?})),\n")
    });
    format!("&[\n{}]", entries.collect::<String>())
}

/// Builds the program and tells where it is.
fn build(root: &Path, target: &Path) -> PathBuf {
    let variable = |name: &str| env::var_os(name).expect("cargo sets it");
    let recipe = Recipe {
        more: &[],
        folder: &root.join("guests/init"),
        root,
        bin: "chaosrun-init",
        target,
        symbols: false,
    };
    let mut command = Command::new(variable("CARGO"));
    recipe.tell(&mut command);
    let status = command.env("RUSTC", variable("RUSTC")).status();
    assert!(
        status.is_ok_and(|status| status.success()),
        "chaosrun-init, a static program for x86-64 Linux, cannot be built; what cargo says is above"
    );
    recipe.made()
}
