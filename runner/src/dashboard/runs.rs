//! What is told of the runs of a scenario while they go on: a file of lines of JSON, of which the first is
//! about all of them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::outcome::Verdict;

/// The name of the file in the folder of a scenario's reports.
pub const PROGRESS_FILE: &str = "progress.jsonl";

/// What is run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepHeader {
    /// The scenario's name, with that of its variant.
    pub name: String,
    /// Its file, as it was given.
    pub file: String,
    /// How many runs there are to be.
    pub runs: u64,
}

/// A run that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepEntry {
    /// Its seed, a 64-bit number in decimal.
    pub seed: String,
    /// Its folder.
    pub folder: String,
    /// What can be said of it alone. What has to happen in one of all runs is settled when all are over.
    pub verdict: Verdict,
    /// The first property that is violated, and why; or what kept the run from being judged.
    pub trouble: Option<(String, String)>,
}

/// Writes of runs when they end, from any thread.
pub struct SweepProgressWriter(File);

impl SweepProgressWriter {
    /// Begins the file anew.
    ///
    /// # Errors
    /// It can't be written.
    pub fn create(dir: &Path, header: &SweepHeader) -> io::Result<Self> {
        let path = dir.join(PROGRESS_FILE);
        fs::write(&path, "")?;
        let runs = Self(File::options().append(true).open(path)?);
        runs.write(header)?;
        Ok(runs)
    }

    /// A run has ended.
    ///
    /// # Errors
    /// It can't be written.
    pub fn add(&self, finished: &SweepEntry) -> io::Result<()> {
        self.write(finished)
    }

    fn write(&self, line: &impl Serialize) -> io::Result<()> {
        // In one piece, so that lines of several threads don't mix.
        let line = serde_json::to_string(line)? + "\n";
        (&self.0).write_all(line.as_bytes())
    }
}

/// What a folder tells of runs; none if it has none. A line that is not complete yet is left out.
pub(super) fn read(dir: &Path) -> Option<(SweepHeader, Vec<SweepEntry>)> {
    let text = fs::read_to_string(dir.join(PROGRESS_FILE)).ok()?;
    let (header, finished) = text.split_once('\n')?;
    let header = serde_json::from_str(header).ok()?;
    let finished = finished
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok());
    Some((header, finished.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_stops_at_the_last_complete_line() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()), None);
        let header = SweepHeader {
            name: "a[b]".to_owned(),
            file: "a.kdl".to_owned(),
            runs: 2,
        };
        let finished = |seed: u64| SweepEntry {
            seed: seed.to_string(),
            folder: format!("seed-{seed}"),
            verdict: Verdict::Fail,
            trouble: Some(("a property".to_owned(), "a\nreason".to_owned())),
        };
        let runs = SweepProgressWriter::create(dir.path(), &header).unwrap();
        runs.add(&finished(1)).unwrap();
        runs.add(&finished(2)).unwrap();
        let both = vec![finished(1), finished(2)];
        assert_eq!(read(dir.path()), Some((header.clone(), both)));
        let path = dir.path().join(PROGRESS_FILE);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, &text[..text.len() - 5]).unwrap();
        assert_eq!(read(dir.path()), Some((header.clone(), vec![finished(1)])));
        // Another sweep in the same folder begins anew.
        SweepProgressWriter::create(dir.path(), &header).unwrap();
        assert_eq!(read(dir.path()), Some((header, Vec::new())));
    }
}
