//! `chaosrun new FOLDER`.

use std::path::PathBuf;

use super::{Exit, Failure, OrExit, print};
use crate::outcome::text::shell_line;
use crate::starter;

/// Make a project to begin with: a scenario, a program to test, and a mistake to find.
#[derive(Debug, clap::Args)]
pub(super) struct NewArgs {
    /// A new or empty folder; its name is the project's.
    folder: PathBuf,
}

impl NewArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let dir = &self.folder;
        let name = starter::write(dir).or_exit(Exit::Usage)?;
        print(&format!(
            "created {name}: a counter that forgets, and a client that notices

next:
  cd {}
  chaosrun .        # find out when; README.md goes on from there
",
            shell_line(&[dir.to_string_lossy()])
        ));
        Ok(Exit::Passed)
    }
}
