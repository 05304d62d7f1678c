//! Normalization of file names for CI annotations.

/// Removes `.` and `..` components from `file`. GitHub compares annotation paths with repository
/// paths as plain text.
#[must_use]
pub fn repository_path(file: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let root = if file.starts_with('/') { "/" } else { "" };
    format!("{root}{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::repository_path;

    #[test]
    fn annotation_paths_are_normalized() {
        for (file, expected) in [
            ("./s.kdl", "s.kdl"),
            (".//tests/./s.kdl", "tests/s.kdl"),
            ("./bugs/../include/base.kdl", "include/base.kdl"),
            ("../../s.kdl", "../../s.kdl"),
            ("/src/./s.kdl", "/src/s.kdl"),
        ] {
            assert_eq!(repository_path(file), expected);
        }
    }
}
