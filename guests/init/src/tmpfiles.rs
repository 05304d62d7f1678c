//! Creation of the directories that packages declare in tmpfiles.d(5). Only the `d` and `D` types
//! are supported.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use crate::report;

const CONFIG_DIRS: [&str; 2] = ["/usr/lib/tmpfiles.d", "/etc/tmpfiles.d"];

/// A directory from a tmpfiles.d line.
#[derive(Debug, PartialEq, Eq)]
struct DirectorySpec {
    path: String,
    mode: u32,
    user: String,
    group: String,
}

/// Creates the declared directories that do not exist.
pub fn create_all() {
    let mut files: Vec<PathBuf> = CONFIG_DIRS
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    files.sort();
    let texts = files
        .iter()
        .filter_map(|file| fs::read_to_string(file).ok());
    for wanted in texts.flat_map(|text| text.lines().filter_map(parse).collect::<Vec<_>>()) {
        if !Path::new(&wanted.path).exists() {
            report::attempt(format_args!("create {}", wanted.path), create(&wanted));
        }
    }
}

fn create(wanted: &DirectorySpec) -> io::Result<()> {
    fs::create_dir_all(&wanted.path)?;
    // Leave the owner unchanged for an unknown user, since no program on this node runs as that
    // user.
    let owner = (
        lookup_id("/etc/passwd", &wanted.user),
        lookup_id("/etc/group", &wanted.group),
    );
    chown(&wanted.path, owner.0, owner.1)?;
    fs::set_permissions(&wanted.path, fs::Permissions::from_mode(wanted.mode))
}

/// Parses a line that declares a directory, such as `d /run/mysqld 0755 mysql root -`.
fn parse(line: &str) -> Option<DirectorySpec> {
    let mut fields = line.split_whitespace();
    let kind = fields
        .next()?
        .trim_end_matches(['!', '-', '+', '=', '~', '^', '$']);
    let path = fields.next()?;
    // `%` starts a specifier, which only systemd can expand.
    if !["d", "D"].contains(&kind) || !path.starts_with('/') || path.contains('%') {
        return None;
    }
    let mut field = || fields.next().filter(|field| *field != "-");
    let mode = field().map(|mode| mode.trim_start_matches(['~', ':']));
    Some(DirectorySpec {
        path: path.to_owned(),
        mode: mode
            .and_then(|mode| u32::from_str_radix(mode, 8).ok())
            .unwrap_or(0o755),
        user: field().unwrap_or("root").to_owned(),
        group: field().unwrap_or("root").to_owned(),
    })
}

/// The ID for a name in a passwd(5) or group(5) file.
fn lookup_id(file: &str, name: &str) -> Option<u32> {
    let text = fs::read_to_string(file).ok()?;
    let line = text
        .lines()
        .find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_make_directories_count() {
        let wanted = |path: &str, mode, user: &str, group: &str| {
            let [path, user, group] = [path, user, group].map(str::to_owned);
            Some(DirectorySpec {
                path,
                mode,
                user,
                group,
            })
        };
        assert_eq!(
            parse("d /run/mysqld 0755 mysql root -"),
            wanted("/run/mysqld", 0o755, "mysql", "root")
        );
        assert_eq!(
            parse("D!  /run/x  -"),
            wanted("/run/x", 0o755, "root", "root")
        );
        for line in ["", "# d /run/x", "f /run/x", "d", "d /run/%u", "d run/x"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
