//! `chaosrun new DIR`: creates the starter project.

use std::path::PathBuf;

use super::{Exit, Failure, OrExit, print};
use crate::outcome::text::{path_argument, shell_line};
use crate::starter;

/// Create a starter project with a scenario and a bug to find.
#[derive(Debug, clap::Args)]
pub(super) struct NewArgs {
    /// A new or empty directory. Its name becomes the project's name.
    dir: PathBuf,
}

impl NewArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let dir = &self.dir;
        let name = starter::write(dir).or_exit(Exit::Usage)?;
        print(&format!(
            "created {name}: a counter that loses acknowledged writes, and a client that checks it

next:
  cd {}
  chaosrun .        # find the bug; README.md has the next steps
",
            shell_line(&[path_argument(dir)])
        ));
        Ok(Exit::Passed)
    }
}
