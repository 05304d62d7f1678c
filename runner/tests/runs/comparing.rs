//! Comparison of output directories, byte for byte apart from wall times.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::Path;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use regex::bytes::{Captures, Regex};

use crate::runs::harness::{Project, RunResult};

/// The files that describe how a campaign ran rather than its result.
const WORKING_FILES: [&str; 5] = [
    ".chaosrun-manifest",
    "islands",
    "workers.json",
    "progress.jsonl",
    "start.snap",
];

/// A slow run's time can have two units, and its speed is left out below 0.1×.
static WALL_TIMES: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#""wall": ?\{[^}]*\}| time(stamp)?="[^"]+"|of virtual time in [^·\n]+"#).unwrap()
});
/// `resume` and `merge` do not read the project, so their pages have no lines of guests' source files.
static SOURCE_EXCERPTS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"id="excerpts">[^<]*"#).unwrap());
static EMBEDDED_RUN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"id="run-\d+">([^<]*)"#).unwrap());

/// Runs chaosrun with arguments that are separated by spaces.
pub fn invoke(project: &Project, line: &str) -> RunResult {
    project.invoke(&Vec::from_iter(line.split_whitespace()))
}

/// The contents of an output directory, by relative path.
pub struct OutputFiles(pub BTreeMap<String, Vec<u8>>);

impl OutputFiles {
    /// Reads and deletes the output directory.
    pub fn take(result: &RunResult) -> Self {
        let mut files = Self(BTreeMap::new());
        files.add(&result.out, "");
        fs::remove_dir_all(&result.out).unwrap();
        for report in ["/report.json", "/report.html", "/report.txt", "/junit.xml"] {
            let bytes = files.0.get_mut(report).expect(&result.stderr);
            let inflated = EMBEDDED_RUN.replace_all(bytes, |found: &Captures<'_>| {
                let (packed, mut json) = (BASE64_STANDARD.decode(&found[1]).unwrap(), Vec::new());
                flate2::read::ZlibDecoder::new(&*packed)
                    .read_to_end(&mut json)
                    .unwrap();
                json
            });
            let inflated = SOURCE_EXCERPTS.replace_all(&inflated, b"");
            *bytes = WALL_TIMES.replace_all(&inflated, b"").into_owned();
        }
        files
    }

    fn add(&mut self, dir: &Path, prefix: &str) {
        for entry in fs::read_dir(dir).unwrap().flatten() {
            let name = format!("{prefix}/{}", entry.file_name().display());
            if WORKING_FILES
                .iter()
                .any(|skipped| entry.file_name() == *skipped)
            {
                continue;
            }
            match entry.path().is_dir() {
                true => self.add(&entry.path(), &name),
                false => _ = self.0.insert(name, fs::read(entry.path()).unwrap()),
            }
        }
    }

    /// Asserts that `result` wrote the same files, and deletes them.
    #[track_caller]
    pub fn assert_same(&self, result: &RunResult) {
        let other = Self::take(result);
        assert_eq!(
            Vec::from_iter(self.0.keys()),
            Vec::from_iter(other.0.keys())
        );
        for ((name, own), theirs) in self.0.iter().zip(other.0.values()) {
            let at = own
                .iter()
                .zip(theirs)
                .take_while(|(a, b)| a == b)
                .count()
                .saturating_sub(100);
            let excerpt = |bytes: &[u8]| {
                String::from_utf8_lossy(&bytes[at..bytes.len().min(at + 300)]).into_owned()
            };
            assert!(
                own == theirs,
                "{name} differs:\n{}\n{}",
                excerpt(own),
                excerpt(theirs)
            );
        }
    }
}
