//! The links to shared libraries that a package leaves to `ldconfig`. They are added to node images, because
//! recordings of older machine models depend on the hash of a tree without them.

use std::fs;
use std::path::Path;

/// The absolute path and the target of each link that the tree's `ld.so.cache` names and the tree lacks.
pub(crate) fn missing_library_links(root: &Path) -> Vec<(String, String)> {
    let cache = fs::read(root.join("etc/ld.so.cache")).unwrap_or_default();
    // Its string table has the path of each library, with the SONAME as the file name.
    let strings = cache.split(|byte| *byte == 0).flat_map(str::from_utf8);
    let missing = strings.filter_map(|link| {
        let path = root.join(link.strip_prefix('/').filter(|it| it.contains(".so"))?);
        path.symlink_metadata().err()?;
        let prefix = format!("{}.", path.file_name()?.display());
        let names = fs::read_dir(path.parent()?)
            .ok()?
            .flatten()
            .flat_map(|it| it.file_name().into_string());
        Some((
            link.to_owned(),
            names.filter(|name| name.starts_with(&prefix)).max()?,
        ))
    });
    missing.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cached_name_without_a_file_is_linked() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for dir in ["etc", "lib"] {
            fs::create_dir(root.join(dir)).unwrap();
        }
        for name in ["a.so.1.2", "a.so.10", "b.so.1", "b.so.1.2", "c.so.1.2"] {
            fs::write(root.join("lib").join(name), "").unwrap();
        }
        fs::write(
            root.join("etc/ld.so.cache"),
            b"\xff\0/\0/lib/a.so.1\0/lib/b.so.1\0",
        )
        .unwrap();
        assert_eq!(
            missing_library_links(root),
            [("/lib/a.so.1".into(), "a.so.1.2".into())]
        );
    }
}
