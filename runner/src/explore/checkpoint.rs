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
use crate::plan::model::ExploreSpec;

/// The name of the file in the folder of an exploration.
pub const FILE_NAME: &str = "checkpoint.json";
/// Changes with what a [`SearchCheckpoint`] has.
const FORMAT: u32 = 12;
/// The largest file, in bytes.
const MAX_BYTES: u64 = 1 << 30;

/// A search, and what it is about.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SearchCheckpoint {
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
    pub explore: ExploreSpec,
    /// How far it came; none until all nodes were ready.
    pub search: Option<Search>,
}

#[derive(Serialize, Deserialize)]
struct CheckpointFile {
    format: u32,
    chaosrun: String,
    /// The build that wrote it.
    machines: String,
    blake3: String,
    state: Box<RawValue>,
}

/// Why a file can't be gone on from.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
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
pub fn plan_hash(plan: &Plan) -> String {
    let mut plain = plan.clone();
    plain.explore = None;
    plain.hash()
}

impl SearchCheckpoint {
    /// Writes it to a folder, where it is as a whole or as it was before.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, dir: &Path) -> Result<(), CheckpointError> {
        let state = serde_json::value::to_raw_value(self)?;
        let file = CheckpointFile {
            format: FORMAT,
            chaosrun: env!("CARGO_PKG_VERSION").to_owned(),
            machines: crate::run::build_id(),
            blake3: blake3::hash(state.get().as_bytes()).to_hex().to_string(),
            state,
        };
        let mut out = tempfile::NamedTempFile::new_in(dir)?;
        out.write_all(&serde_json::to_vec(&file)?)?;
        out.as_file().sync_data()?;
        out.persist(dir.join(FILE_NAME))
            .map_err(|error| error.error)?;
        Ok(())
    }

    /// Reads it from a folder.
    ///
    /// # Errors
    /// It is not there, or not what this chaosrun wrote.
    pub fn read(dir: &Path) -> Result<Self, CheckpointError> {
        let path = dir.join(FILE_NAME);
        if fs::metadata(&path)?.len() > MAX_BYTES {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        let file: CheckpointFile = serde_json::from_slice(&fs::read(path)?)?;
        if file.format != FORMAT {
            return Err(CheckpointError::Format { found: file.format });
        }
        if blake3::hash(file.state.get().as_bytes()).to_hex().as_str() != file.blake3 {
            return Err(CheckpointError::Damaged);
        }
        Ok(serde_json::from_str(file.state.get())?)
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;

    use super::*;
    use crate::explore::search::SearchSettings;
    use crate::plan::default_explore;
    use crate::run::observed::ObservedState;

    fn checkpoint() -> SearchCheckpoint {
        let settings = SearchSettings {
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
        SearchCheckpoint {
            file: "a.kdl".to_owned(),
            folder: "/".into(),
            texts: BTreeMap::new(),
            scenario: "a".to_owned(),
            variant: String::new(),
            plan: "hash".to_owned(),
            seed: 1,
            explore: default_explore(),
            search: Some(Search::new(
                settings,
                Tape::new(1),
                10,
                &ObservedState::default(),
            )),
        }
    }

    #[test]
    fn a_checkpoint_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        checkpoint().write(dir.path()).unwrap();
        assert!(SearchCheckpoint::read(dir.path()).unwrap() == checkpoint());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_truncated_or_edited_checkpoint_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        assert!(matches!(
            SearchCheckpoint::read(dir.path()),
            Err(CheckpointError::Io(_))
        ));
        checkpoint().write(dir.path()).unwrap();
        let good = fs::read_to_string(&path).unwrap();
        for length in (0..good.len()).step_by(17) {
            fs::write(&path, &good[..length]).unwrap();
            assert!(
                matches!(
                    SearchCheckpoint::read(dir.path()),
                    Err(CheckpointError::Text(_))
                ),
                "{length}"
            );
        }
        let changed = |from: &str, to: &str| {
            assert!(good.contains(from), "{from}");
            fs::write(&path, good.replace(from, to)).unwrap();
            SearchCheckpoint::read(dir.path()).expect_err("it was changed")
        };
        assert!(matches!(
            changed("\"at_ns\":10", "\"at_ns\":11"),
            CheckpointError::Damaged
        ));
        assert!(matches!(
            changed(&format!("\"format\":{FORMAT}"), "\"format\":1"),
            CheckpointError::Format { found: 1 }
        ));
        fs::write(&path, good.replace(chaosrun_vmm::SOURCES, "another build")).unwrap();
        assert!(SearchCheckpoint::read(dir.path()).unwrap() == checkpoint());
    }
}
