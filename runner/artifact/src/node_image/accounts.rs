//! The users and groups in a node's `/etc/passwd` and `/etc/group`.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::ArtifactError;
use crate::initrd::Initrd;
use chaosrun_language::plan::user::GuestUser;

const USERS: &str = "etc/passwd";
const GROUPS: &str = "etc/group";

/// The names and IDs of the users that programs expect on every Debian system.
const STANDARD_USERS: [(&str, u32); 7] = [
    ("root", 0),
    ("daemon", 1),
    ("bin", 2),
    ("sys", 3),
    ("mail", 8),
    ("www-data", 33),
    ("nobody", 65_534),
];

/// The first ID that Debian assigns to system users.
const FIRST_SYSTEM_UID: u32 = 100;

/// A user ID and a group ID.
pub(super) type UserIds = (u32, u32);

/// Resolves the users that guests run as, and adds missing ones to the file system.
///
/// # Errors
/// `/etc/passwd` or `/etc/group` cannot be written, because a conflicting entry exists.
pub(super) fn accounts(
    root: &mut Initrd,
    users: &BTreeSet<&str>,
) -> Result<BTreeMap<String, UserIds>, ArtifactError> {
    let mut known = read(root);
    let (has, before) = (root.contains(USERS), known.clone());
    if !has {
        known.extend(STANDARD_USERS.map(|(name, number)| (name.to_owned(), (number, number))));
    }
    let mut found = BTreeMap::new();
    for user in users {
        let ids = match GuestUser::parse(user) {
            Some(GuestUser::Numbers(user, group)) => (user, group),
            // The scenario compiler has validated the name.
            _ => match known.get(*user) {
                Some(ids) => *ids,
                None => {
                    let taken = |number: &u32| known.values().any(|ids| ids.0 == *number);
                    let number = (FIRST_SYSTEM_UID..)
                        .find(|number| !taken(number))
                        .unwrap_or(FIRST_SYSTEM_UID);
                    known.insert((*user).to_owned(), (number, number));
                    (number, number)
                }
            },
        };
        found.insert((*user).to_owned(), ids);
    }
    if known != before {
        add(root, &known, &before)?;
    }
    Ok(found)
}

/// Resolves a container image's `User` to its IDs and home directory. The format is `USER[:GROUP]`,
/// each a name or an ID. Returns `None` for an unknown name.
pub(super) fn image_user(root: &Initrd, user: &str) -> Option<(UserIds, String)> {
    let (user, group) = match user.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (user, None),
    };
    // Finds the passwd(5) or group(5) line with this name or ID, and returns its fields.
    let find = |file: &str, wanted: &str| {
        let text = String::from_utf8_lossy(root.content(file).unwrap_or_default()).into_owned();
        let fits = |line: &&str| {
            let mut fields = line.split(':');
            fields.next() == Some(wanted) || fields.nth(1) == Some(wanted)
        };
        let line = text.lines().find(fits)?;
        Some(line.split(':').map(ToOwned::to_owned).collect::<Vec<_>>())
    };
    let number = |fields: &[String], index: usize| fields.get(index)?.parse::<u32>().ok();
    let (own, home) = match find(USERS, user) {
        Some(fields) => {
            let ids = (number(&fields, 2)?, number(&fields, 3)?);
            (ids, fields.get(5).cloned().unwrap_or_default())
        }
        None if ["", "root", "0"].contains(&user) => ((0, 0), "/root".to_owned()),
        None => ((user.parse().ok()?, 0), "/".to_owned()),
    };
    let group = match group {
        Some(group) => match find(GROUPS, group) {
            Some(fields) => number(&fields, 2)?,
            None => group.parse().ok()?,
        },
        None => own.1,
    };
    Some(((own.0, group), home))
}

/// The groups in `/etc/group` that list the user with this ID as a member.
pub(super) fn image_groups(root: &Initrd, user: u32) -> Vec<u32> {
    let users = read(root);
    let group = |line: &str| {
        let mut fields = line.split(':');
        let (id, mut members) = (fields.nth(2)?.parse().ok()?, fields.next()?.split(','));
        members
            .any(|name| users.get(name).is_some_and(|ids| ids.0 == user))
            .then_some(id)
    };
    whole_lines(root, GROUPS)
        .lines()
        .filter_map(group)
        .collect()
}

/// The users in the file system's `/etc/passwd`.
fn read(root: &Initrd) -> BTreeMap<String, UserIds> {
    let text = String::from_utf8_lossy(root.content(USERS).unwrap_or_default()).into_owned();
    let account = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let (user, group) = (fields.nth(1)?, fields.next()?);
        Some((name.to_owned(), (user.parse().ok()?, group.parse().ok()?)))
    };
    text.lines().filter_map(account).collect()
}

/// Appends the new users to `/etc/passwd` and `/etc/group`, in order of their IDs.
fn add(
    root: &mut Initrd,
    known: &BTreeMap<String, UserIds>,
    before: &BTreeMap<String, UserIds>,
) -> Result<(), ArtifactError> {
    let is_new = |(name, _): &(&String, &UserIds)| !before.contains_key(*name);
    let mut new: Vec<_> = known.iter().filter(is_new).collect();
    new.sort_by_key(|(_, account)| **account);
    let mut users = whole_lines(root, USERS);
    let mut groups = whole_lines(root, GROUPS);
    for (name, (user, group)) in new {
        let home = if name == "root" { "/root" } else { "/" };
        users += &format!("{name}:x:{user}:{group}::{home}:/bin/sh\n");
        let group_name = if name == "nobody" { "nogroup" } else { name };
        groups += &format!("{group_name}:x:{group}:\n");
    }
    root.file(USERS, 0o644, users)?;
    root.file(GROUPS, 0o644, groups)?;
    Ok(())
}

fn whole_lines(root: &Initrd, path: &str) -> String {
    let mut text = String::from_utf8_lossy(root.content(path).unwrap_or_default()).into_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_or_added() {
        let mut root = Initrd::new();
        let users = BTreeSet::from(["postgres", "1000:50", "www-data"]);
        let found = accounts(&mut root, &users).unwrap();
        assert_eq!(found["postgres"], (100, 100));
        assert_eq!(found["1000:50"], (1000, 50));
        assert_eq!(found["www-data"], (33, 33));
        // Existing accounts are not changed.
        let before = root.content(USERS).unwrap().to_vec();
        assert_eq!(accounts(&mut root, &users).unwrap(), found);
        assert_eq!(root.content(USERS).unwrap(), before);
        let groups = String::from_utf8(root.content(GROUPS).unwrap().to_vec()).unwrap();
        assert!(groups.contains("nogroup:x:65534:\n"), "{groups}");
    }

    #[test]
    fn a_file_systems_own_users_have_their_numbers() {
        let mut root = Initrd::new();
        let own = "root:x:0:0::/root:/bin/sh\ndb:x:700:701::/:/bin/sh";
        root.file(USERS, 0o644, own).unwrap();
        let found = accounts(&mut root, &BTreeSet::from(["db", "other"])).unwrap();
        assert_eq!(found["db"], (700, 701));
        let users = String::from_utf8(root.content(USERS).unwrap().to_vec()).unwrap();
        assert!(
            users.starts_with(own) && users.ends_with("\nother:x:100:100::/:/bin/sh\n"),
            "{users}"
        );
    }
}
