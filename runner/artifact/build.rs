//! Build script that builds and embeds chaosrun-init, chaosrun-guest and libvoidstar.so, and embeds the SDK's
//! sources. Users therefore need no Rust toolchain for them, and they always match the host side.
//!
//! On hosts that cannot build a static x86-64 program, set `CHAOSRUN_INIT` to the path of a prebuilt init,
//! and put a prebuilt `chaosrun-guest` in the same directory. A `libvoidstar.so` there is used too.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// A build script cannot depend on its own crate, and init must be built like any other guest.
#[path = "src/guest/recipe.rs"]
mod recipe;

use recipe::{CargoRecipe, GUEST_PROFILE, VOIDSTAR_FILE};

/// The inputs of the embedded programs, relative to the workspace root.
const PARTS: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "guests/init/Cargo.toml",
    "guests/init/src",
    "guests/tools/Cargo.toml",
    "guests/tools/src",
    "sdk/Cargo.toml",
    "sdk/src",
    "sdk/protocol/Cargo.toml",
    "sdk/protocol/src",
    VOIDSTAR_SOURCES,
];

const VOIDSTAR_SOURCES: &str = "sdk/voidstar/src";

/// Sources that are only embedded: the workload program is built on first use.
const DEFERRED_PARTS: &[&str] = &[
    "guests/workload/Cargo.toml",
    "guests/workload/Cargo.lock",
    "guests/workload/src",
    "sdk/helpers/chaosrun.py",
    "sdk/helpers/chaosrun_lite.h",
];

/// The directory with the sources of each released machine model, as `model-N.tar.zst`.
const RELEASED: &str = "guests/init/released";

fn main() {
    let variable = |name: &str| env::var_os(name).expect("cargo sets this variable");
    let package = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    let root = package
        .ancestors()
        .nth(2)
        .expect("the package is inside the workspace");
    // No output names the checkout's path, so that a clone elsewhere can reuse the build.
    println!("cargo::rerun-if-changed=src/guest/recipe.rs");
    for part in PARTS.iter().chain(DEFERRED_PARTS).chain([&RELEASED]) {
        println!("cargo::rerun-if-changed=../../{part}");
    }
    println!("cargo::rerun-if-env-changed=CHAOSRUN_INIT");
    let out = PathBuf::from(variable("OUT_DIR"));
    let init = env::var_os("CHAOSRUN_INIT").map(PathBuf::from);
    let [tool, voidstar] = ["chaosrun-guest", VOIDSTAR_FILE]
        .map(|name| Some(init.as_ref()?.with_file_name(name)).filter(|path| path.is_file()));
    if let Some(prebuilt) = voidstar {
        let library = fs::read(prebuilt).expect("the library exists");
        fs::write(out.join(VOIDSTAR_FILE), library).expect("OUT_DIR can be written");
    } else {
        let mut command = Command::new(variable("RUSTC"));
        recipe::configure_voidstar(&mut command, root, &out);
        assert!(
            command.status().is_ok_and(|status| status.success()),
            "cannot build {VOIDSTAR_FILE} for x86-64 Linux; see rustc's output above"
        );
    }
    for (bin, package, prebuilt) in [
        ("chaosrun-init", "guests/init", init),
        ("chaosrun-guest", "guests/tools", tool),
    ] {
        let path = prebuilt.unwrap_or_else(|| build(root, package, bin, &guest_target(&out)));
        let program = fs::read(&path).expect("the program exists");
        fs::write(out.join(bin), program).expect("OUT_DIR can be written");
    }
    fs::write(out.join("sdk.rs"), sdk(root)).expect("OUT_DIR can be written");
    let sources = embedded(root, PARTS.iter().chain(DEFERRED_PARTS).copied());
    fs::write(out.join("init.rs"), sources).expect("OUT_DIR can be written");
    fs::write(out.join("released.rs"), released(root, &out)).expect("OUT_DIR can be written");
}

/// The target directory of the embedded programs. It is beside `OUT_DIR`'s profile, so that clippy and other
/// profiles reuse them.
fn guest_target(out: &Path) -> PathBuf {
    let build = out.ancestors().find(|dir| dir.ends_with("build"));
    let target = build.and_then(|build| build.ancestors().nth(2));
    target.unwrap_or(out).join("guests")
}

/// A Rust expression that lists the contents of the released models' archives, starting with model 1.
fn released(root: &Path, out: &Path) -> String {
    let paths = (1..).map(|model| root.join(format!("{RELEASED}/model-{model}.tar.zst")));
    let entries = paths.take_while(|path| path.is_file()).map(|path| {
        let copy = out.join(path.file_name().expect("the path names a file"));
        let archive = fs::read(&path).expect("the archive is readable");
        fs::write(&copy, archive).expect("OUT_DIR can be written");
        format!("include_bytes!({copy:?}),\n")
    });
    format!("&[\n{}]", entries.collect::<String>())
}

/// The given files and all files below the given directories, sorted by path.
fn files(mut open: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    while let Some(path) = open.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => {
                open.extend(entries.map(|entry| entry.expect("the directory is readable").path()))
            }
            Err(_) => files.push(path),
        }
    }
    files.sort();
    files
}

/// The SDK files that `chaosrun new` copies into a project, in the format of [`embedded`].
fn sdk(root: &Path) -> String {
    let sources = PARTS
        .iter()
        .filter(|part| part.starts_with("sdk/") && **part != VOIDSTAR_SOURCES);
    let others = ["Cargo.toml", "LICENSE-APACHE", "LICENSE-MIT"];
    embedded(root, sources.copied().chain(others))
}

/// A Rust expression that lists the files of `parts` as pairs of path (relative to `root`) and
/// content.
fn embedded<'a>(root: &Path, parts: impl Iterator<Item = &'a str>) -> String {
    let files = files(parts.map(|part| root.join(part)).collect());
    let entries = files.iter().map(|path| {
        let place = path.strip_prefix(root).expect("the file is below the root");
        let text = fs::read_to_string(path).expect("the source is text");
        format!("({place:?}, {text:?}),\n")
    });
    format!("&[\n{}]", entries.collect::<String>())
}

/// Builds a guest program and returns the path of the executable.
fn build(root: &Path, package: &str, bin: &str, target: &Path) -> PathBuf {
    let variable = |name: &str| env::var_os(name).expect("cargo sets this variable");
    let recipe = CargoRecipe {
        extra_flags: &[],
        package_dir: &root.join(package),
        root,
        bin,
        profile: GUEST_PROFILE,
        target,
        symbols: false,
    };
    let mut command = Command::new(variable("CARGO"));
    recipe.configure(&mut command);
    let status = command.env("RUSTC", variable("RUSTC")).status();
    assert!(
        status.is_ok_and(|status| status.success()),
        "cannot build {bin} as a static x86-64 Linux program; see cargo's output above"
    );
    recipe.executable()
}
