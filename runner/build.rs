//! Records the commit that is being built, and a hash of the code that determines results.

use std::env;
use std::path::Path;
use std::process::Command;

#[path = "../vmm/source_hash.rs"]
mod source_hash;

/// The sources that workers and shards must agree on, relative to this package.
const PROGRAM: &[&str] = &[
    "src",
    "artifact/src",
    "checkers/src",
    "faults/src",
    "judge/src",
    "language/src",
    "outcome/src",
    "policies/src",
    "simulator/src",
    "../sdk/protocol/src",
    "../vmm/src",
    "../vmm/chance/src",
    "../vmm/model/src",
    "../vmm/x86/src",
];

fn main() {
    source_hash::export("CHAOSRUN_PROGRAM", PROGRAM);
    let commit = commit(Path::new(".."));
    println!("cargo::rustc-env=CHAOSRUN_BUILD_COMMIT={commit}");
}

/// The commit that is being built, with `-changed` if the checkout has changes; empty if it is unknown.
fn commit(root: &Path) -> String {
    println!("cargo::rerun-if-env-changed=CHAOSRUN_COMMIT");
    // `.git` is not watched, because that would rebuild chaosrun after every commit.
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).current_dir(root).output();
        let output = output.ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };
    let checked_out = || {
        if !root.join(".git").exists() {
            return None;
        }
        let head = git(&["rev-parse", "--short=12", "HEAD"])?;
        let changes = git(&["--no-optional-locks", "status", "--porcelain", "-uno"])?;
        let mark = if changes.is_empty() { "" } else { "-changed" };
        Some(format!("{}{mark}", head.trim()))
    };
    let given = env::var("CHAOSRUN_COMMIT").ok();
    given.or_else(checked_out).unwrap_or_default()
}
