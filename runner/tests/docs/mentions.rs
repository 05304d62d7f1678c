//! Commands that messages, comments and prose name in code spans.

use std::collections::BTreeMap;
use std::fs;

use crate::docs::repository::{REPOSITORY, root};
use crate::program;

fn exists(command: &str) -> bool {
    let mut help = program::command();
    help.args([command, "-h"])
        .output()
        .unwrap()
        .status
        .success()
}

#[test]
fn every_command_that_is_mentioned_exists() {
    let mention = regex::Regex::new("`chaosrun ([a-z][a-z-]*)[ `]").unwrap();
    let mut commands = BTreeMap::new();
    for path in &REPOSITORY.paths {
        if [".rs", ".md", ".kdl"].iter().any(|it| path.ends_with(it)) {
            let text = fs::read_to_string(root().join(path)).unwrap_or_default();
            commands.extend(
                mention
                    .captures_iter(&text)
                    .map(|it| (it[1].to_owned(), path)),
            );
        }
    }
    assert!(commands.contains_key("debug") && !exists("strace"));
    commands.retain(|command, _| !exists(command));
    assert_eq!(commands, BTreeMap::new());
}
