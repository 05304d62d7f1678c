//! Creation of the users, groups and directories that systemd units need and that packages'
//! maintainer scripts would have created.

use std::fs;
use std::io;
use std::os::unix::fs::lchown;
use std::path::Path;

const UNIT_DIRS: [&str; 2] = ["/etc/systemd/system", "/usr/lib/systemd/system"];
/// The directories in which a subdirectory named after a service's user belongs to that user.
const OWNED_DIRS: [&str; 4] = ["/var/lib", "/var/log", "/var/cache", "/etc"];
/// The first ID for added accounts. systemd allocates its own from 999 downwards.
const FIRST_ID: u32 = 900;

/// Adds the units' `User` and `Group` accounts that the node lacks.
pub fn add_all(units: &[String]) -> io::Result<()> {
    for unit in units {
        let text = read_unit(unit);
        let user = setting(&text, "User");
        let group = setting(&text, "Group").or(user);
        let is_name = |name: &&str| name.parse::<u32>().is_err();
        let group = group
            .filter(is_name)
            .map(|name| add("/etc/group", name, |id| format!("{id}:")));
        let group = group.transpose()?;
        let Some(user) = user.filter(is_name) else {
            continue;
        };
        let group = group.map_or(0, |(id, _)| id);
        let account = |id| format!("{id}:{group}::/var/lib/{user}:/usr/sbin/nologin");
        let (id, new) = add("/etc/passwd", user, account)?;
        if new {
            // Most services need a directory in `/var/lib` or `/var/log`.
            for parent in &OWNED_DIRS[..2] {
                fs::create_dir_all(Path::new(parent).join(user))?;
            }
            for parent in OWNED_DIRS {
                chown_tree(&Path::new(parent).join(user), id, group)?;
            }
        }
    }
    Ok(())
}

/// The text of a unit's file, or an empty string if there is none.
fn read_unit(unit: &str) -> String {
    // `a@b.service` is an instance of the template `a@.service`.
    let template = match (unit.split_once('@'), unit.rsplit_once('.')) {
        (Some((name, _)), Some((_, kind))) => format!("{name}@.{kind}"),
        _ => unit.to_owned(),
    };
    let names = [unit, &template];
    let mut files = names
        .iter()
        .flat_map(|name| UNIT_DIRS.map(|parent| Path::new(parent).join(name)));
    files
        .find_map(|file| fs::read_to_string(file).ok())
        .unwrap_or_default()
}

/// The last value of a setting, unless it is empty or contains `%` or `:`.
fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut values = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
    values
        .next_back()
        .map(str::trim)
        .filter(|value| !value.is_empty() && !value.contains(['%', ':']))
}

/// Looks up or appends a name in a passwd(5) or group(5) file. Returns its ID, and whether it was
/// added. `rest` formats the fields after the password.
fn add(file: &str, name: &str, rest: impl FnOnce(u32) -> String) -> io::Result<(u32, bool)> {
    let mut text = fs::read_to_string(file).unwrap_or_default();
    let accounts = text.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse::<u32>().ok()?))
    });
    let accounts: Vec<(&str, u32)> = accounts.collect();
    if let Some((_, id)) = accounts.iter().find(|(known, _)| *known == name) {
        return Ok((*id, false));
    }
    let taken = |id: &u32| accounts.iter().any(|(_, other)| other == id);
    let id = (FIRST_ID..).find(|id| !taken(id)).unwrap_or(FIRST_ID);
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text += &format!("{name}:x:{}\n", rest(id));
    fs::write(file, text)?;
    Ok((id, true))
}

/// Recursively changes the owner of `path`, if it exists.
fn chown_tree(path: &Path, user: u32, group: u32) -> io::Result<()> {
    let Ok(data) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    lchown(path, Some(user), Some(group))?;
    if data.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_tree(&entry?.path(), user, group)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_from_a_unit() {
        let unit = "[Service]\nUser=redis\n UserX=1\n#User=root\nGroup = x\nExecStart=/bin/true\n";
        assert_eq!(setting(unit, "User"), Some("redis"));
        assert_eq!(setting("User=%i\n", "User"), None);
        assert_eq!(setting("User=a\nUser=\n", "User"), None);
    }

    #[test]
    fn accounts_are_added_once_with_numbers_of_their_own() {
        let file = std::env::temp_dir().join(format!("accounts-{}", std::process::id()));
        fs::write(&file, "root:x:0:\nx:x:900:").unwrap();
        let path = file.to_str().unwrap();
        let group = |id| format!("{id}:");
        assert_eq!(add(path, "redis", group).unwrap(), (901, true));
        assert_eq!(add(path, "redis", group).unwrap(), (901, false));
        assert_eq!(add(path, "root", group).unwrap(), (0, false));
        let text = fs::read_to_string(&file).unwrap();
        fs::remove_file(&file).unwrap();
        assert_eq!(text, "root:x:0:\nx:x:900:\nredis:x:901:\n");
    }
}
