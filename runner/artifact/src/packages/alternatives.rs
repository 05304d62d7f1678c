//! Emulation of Debian's `update-alternatives`, which links a shared name such as `awk` to one of
//! several programs. The candidates are parsed from the packages' `postinst` scripts.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

/// One `update-alternatives --install` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Alternative {
    /// Pairs of absolute link and target. The first is the master link, which identifies the group.
    links: Vec<(PathBuf, PathBuf)>,
    /// The alternative with the highest priority is linked.
    priority: i64,
}

/// The alternatives that a script installs. Commands with shell variables or quotes are skipped.
pub(crate) fn parse_alternatives(script: &str) -> Vec<Alternative> {
    let joined = script.replace("\\\n", " ");
    let commands = joined.lines().filter(|l| l.contains("update-alternatives"));
    commands.filter_map(parse_install).collect()
}

/// `update-alternatives --install LINK NAME PATH PRIORITY --slave LINK NAME PATH ...`
fn parse_install(command: &str) -> Option<Alternative> {
    let mut words = command
        .split_whitespace()
        .skip_while(|word| *word != "--install")
        .skip(1);
    let mut links = vec![link(&mut words)?];
    let priority = words.next()?.parse().ok()?;
    while words.next() == Some("--slave") {
        links.push(link(&mut words)?);
    }
    Some(Alternative { links, priority })
}

fn link<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<(PathBuf, PathBuf)> {
    let (from, _name, to) = (words.next()?, words.next()?, words.next()?);
    Some((literal_path(from)?, literal_path(to)?))
}

/// Parses an absolute path without `..` or shell syntax.
fn literal_path(word: &str) -> Option<PathBuf> {
    let path = Path::new(word);
    let mut parts = path.components();
    let known = parts.next() == Some(Component::RootDir)
        && parts.all(|part| matches!(part, Component::Normal(_)))
        && !word.contains(['$', '"', '\'', '`', '*']);
    known.then(|| path.to_owned())
}

/// Creates the links of each group's best alternative in the tree at `root`, without replacing
/// existing files.
pub(super) fn link_best(root: &Path, alternatives: &[Alternative]) -> io::Result<()> {
    let mut best: BTreeMap<&Path, &Alternative> = BTreeMap::new();
    for alternative in alternatives {
        let own = best.entry(&alternative.links[0].0).or_insert(alternative);
        if alternative.priority > own.priority {
            *own = alternative;
        }
    }
    for (link, target) in best.values().flat_map(|alternative| &alternative.links) {
        // Skip missing targets, such as manual pages, which trees exclude.
        if fs::symlink_metadata(below(root, target)).is_ok() {
            link_to(root, &below(root, link), target)?;
        }
    }
    Ok(())
}

fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Creates a relative symbolic link, which resolves inside the tree on the host too.
fn link_to(root: &Path, link: &Path, target: &Path) -> io::Result<()> {
    if fs::symlink_metadata(link).is_ok() {
        return Ok(());
    }
    let dir = link.parent().unwrap_or(root);
    fs::create_dir_all(dir)?;
    // The parent may be a symbolic link, as `/bin` is.
    let (dir, root) = (dir.canonicalize()?, root.canonicalize()?);
    let Ok(inside) = dir.strip_prefix(root) else {
        return Ok(());
    };
    let up = inside.components().map(|_| OsStr::new(".."));
    let way = up.collect::<PathBuf>();
    symlink(below(&way, target), link)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An excerpt in the style of mawk's `postinst`.
    const MAWK: &str = "
if [ \"$1\" = configure ]; then
    update-alternatives \\
      --install /usr/bin/awk awk /usr/bin/mawk 5 \\
      --slave /usr/share/man/man1/awk.1.gz awk.1.gz /usr/share/man/man1/mawk.1.gz \\
      --slave /usr/bin/nawk nawk /usr/bin/mawk
fi
";

    #[test]
    fn the_highest_priority_wins() {
        let root = tempfile::tempdir().unwrap();
        for path in [
            "usr/bin/mawk",
            "usr/bin/gawk",
            "usr/bin/nc.openbsd",
            "usr/bin/vi",
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, path.file_name().unwrap().as_encoded_bytes()).unwrap();
        }
        symlink("usr/bin", root.path().join("bin")).unwrap();
        let scripts = [
            MAWK,
            "update-alternatives --install /usr/bin/awk awk /usr/bin/gawk 10",
            "update-alternatives --install /bin/nc nc /bin/nc.openbsd 50 \
             --slave /bin/netcat netcat /bin/nc.openbsd",
            "update-alternatives --install /usr/bin/vi vi /usr/bin/gawk 99",
            "update-alternatives --install /usr/bin/$tool $tool $basedir/bin/$tool 1",
            "update-alternatives --install /../up up /usr/bin/gawk 1",
            "update-alternatives --remove awk /usr/bin/mawk",
        ];
        let alternatives: Vec<Alternative> = scripts
            .iter()
            .flat_map(|script| parse_alternatives(script))
            .collect();
        assert_eq!(alternatives.len(), 4);
        link_best(root.path(), &alternatives).unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).ok();
        let found =
            ["awk", "nawk", "nc", "netcat", "vi"].map(|name| read(&format!("usr/bin/{name}")));
        let expected = [
            Some("gawk"),
            None,
            Some("nc.openbsd"),
            Some("nc.openbsd"),
            Some("vi"),
        ];
        assert_eq!(found, expected.map(|name| name.map(str::to_owned)));
    }
}
