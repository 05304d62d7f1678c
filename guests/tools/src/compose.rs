//! `chaosrun-guest compose`: reports a directory's test commands to the host, which schedules them.
//!
//! A test is a directory of programs, and a program's name prefix gives its role. The prefixes and
//! their rules are those of Antithesis's test composer, so tests written for it run unchanged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use chaosrun_protocol::control::{Role, TestCommands, TestListing};
use chaosrun_sdk::lifecycle::send_event;

/// Files and directories with this prefix are never commands or tests.
const HELPER: &str = "helper_";
/// The most programs that are listed besides the commands. The listing has to fit into one message.
const MAX_UNRECOGNIZED: usize = 100;

/// Reports the commands in a directory. They will run with the user and environment of the service
/// `like`. Returns false if there are none.
pub fn report_commands(directory: &str, like: &str) -> bool {
    let listing = list(Path::new(directory), like);
    send_event(TestCommands::EVENT, &listing);
    if let Some(error) = &listing.error {
        eprintln!("{error}");
        for path in &listing.unrecognized {
            eprintln!("{path} does not have the name of a test command");
        }
    }
    listing.error.is_none()
}

/// Lists the commands in a directory, and those of the tests in its subdirectories.
fn list(directory: &Path, like: &str) -> TestListing {
    let mut listing = TestListing::from(TestCommands {
        like: like.to_owned(),
        tests: BTreeMap::new(),
    });
    let error = match add_test(directory, "", &mut listing) {
        Err(error) => error.to_string(),
        Ok(()) if listing.commands.tests.is_empty() => {
            "there is no test command, such as `parallel_driver_write`".to_owned()
        }
        Ok(()) => return listing,
    };
    listing.error = Some(format!("{}: {error}", directory.display()));
    listing
}

/// Adds the files of a test. The top-level test has an empty name, and its subdirectories are tests
/// too.
fn add_test(directory: &Path, test: &str, listing: &mut TestListing) -> io::Result<()> {
    for entry in entries(directory)? {
        let name = entry.file_name().unwrap_or_default().to_string_lossy();
        let path = entry.display().to_string();
        if name.starts_with(HELPER) {
            continue;
        }
        if entry.is_dir() {
            if test.is_empty() {
                add_test(&entry, &name, listing)?;
            }
        } else if Role::of(&name).is_some() {
            if !is_executable(&entry) {
                listing.not_executable.push(path.clone());
            }
            listing
                .commands
                .tests
                .entry(test.to_owned())
                .or_default()
                .push(path);
        } else if listing.unrecognized.len() < MAX_UNRECOGNIZED && is_program(&entry) {
            listing.unrecognized.push(path);
        }
    }
    Ok(())
}

fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0)
}

fn is_program(path: &Path) -> bool {
    let mut start = [0; 2];
    let mut read = || File::open(path)?.read_exact(&mut start);
    path.is_file() && (is_executable(path) || read().is_ok() && start == *b"#!")
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries: Vec<PathBuf> = fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<_>>()?;
    entries.sort();
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_a_directory_or_each_of_those_in_it() {
        let temp_dir = std::env::temp_dir().join(format!("compose-{}", std::process::id()));
        let _ = fs::remove_dir_all(&temp_dir);
        let put = |path: &str| {
            let path = temp_dir.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(
                &path,
                if path.ends_with("readme") {
                    ""
                } else {
                    "#!/bin/sh"
                },
            )
            .unwrap();
        };
        put("bank/parallel_driver_move");
        put("bank/helper_lib");
        put("bank/eventually_balance");
        put("bank/finaly_balance");
        put("helper_old/first_open");
        put("empty/readme");
        let path = |name: &str| temp_dir.join("bank").join(name).display().to_string();
        let commands = [path("eventually_balance"), path("parallel_driver_move")];
        let found = |directory: &Path, name: &str| {
            let listing = list(directory, "app");
            assert_eq!(listing.unrecognized, [path("finaly_balance")]);
            assert_eq!(listing.not_executable, commands);
            let tests = listing.commands.tests;
            assert_eq!(tests.len(), 1);
            tests[name].clone()
        };
        assert_eq!(found(&temp_dir.join("bank"), ""), commands);
        assert_eq!(found(&temp_dir, "bank"), commands);
        assert!(list(&temp_dir.join("empty"), "app").error.is_some());
        assert!(list(&temp_dir.join("none"), "app").error.is_some());
        fs::remove_dir_all(&temp_dir).unwrap();
    }
}
