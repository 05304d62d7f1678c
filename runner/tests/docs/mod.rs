//! Tests of the repository's Markdown files: links resolve, named paths exist, and commands work.
//!
//! CONTRIBUTING.md describes the comments that control how a code block is tested.

mod commands;
mod links;
mod mentions;
mod page;
mod paths;
mod repository;

/// Fails with all problems at once, so that one run shows everything to fix.
#[track_caller]
fn assert_no_problems(problems: &[String]) {
    let count = problems.len();
    assert!(count == 0, "{count} problems:\n{}\n", problems.join("\n"));
}
