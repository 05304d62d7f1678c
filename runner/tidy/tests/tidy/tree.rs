//! Rule: the repository has no symbolic links, and only known entries at its top level.

use std::collections::BTreeSet;

use crate::Finding;
use crate::sources::Sources;

const TOP_LEVEL: &[&str] = &[
    ".cargo",
    ".ci",
    ".github",
    ".gitignore",
    ".justfile",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "clippy.toml",
    "docs",
    "flake.lock",
    "flake.nix",
    "guests",
    "runner",
    "scenarios",
    "schemas",
    "sdk",
    "vmm",
];

/// Reports each link, and each unknown top-level entry once.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let finding = |path: &str, what: &str, advice: &str| Finding {
        rule: "tree",
        path: path.to_owned(),
        line: 0,
        what: what.to_owned(),
        advice: advice.to_owned(),
    };
    let links = sources.all().filter(|file| file.is_link);
    let links = links.map(|file| {
        finding(
            &file.path,
            "link",
            "delete it; not every checkout keeps links",
        )
    });
    let entries = BTreeSet::from_iter(sources.all().filter_map(|file| file.path.split('/').next()));
    let unknown = entries.into_iter().filter(|name| !TOP_LEVEL.contains(name));
    let advice = "delete or move it, or add it to `TOP_LEVEL`";
    links
        .chain(unknown.map(|name| finding(name, "top-level entry", advice)))
        .collect()
}

#[test]
fn links_and_unknown_top_level_entries_are_found() {
    let root = tempfile::tempdir().unwrap();
    for name in [
        "README.md",
        "notes.txt",
        "docs/a.md",
        "old/a.md",
        "old/b.md",
    ] {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    for (link, target) in [
        ("docs/dangling", "missing"),
        ("docs/dir", ".."),
        ("docs/file", "a.md"),
    ] {
        std::os::unix::fs::symlink(target, root.path().join(link)).unwrap();
    }
    let found = findings(&Sources::of_directory(root.path()));
    assert_eq!(
        Vec::from_iter(found.iter().map(|finding| &finding.path)),
        ["docs/dangling", "docs/dir", "docs/file", "notes.txt", "old"]
    );
}
