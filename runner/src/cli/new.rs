//! `chaosrun new FOLDER`.

use std::path::PathBuf;

use super::{Exit, Failure, OrExit, print};
use crate::outcome::text::shell_line;
use crate::starter;

/// Make a project to begin with: a scenario, a program to test, and a mistake to find.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A new or empty folder; its name is the project's.
    folder: PathBuf,
}

impl Args {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let folder = &self.folder;
        let name = starter::write(folder).or_exit(Exit::Usage)?;
        print(&format!(
            "created {name}: a counter that forgets, and a client that notices

next:
  cd {}
  chaosrun .        # find out when; README.md goes on from there
",
            shell_line(&[folder.to_string_lossy()])
        ));
        Ok(Exit::Passed)
    }
}
