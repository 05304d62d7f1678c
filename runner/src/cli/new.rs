//! `chaosrun new DIR`: creates the starter project.

use std::path::PathBuf;

use chaosrun_outcome::outcome::text::{path_argument, shell_line};

use super::{Exit, Failure, OrExit, print};
use crate::starter::{self, StarterLanguage};

/// Create a starter project with a scenario and a bug to find.
#[derive(Debug, clap::Args)]
pub(super) struct NewArgs {
    /// A new or empty directory. Its name becomes the project's name.
    dir: PathBuf,
    /// The language of the project's server.
    #[arg(long, value_enum, default_value_t)]
    language: StarterLanguage,
}

impl NewArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let dir = &self.dir;
        let name = starter::write(dir, self.language).or_exit(Exit::Usage)?;
        let what = match self.language {
            StarterLanguage::Rust => {
                "a counter that loses acknowledged writes, and a client that checks it"
            }
            _ => "a key-value server that loses acknowledged writes, and a scenario that tests it",
        };
        print(&format!(
            "created {name}: {what}

next:
  cd {}
  chaosrun .        # find the bug; README.md has the next steps
",
            shell_line(&[path_argument(dir)])
        ));
        Ok(Exit::Passed)
    }
}
