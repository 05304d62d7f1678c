//! Recognises chaosrun's files in a folder without a manifest. Releases up to 678e370 wrote none, and
//! some CI systems leave out hidden files when they copy a folder.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use super::{DOCUMENTS, RUN_FILES, SCENARIO, SEARCH_FILES};
use crate::explore::saved;

/// The files that chaosrun wrote in `folder`, as far as its layout shows.
pub(super) fn files_without_manifest(folder: &Path) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    if !has_results(folder) {
        return files;
    }
    let fixed = [DOCUMENTS, RUN_FILES, SEARCH_FILES].concat();
    files.extend(fixed.into_iter().map(str::to_owned));
    if folder.parent().is_some_and(|it| it.ends_with("findings")) {
        files.insert(SCENARIO.to_owned());
    }
    files.extend(list(folder, "").filter(|name| name.ends_with(".pcapng")));
    files.extend(list(folder, "findings/").filter(|name| {
        let number = name["findings/".len()..].strip_suffix(".json");
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }));
    for console in list(folder, "consoles/") {
        let Some(node) = console["consoles/".len()..].strip_suffix(".log") else {
            continue;
        };
        let mut pending = vec![format!("files/{node}")];
        while let Some(name) = pending.pop() {
            match fs::symlink_metadata(folder.join(&name)) {
                Ok(found) if found.is_dir() => pending.extend(list(folder, &format!("{name}/"))),
                _ => drop(files.insert(name)),
            }
        }
        files.insert(console);
    }
    files
}

/// Whether a run, a sweep or a search has written to this folder.
pub(super) fn has_results(folder: &Path) -> bool {
    let starts_with = |name: &str, text: &str| {
        let (path, mut start) = (folder.join(name), Vec::new());
        if path.is_file() {
            let _ = File::open(path).and_then(|file| file.take(256).read_to_end(&mut start));
        }
        String::from_utf8_lossy(&start).contains(text)
    };
    starts_with("report.json", "\"chaosrun_version\"")
        || starts_with(saved::NAME, "\"chaosrun\"")
        || starts_with(crate::dashboard::runs::NAME, "\"runs\"")
            && folder.join(".gitignore").exists()
        || ["consoles", "events.jsonl"]
            .iter()
            .all(|name| folder.join(name).exists())
            && starts_with("events.jsonl", "\"vtime_ns\"")
}

/// The entries of the subfolder `prefix`, each with that prefix.
fn list(folder: &Path, prefix: &str) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(folder.join(prefix))
        .into_iter()
        .flatten()
        .flatten();
    let prefix = prefix.to_owned();
    entries.filter_map(move |entry| Some(format!("{prefix}{}", entry.file_name().to_str()?)))
}

#[cfg(test)]
mod tests {
    use super::super::manifest::Manifest;
    use super::*;

    #[test]
    fn a_released_folder_is_adopted_without_the_files_that_the_user_added() {
        let folder = tempfile::tempdir().unwrap();
        let ours = [
            "junit.xml",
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
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "text").unwrap();
        }
        fs::write(folder.path().join("report.json"), r#"{"tests": 3}"#).unwrap();
        assert!(files_without_manifest(folder.path()).is_empty());
        fs::write(
            folder.path().join("report.json"),
            r#"{"chaosrun_version": "0.1.0"}"#,
        )
        .unwrap();
        let manifest = Manifest::open(folder.path()).unwrap();
        assert_eq!(ours.map(|name| manifest.owns(name)), [true; 4]);
        assert_eq!(theirs.map(|name| manifest.is_foreign(name)), [true; 4]);
    }
}
