//! Builds the dashboard's JSON status from the files in an output directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chaosrun_judge::report::html::live;
use chaosrun_outcome::outcome::finding::Finding;
use chaosrun_outcome::outcome::text::{path_argument, shell_line};
use serde_json::{Value, json};

use super::runs::{self, SweepEntry, SweepHeader};
use crate::explore::checkpoint::{self, SearchCheckpoint};
use crate::explore::search::PropertyViolations;
use crate::explore::summary::summary;
use crate::recording::read_bounded;

/// The maximum number of findings whose details are loaded.
const FINDINGS_MAX: usize = 50;
/// The maximum size of a finding's file, in bytes. Larger ones are skipped.
const FINDING_BYTES_MAX: u64 = 1 << 20;
/// The maximum size of the list of workers, in bytes.
const WORKERS_BYTES_MAX: u64 = 16 << 20;

/// The output directory of a search or sweep, which the dashboard polls.
#[derive(Debug, Clone)]
pub struct WatchedDir(PathBuf);

/// A file's modification time and length, to detect changes. `None` if it is missing.
type FileVersion = Option<(SystemTime, u64)>;

/// The versions of all files that the status depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DirVersions {
    search: FileVersion,
    runs: FileVersion,
    workers: FileVersion,
    report: FileVersion,
    findings: Vec<FileVersion>,
}

/// A finding as read from disk.
struct FindingFile {
    finding: Finding,
    /// The finding's directory, relative to the output directory.
    dir: PathBuf,
}

impl WatchedDir {
    /// Watches the directory at `path`, which need not exist yet.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn versions(&self) -> DirVersions {
        let stamp = |path: &Path| {
            let info = fs::metadata(path).ok()?;
            Some((info.modified().ok()?, info.len()))
        };
        let findings = self.finding_dirs().into_iter();
        DirVersions {
            search: stamp(&self.0.join(checkpoint::FILE_NAME)),
            runs: stamp(&self.0.join(runs::PROGRESS_FILE)),
            workers: stamp(&self.0.join(super::WORKERS_FILE)),
            report: stamp(&self.0.join("report.html")),
            findings: findings
                .map(|dir| stamp(&self.0.join(dir).join("findings")))
                .collect(),
        }
    }

    /// The directories of the first [`FINDINGS_MAX`] findings, relative to the output directory.
    fn finding_dirs(&self) -> Vec<PathBuf> {
        let dirs = (1..=FINDINGS_MAX).map(|number| PathBuf::from(format!("findings/{number:03}")));
        dirs.take_while(|dir| self.0.join(dir).exists()).collect()
    }

    /// The first finding of each failed property, by property name.
    fn finding_files(&self) -> BTreeMap<String, FindingFile> {
        let mut by_property = BTreeMap::new();
        for dir in self.finding_dirs() {
            let files = fs::read_dir(self.0.join(&dir).join("findings"))
                .into_iter()
                .flatten();
            for file in files.flatten() {
                // A partly written file is skipped until a later update.
                let small = file
                    .metadata()
                    .is_ok_and(|info| info.len() <= FINDING_BYTES_MAX);
                let text = small.then(|| fs::read(file.path()).ok()).flatten();
                let finding = text.and_then(|text| serde_json::from_slice::<Finding>(&text).ok());
                if let Some(finding) = finding {
                    let dir = dir.clone();
                    let property = finding.property.clone();
                    by_property
                        .entry(property)
                        .or_insert(FindingFile { finding, dir });
                }
            }
        }
        by_property
    }

    /// The complete current status, in the form that the page's script expects.
    pub(super) fn status(&self) -> Value {
        let mut status = self.progress();
        let fleet = read_bounded(&self.0.join(super::WORKERS_FILE), WORKERS_BYTES_MAX).ok();
        status["fleet"] = fleet
            .and_then(|json| serde_json::from_slice(&json).ok())
            .unwrap_or_default();
        status
    }

    fn progress(&self) -> Value {
        if let Some((info, ended)) = runs::read(&self.0) {
            return self.sweep_status(&info, &ended);
        }
        let saved = SearchCheckpoint::read(&self.0).ok();
        let Some((saved, search)) = saved
            .as_ref()
            .and_then(|it| Some((it, it.search.as_ref()?)))
        else {
            // The search state is not written yet, or has another version's format. Its report can
            // still be shown.
            return json!({
                "name": "",
                "file": "",
                "ended": self.0.join("report.html").exists(),
                "findings": [],
                "exploration": null,
            });
        };
        // The report is written last.
        let ended = self.0.join("report.html").exists();
        let why = if ended { "finished or stopped" } else { "" };
        let files = self.finding_files();
        let finding = |(property, found): (&String, &PropertyViolations)| {
            json!({
                "property": property,
                "at_ns": found.first.at_ns,
                "round": found.first.round,
                "arm": found.first.strategy.name(),
                "told": files.get(property).map(|file| self.finding_details(file)),
            })
        };
        let name = match saved.variant.as_str() {
            "" => saved.scenario.clone(),
            variant => format!("{}[{variant}]", saved.scenario),
        };
        json!({
            "name": name,
            "file": saved.file,
            "ended": ended,
            "islands": search.islands.map(|progress| progress.spec.count),
            "rounds": saved.explore.rounds,
            "findings": search.found.iter().map(finding).collect::<Vec<_>>(),
            "exploration": summary(search, &saved.explore, why),
            "assertions": search.assertions.properties(),
        })
    }

    /// A finding's details, with the commands that investigate it.
    fn finding_details(&self, files: &FindingFile) -> Value {
        let path = path_argument(self.0.join(&files.dir));
        let command = |name: &str| shell_line(&["chaosrun", name, &path]);
        let page = files.dir.join("report.html");
        json!({
            "finding": live::finding(&files.finding),
            "page": self.0.join(&page).exists().then(|| page.display().to_string()),
            "commands": {
                "Reproduce": command("reproduce"),
                "Debug": command("debug"),
                "Write a bug report": command("triage"),
            },
        })
    }

    /// The status of a seed sweep, in the form of a report's list of runs.
    fn sweep_status(&self, info: &SweepHeader, ended: &[SweepEntry]) -> Value {
        let run = |(number, run): (usize, &SweepEntry)| {
            let path = path_argument(self.0.join(&run.dir));
            let command = |name: &str| shell_line(&["chaosrun", name, &path]);
            let problem = run.problem.as_ref();
            let problem = problem.map(|(what, why)| json!({ "what": what, "why": why }));
            json!({
                "number": number,
                "name": info.name,
                "title": info.name,
                "seed": run.seed,
                "verdict": run.verdict,
                "sentence": run.verdict.as_str(),
                "trouble": problem,
                "commands": {
                    "Reproduce": command("reproduce"),
                    "Debug": command("debug"),
                },
            })
        };
        json!({
            "name": info.name,
            "file": info.file,
            "ended": self.0.join("report.html").exists(),
            "findings": [],
            "exploration": null,
            "wanted": info.runs,
            "runs": ended.iter().enumerate().map(run).collect::<Vec<_>>(),
        })
    }
}
