//! `checkpoint.json`: the persistent state of a search, from which `chaosrun resume` continues as
//! if it had never stopped.
//!
//! The file is plain JSON with a BLAKE3 checksum that detects truncation and edits. It holds no
//! machine state, because every snapshot can be re-derived from its path in the search tree. It is
//! valid for one compiled scenario (plan), which also fixes the version of the simulator's behavior
//! (the machine model).

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::ExploreSpec;
use chaosrun_simulator::atomic_file::write_atomically;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::search::Search;

/// The checkpoint's file name in a search's output directory.
pub const FILE_NAME: &str = "checkpoint.json";
/// The format version. Raise it when [`SearchCheckpoint`] changes incompatibly.
const FORMAT: u32 = 13;
/// The oldest version that is read. It has the state of other schedulers, which is dropped.
const FIRST_FORMAT: u32 = 12;
/// The maximum size of a checkpoint that is read.
const MAX_BYTES: u64 = 1 << 30;

/// The state of a search, with the scenario that it belongs to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SearchCheckpoint {
    /// The path of the scenario file, as the user gave it.
    pub file: String,
    /// The working directory of the search, against which a relative `file` is resolved.
    #[serde(rename = "folder")]
    pub working_dir: PathBuf,
    /// The text of the scenario file and of its includes, by name, to detect later edits.
    pub texts: BTreeMap<String, String>,
    /// The scenario's name.
    pub scenario: String,
    /// The scenario's matrix variant; empty if it has none.
    pub variant: String,
    /// The [hash](plan_hash) of the plan without its `explore` block.
    pub plan: String,
    /// The seed of the run that leads to the root of the search tree.
    pub seed: u64,
    /// The search's options, including command-line overrides.
    pub explore: ExploreSpec,
    /// The search itself; `None` until the cluster has become ready.
    pub search: Option<Search>,
    /// The [fingerprint](chaosrun_simulator::run::policies_id) of the policies that chose its faults. Under
    /// others, its paths lead to other timelines.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub policies: String,
    /// How many of the directory's findings earlier policies have found. Only their recordings show them.
    #[serde(default)]
    pub kept_findings: usize,
}

#[derive(Serialize, Deserialize)]
struct CheckpointFile {
    format: u32,
    chaosrun: String,
    /// The ID of the build that wrote the file.
    #[serde(rename = "machines")]
    build_id: String,
    blake3: String,
    state: Box<RawValue>,
}

/// An error in reading or writing a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The file cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a checkpoint, or is truncated.
    #[error("invalid checkpoint: {0}")]
    Text(#[from] serde_json::Error),
    /// The file has another format version.
    #[error(
        "the checkpoint has format version {found}, but this chaosrun reads {FIRST_FORMAT} to {FORMAT}"
    )]
    Format {
        /// The file's format version.
        found: u32,
    },
    /// The checksum does not match.
    #[error("the checkpoint is damaged: its checksum does not match")]
    Damaged,
}

/// The hash of a plan without its `explore` block, whose limits may change when a search is
/// resumed.
#[must_use]
pub fn plan_hash(plan: &Plan) -> String {
    let mut plain = plan.clone();
    plain.explore = None;
    plain.hash()
}

impl SearchCheckpoint {
    /// Writes the checkpoint to a directory, replacing the previous one atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), CheckpointError> {
        let state = serde_json::value::to_raw_value(self)?;
        let file = CheckpointFile {
            format: FORMAT,
            chaosrun: env!("CARGO_PKG_VERSION").to_owned(),
            build_id: chaosrun_simulator::run::build_id(),
            blake3: blake3::hash(state.get().as_bytes()).to_hex().to_string(),
            state,
        };
        write_atomically(&dir.join(FILE_NAME), &serde_json::to_vec(&file)?)?;
        Ok(())
    }

    /// Reads the checkpoint in a directory.
    ///
    /// # Errors
    /// The file is missing, damaged or of another format version.
    pub fn read(dir: &Path) -> Result<Self, CheckpointError> {
        let path = dir.join(FILE_NAME);
        if fs::metadata(&path)?.len() > MAX_BYTES {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        let file: CheckpointFile = serde_json::from_slice(&fs::read(path)?)?;
        if !(FIRST_FORMAT..=FORMAT).contains(&file.format) {
            return Err(CheckpointError::Format { found: file.format });
        }
        if blake3::hash(file.state.get().as_bytes()).to_hex().as_str() != file.blake3 {
            return Err(CheckpointError::Damaged);
        }
        let mut checkpoint: Self = serde_json::from_slice(file.state.get().as_bytes())?;
        checkpoint.explore.validate()?;
        checkpoint.search.iter_mut().for_each(Search::migrate);
        checkpoint.search.iter().try_for_each(Search::validate)?;
        if file.build_id != chaosrun_simulator::run::build_id() {
            // An unreleased machine model may differ between builds, and the search may continue regardless.
            checkpoint.forget_state_hashes();
        }
        Ok(checkpoint)
    }

    /// Drops the snapshots' state hashes, because the machines or images may not be those that produced them.
    pub fn forget_state_hashes(&mut self) {
        if let Some(search) = &mut self.search {
            search.tree.clear_state_hashes();
            search.own_run_hash = None;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use chaosrun_language::plan::default_explore;
    use chaosrun_simulator::run::observed::ObservedState;
    use chaosrun_vmm::tape::Tape;

    use super::*;
    use crate::explore::search::SearchSettings;

    pub(in crate::explore) fn checkpoint() -> SearchCheckpoint {
        let settings = SearchSettings {
            branches: 3,
            depth: 4,
            min_branch_ns: 5,
            grid_ns: 5,
            end_ns: 100,
            quiet_ns: 100,
            seed: 6,
            strategies: Vec::new(),
            goals: Vec::new(),
        };
        SearchCheckpoint {
            policies: String::new(),
            kept_findings: 0,
            file: "a.kdl".to_owned(),
            working_dir: "/".into(),
            texts: BTreeMap::new(),
            scenario: "a".to_owned(),
            variant: String::new(),
            plan: "hash".to_owned(),
            seed: 1,
            explore: default_explore(),
            search: Some(Search::new(
                settings,
                Default::default(),
                None,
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
    fn state_hashes_are_restored_only_by_the_build_that_took_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut hashed = checkpoint();
        hashed
            .search
            .as_mut()
            .unwrap()
            .tree
            .set_state_hash(0, u64::MAX);
        hashed.write(dir.path()).unwrap();
        assert!(SearchCheckpoint::read(dir.path()).unwrap() == hashed);
        let path = dir.path().join(FILE_NAME);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace(chaosrun_vmm::SOURCES, "another build")).unwrap();
        assert!(SearchCheckpoint::read(dir.path()).unwrap() == checkpoint());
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
            SearchCheckpoint::read(dir.path()).expect_err("the file was edited")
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
