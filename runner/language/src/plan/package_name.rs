//! Validation of Debian package names and of the entries of a guest's package list.

/// Returns the reason why `name` is not a valid `package` or `package=version`, or `None` if it is
/// valid.
#[must_use]
pub fn name_problem(name: &str) -> Option<&'static str> {
    let (package, version) = match name.split_once('=') {
        Some((package, version)) => (package, Some(version)),
        None => (name, None),
    };
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if package.len() < 2 || !package.starts_with(plain) {
        return Some("a package name has at least two characters and starts with a-z or 0-9");
    }
    if !package.chars().all(|c| plain(c) || "+-.".contains(c)) {
        return Some("a package name contains only a-z, 0-9, `+`, `-` and `.`");
    }
    let in_version = |c: char| c.is_ascii_alphanumeric() || "+-.~:".contains(c);
    match version {
        Some(v) if v.is_empty() || !v.chars().all(in_version) => {
            Some("a version contains only letters, digits, `+`, `-`, `.`, `~` and `:`")
        }
        _ => None,
    }
}

/// Returns the reason why an entry of a package list is invalid, or `None` if it is valid. An entry
/// is a package name, or `-` followed by a package or an absolute path to exclude.
#[must_use]
pub fn entry_problem(entry: &str) -> Option<&'static str> {
    match entry.strip_prefix('-') {
        None => name_problem(entry),
        Some(path) if path.starts_with('/') => {
            let bad = path
                .split('/')
                .skip(1)
                .any(|part| ["", ".", ".."].contains(&part));
            bad.then_some("a path can't have empty, `.` or `..` components")
        }
        Some(name) => name_problem(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_be_options_or_paths() {
        for good in [
            "redis-server",
            "libstdc++6",
            "g++",
            "redis=5:7.0.15-1~deb12u10",
            "0ad",
        ] {
            assert_eq!(name_problem(good), None, "{good}");
        }
        for bad in [
            "",
            "-o",
            "a",
            "../x",
            "a b",
            "redis=",
            "redis=$(x)",
            "Redis",
            "redis=1=2",
        ] {
            assert!(name_problem(bad).is_some(), "{bad}");
        }
    }

    #[test]
    fn an_exclusion_is_a_package_or_a_path() {
        for good in ["redis-server", "-libllvm14", "-/usr/share/doc"] {
            assert_eq!(entry_problem(good), None, "{good}");
        }
        for bad in ["/usr", "-", "--x", "-/", "-/../x", "-/usr/", "-/a//b"] {
            assert!(entry_problem(bad).is_some(), "{bad}");
        }
    }
}
