//! Recognition of chaosrun's files in an output directory that has no manifest. Releases up to
//! 678e370 wrote none, and some CI systems drop hidden files when they copy a directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use super::{DOCUMENTS, RUN_FILES, SCENARIO, SEARCH_FILES};
use crate::explore::checkpoint;

/// The files in `dir` that chaosrun wrote, judging by their names and the layout.
pub(super) fn files_without_manifest(dir: &Path) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    if !has_results(dir) {
        return files;
    }
    let of_command = [super::COMMAND_FILE, super::PENDING_FILE];
    let fixed = [DOCUMENTS, RUN_FILES, SEARCH_FILES, &of_command].concat();
    files.extend(fixed.into_iter().map(str::to_owned));
    if dir.parent().is_some_and(|it| it.ends_with("findings")) {
        files.insert(SCENARIO.to_owned());
    }
    files.extend(list(dir, "").filter(|name| name.ends_with(".pcapng")));
    files.extend(list(dir, "findings/").filter(|name| {
        let number = name["findings/".len()..].strip_suffix(".json");
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }));
    for console in list(dir, "consoles/") {
        let Some(node) = console["consoles/".len()..].strip_suffix(".log") else {
            continue;
        };
        let mut pending = vec![format!("files/{node}")];
        while let Some(name) = pending.pop() {
            match fs::symlink_metadata(dir.join(&name)) {
                Ok(found) if found.is_dir() => pending.extend(list(dir, &format!("{name}/"))),
                _ => drop(files.insert(name)),
            }
        }
        files.insert(console);
    }
    files
}

/// Whether a run, sweep or search has written to this directory.
pub(super) fn has_results(dir: &Path) -> bool {
    let starts_with = |name: &str, text: &str| {
        let (path, mut start) = (dir.join(name), Vec::new());
        if path.is_file() {
            let _ = File::open(path).and_then(|file| file.take(256).read_to_end(&mut start));
        }
        String::from_utf8_lossy(&start).contains(text)
    };
    starts_with("report.json", "\"chaosrun_version\"")
        || starts_with(checkpoint::FILE_NAME, "\"chaosrun\"")
        || starts_with(crate::dashboard::runs::PROGRESS_FILE, "\"runs\"")
            && dir.join(".gitignore").exists()
        || ["consoles", "events.jsonl"]
            .iter()
            .all(|name| dir.join(name).exists())
            && starts_with("events.jsonl", "\"vtime_ns\"")
}

/// Lists the entries of the subdirectory `prefix`, as paths that start with `prefix`.
fn list(dir: &Path, prefix: &str) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir.join(prefix))
        .into_iter()
        .flatten()
        .flatten();
    let prefix = prefix.to_owned();
    entries.filter_map(move |entry| Some(format!("{prefix}{}", entry.file_name().to_str()?)))
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::super::manifest::OutputManifest;
    use super::*;

    #[test]
    fn an_old_directory_is_adopted_without_the_users_files() {
        let dir = tempfile::tempdir().unwrap();
        let ours = [
            "command.json",
            "consoles/n1.log",
            "files/n1/var/log",
            "findings/001.json",
        ];
        let theirs = [
            "files/thesis.txt",
            "findings/audit.json",
            "scenario.kdl",
            "notes",
        ];
        for name in ours.iter().chain(&theirs) {
            write_file(dir.path().join(name), "text");
        }
        fs::write(dir.path().join("report.json"), r#"{"tests": 3}"#).unwrap();
        assert!(files_without_manifest(dir.path()).is_empty());
        fs::write(
            dir.path().join("report.json"),
            r#"{"chaosrun_version": "0.1.0"}"#,
        )
        .unwrap();
        let manifest = OutputManifest::open(dir.path()).unwrap();
        assert_eq!(ours.map(|name| manifest.owns(name)), [true; 4]);
        assert_eq!(theirs.map(|name| manifest.is_foreign(name)), [true; 4]);
    }
}
