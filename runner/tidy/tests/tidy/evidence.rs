//! Rule: a scenario that is evidence for a bug pins its machine model and has a small lock, so that it still
//! gives the same runs after updates of chaosrun and Debian. A benchmark has only the lock, because it
//! measures each build with its newest model.
//!
//! `chaosrun check` verifies that a lock has everything that its scenario needs.

use crate::Finding;
use crate::sources::{File, Sources};

const BENCHMARKS: &str = "scenarios/benchmark/";
/// All scenarios of one of these systems include its `cluster.kdl`, and so use that file's lock.
const BLIND: &str = "scenarios/benchmark/blind/";
/// These stacks have no packages, and their images are made when they run.
const APPLICATIONS: &str = "scenarios/benchmark/applications/";
const DIRECTORIES: &[&str] = &["scenarios/found/", "scenarios/published/", BENCHMARKS];

/// The size limit of a lock, in bytes.
const LOCK_LIMIT: usize = 16 << 10;

pub fn findings(sources: &Sources) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut report = |file: &File, what: &str, advice: String| {
        found.push(Finding {
            rule: "evidence",
            path: file.path.clone(),
            line: 0,
            what: what.to_owned(),
            advice,
        });
    };
    for file in sources
        .all()
        .filter(|file| DIRECTORIES.iter().any(|dir| file.path.starts_with(dir)))
    {
        if let Some(scenario) = file.path.strip_suffix(".kdl.lock") {
            if sources.get(&format!("{scenario}.kdl")).is_none() {
                report(file, "unused lock", "delete it".to_owned());
            } else if file.text.len() > LOCK_LIMIT {
                report(
                    file,
                    "large lock",
                    format!("use fewer packages (limit {LOCK_LIMIT} bytes)"),
                );
            }
        } else if is_scenario(file) && !file.path.starts_with(APPLICATIONS) {
            let shares_lock = file.path.starts_with(BLIND) && !file.path.ends_with("/cluster.kdl");
            if !shares_lock && sources.get(&format!("{}.lock", file.path)).is_none() {
                report(
                    file,
                    "no lock",
                    format!("run `chaosrun lock {}`", file.path),
                );
            }
            // With this indentation, the key belongs to the scenario and not to a checker.
            let mut values = file
                .text
                .lines()
                .filter_map(|line| line.strip_prefix("    model "));
            let is_pinned =
                values.any(|value| value.starts_with(|first: char| first.is_ascii_digit()));
            if !is_pinned && !file.path.starts_with(BENCHMARKS) {
                report(file, "no machine model", "add `model N`".to_owned());
            }
        }
    }
    found
}

/// A fragment for `include` has no name.
fn is_scenario(file: &File) -> bool {
    let mut headers = file
        .text
        .lines()
        .filter_map(|line| line.strip_prefix("scenario "));
    file.path.ends_with(".kdl") && headers.any(|rest| !rest.starts_with("schema="))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(files: &[(&str, &str)]) -> Vec<String> {
        let found = findings(&Sources::sample(files));
        found.into_iter().map(|finding| finding.what).collect()
    }

    const FILE: &str = "scenarios/published/a.kdl";
    const LOCK: &str = "scenarios/published/a.kdl.lock";
    const PINNED: &str = "scenario \"a\" schema=1 {\n    model 3\n}";

    #[test]
    fn a_scenario_needs_a_model_and_a_small_lock() {
        assert_eq!(problems(&[(FILE, PINNED), (LOCK, "")]), [""; 0]);
        assert_eq!(problems(&[(FILE, PINNED)]), ["no lock"]);
        assert_eq!(problems(&[(LOCK, "")]), ["unused lock"]);
        let large = "a".repeat(LOCK_LIMIT + 1);
        assert_eq!(problems(&[(FILE, PINNED), (LOCK, &large)]), ["large lock"]);
        let unpinned = "scenario a schema=1 {\n    // model 3\n    history { model \"set\" }\n}";
        assert_eq!(
            problems(&[(FILE, unpinned), (LOCK, "")]),
            ["no machine model"]
        );
    }

    #[test]
    fn a_benchmark_needs_only_a_lock() {
        let file = ("scenarios/benchmark/a.kdl", "scenario a schema=1 {}");
        assert_eq!(problems(&[file]), ["no lock"]);
    }

    #[test]
    fn fragments_and_examples_need_neither() {
        let unpinned = PINNED.replace("model 3", "");
        assert_eq!(
            problems(&[
                (FILE, "scenario schema=1 {}"),
                ("scenarios/a.kdl", &unpinned)
            ]),
            [""; 0]
        );
    }
}
