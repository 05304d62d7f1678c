//! Builds chaosrun-init, the first process of guests, which is a part of chaosrun: so whoever runs scenarios
//! needs no Rust, and init is always the one that fits. The SDK's sources are a part of it for the same
//! reason.
//!
//! Where a static program can't be made like that, `CHAOSRUN_INIT` is the path of one that was built before.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

#[path = "src/artifact/guest/recipe.rs"]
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

/// The sources of chaosrun itself, relative to the project's folder.
const PROGRAM: &[&str] = &[
    "runner/src",
    "runner/judge/src",
    "runner/language/src",
    "vmm/src",
    "vmm/chance/src",
    "vmm/x86/src",
];

/// What makes a world of a plan and tells it what to do, relative to the package.
const DRIVING: &str = "src/run";

fn main() {
    let variable = |name: &str| env::var_os(name).expect("cargo sets it");
    let package = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    let root = package
        .parent()
        .expect("the package is inside of the project");
    // Checkouts may share a folder for what they build.
    println!("cargo::rerun-if-env-changed=CARGO_MANIFEST_DIR");
    println!("cargo::rerun-if-changed=src/artifact/guest/recipe.rs");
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
    println!("cargo::rustc-env=CHAOSRUN_BUILD_COMMIT={}", commit(root));
    let mut hasher = DefaultHasher::new();
    println!("cargo::rerun-if-changed={DRIVING}");
    for file in files(vec![package.join(DRIVING)]) {
        fs::read(file).expect("it is there").hash(&mut hasher);
    }
    println!("cargo::rustc-env=CHAOSRUN_DRIVING={:016x}", hasher.finish());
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

/// The commit that is being built, with `-changed` if the checkout has changes; empty if it is unknown.
fn commit(root: &Path) -> String {
    println!("cargo::rerun-if-env-changed=CHAOSRUN_COMMIT");
    // Watching `.git` would rebuild chaosrun after every commit. It is asked when the sources change.
    for part in PROGRAM {
        println!("cargo::rerun-if-changed={}", root.join(part).display());
    }
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).current_dir(root).output();
        let output = output.ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };
    let checked_out = || {
        root.join(".git").exists().then_some(())?;
        let head = git(&["rev-parse", "--short=12", "HEAD"])?;
        let changes = git(&["--no-optional-locks", "status", "--porcelain", "-uno"])?;
        let mark = if changes.is_empty() { "" } else { "-changed" };
        Some(format!("{}{mark}", head.trim()))
    };
    let given = env::var("CHAOSRUN_COMMIT").ok();
    given.or_else(checked_out).unwrap_or_default()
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
