//! A search as a file, from which it goes on as if it had not ended.
//!
//! The file is JSON that people can read. It has the hash of what it says, so that one that was cut or
//! changed is noticed. It belongs to one plan, and so to that plan's machine model.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::search::Search;
use crate::plan::Plan;
use crate::plan::model::Explore;

/// The name of the file in the folder of an exploration.
pub const NAME: &str = "checkpoint.json";
/// Changes with what a [`Saved`] has.
const FORMAT: u32 = 12;
/// The largest file, in bytes.
const BYTES_MAX: u64 = 1 << 30;

/// A search, and what it is about.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    /// The scenario's file, as it was given.
    pub file: String,
    /// The folder in which chaosrun was called, to which that belongs if it is relative.
    pub folder: PathBuf,
    /// Its text and that of the files that it includes, by their names, to tell what was edited since.
    pub texts: BTreeMap<String, String>,
    /// The scenario's name.
    pub scenario: String,
    /// The variant of its matrix.
    pub variant: String,
    /// The hash of the plan without what it says of the search.
    pub plan: String,
    /// The seed of the run that it began with.
    pub seed: u64,
    /// What was asked for.
    pub explore: Explore,
    /// How far it came; none until all nodes were ready.
    pub search: Option<Search>,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    chaosrun: String,
    /// The build that wrote it.
    machines: String,
    blake3: String,
    state: Box<RawValue>,
}

/// Why a file can't be gone on from.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// It can't be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is no such file, or ends too soon.
    #[error("it is not understood: {0}")]
    Text(#[from] serde_json::Error),
    /// It is of another version.
    #[error("it has version {found} of the format, and this chaosrun knows version {FORMAT}")]
    Format {
        /// The version that it has.
        found: u32,
    },
    /// No longer returned: a search continues under its own machine model.
    #[error(
        "it was written by another build of chaosrun ({version}), whose machines may do something else"
    )]
    Machines {
        /// Its version.
        version: String,
    },
    /// It was changed.
    #[error("it is damaged: it does not have the hash that it had when it was written")]
    Damaged,
}

/// The hash of a plan without what it says of the search, which may be another one when it goes on.
#[must_use]
pub fn hash_of(plan: &Plan) -> String {
    let mut plain = plan.clone();
    plain.explore = None;
    plain.hash()
}

impl Saved {
    /// Writes it to a folder, where it is as a whole or as it was before.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, folder: &Path) -> Result<(), SavedError> {
        let state = serde_json::value::to_raw_value(self)?;
        let file = File {
            format: FORMAT,
            chaosrun: env!("CARGO_PKG_VERSION").to_owned(),
            machines: crate::run::build(),
            blake3: blake3::hash(state.get().as_bytes()).to_hex().to_string(),
            state,
        };
        let mut out = tempfile::NamedTempFile::new_in(folder)?;
        out.write_all(&serde_json::to_vec(&file)?)?;
        out.as_file().sync_data()?;
        out.persist(folder.join(NAME))
            .map_err(|error| error.error)?;
        Ok(())
    }

    /// Reads it from a folder.
    ///
    /// # Errors
    /// It is not there, or not what this chaosrun wrote.
    pub fn read(folder: &Path) -> Result<Self, SavedError> {
        let path = folder.join(NAME);
        if fs::metadata(&path)?.len() > BYTES_MAX {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        let file: File = serde_json::from_slice(&fs::read(path)?)?;
        if file.format != FORMAT {
            return Err(SavedError::Format { found: file.format });
        }
        if blake3::hash(file.state.get().as_bytes()).to_hex().as_str() != file.blake3 {
            return Err(SavedError::Damaged);
        }
        Ok(serde_json::from_str(file.state.get())?)
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;

    use super::*;
    use crate::explore::search::Settings;
    use crate::plan::explore_by_default;
    use crate::run::sights::Sights;

    fn saved() -> Saved {
        let settings = Settings {
            branches: 3,
            depth: 4,
            stretch_ns: 5,
            grid_ns: 5,
            end_ns: 100,
            quiet_ns: 100,
            seed: 6,
            arms: Vec::new(),
            goals: Vec::new(),
        };
        Saved {
            file: "a.kdl".to_owned(),
            folder: "/".into(),
            texts: BTreeMap::new(),
            scenario: "a".to_owned(),
            variant: String::new(),
            plan: "hash".to_owned(),
            seed: 1,
            explore: explore_by_default(),
            search: Some(Search::new(settings, Tape::new(1), 10, &Sights::default())),
        }
    }

    #[test]
    fn a_search_is_read_as_it_was_written() {
        let folder = tempfile::tempdir().unwrap();
        saved().write(folder.path()).unwrap();
        assert!(Saved::read(folder.path()).unwrap() == saved());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_was_cut_or_changed_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(NAME);
        assert!(matches!(Saved::read(folder.path()), Err(SavedError::Io(_))));
        saved().write(folder.path()).unwrap();
        let good = fs::read_to_string(&path).unwrap();
        for length in (0..good.len()).step_by(17) {
            fs::write(&path, &good[..length]).unwrap();
            assert!(
                matches!(Saved::read(folder.path()), Err(SavedError::Text(_))),
                "{length}"
            );
        }
        let changed = |from: &str, to: &str| {
            assert!(good.contains(from), "{from}");
            fs::write(&path, good.replace(from, to)).unwrap();
            Saved::read(folder.path()).expect_err("it was changed")
        };
        assert!(matches!(
            changed("\"at_ns\":10", "\"at_ns\":11"),
            SavedError::Damaged
        ));
        assert!(matches!(
            changed(&format!("\"format\":{FORMAT}"), "\"format\":1"),
            SavedError::Format { found: 1 }
        ));
        fs::write(&path, good.replace(chaosrun_vmm::SOURCES, "another build")).unwrap();
        assert!(Saved::read(folder.path()).unwrap() == saved());
    }
}
