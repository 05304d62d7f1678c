//! What the folder of a search says.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::{Value, json};

use crate::explore::saved::{self, Saved};
use crate::explore::search::Found;
use crate::explore::summary::summary;
use crate::outcome::finding::Finding;
use crate::outcome::text::shell_line;
use crate::report::html::live;

use super::runs::{self, About, Ended};

/// The most findings whose stories are told.
const FINDINGS_MAX: usize = 50;
/// The largest file of a finding that is read, in bytes.
const FINDING_BYTES_MAX: u64 = 1 << 20;

/// The folder of a search.
#[derive(Debug, Clone)]
pub struct Folder(PathBuf);

/// By which it is seen that a file is another one: when it was written, and its length.
type Stamp = Option<(SystemTime, u64)>;

/// By which it is seen that there are news.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamps {
    search: Stamp,
    runs: Stamp,
    report: Stamp,
    findings: Vec<Stamp>,
}

/// What was written of a finding.
struct Told {
    finding: Finding,
    /// Its folder, in that of the search.
    folder: PathBuf,
}

impl Folder {
    /// The folder at a path, which need not be there yet.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn stamps(&self) -> Stamps {
        let stamp = |path: &Path| {
            let about = fs::metadata(path).ok()?;
            Some((about.modified().ok()?, about.len()))
        };
        let findings = self.folders().into_iter();
        Stamps {
            search: stamp(&self.0.join(saved::NAME)),
            runs: stamp(&self.0.join(runs::NAME)),
            report: stamp(&self.0.join("report.html")),
            findings: findings
                .map(|folder| stamp(&self.0.join(folder).join("findings")))
                .collect(),
        }
    }

    /// The folders of the first findings, in that of the search.
    fn folders(&self) -> Vec<PathBuf> {
        let folders =
            (1..=FINDINGS_MAX).map(|number| PathBuf::from(format!("findings/{number:03}")));
        folders
            .take_while(|folder| self.0.join(folder).exists())
            .collect()
    }

    /// What was written of violated properties, by their names.
    fn told(&self) -> BTreeMap<String, Told> {
        let mut told = BTreeMap::new();
        for folder in self.folders() {
            let files = fs::read_dir(self.0.join(&folder).join("findings"))
                .into_iter()
                .flatten();
            for file in files.flatten() {
                // One that is not complete yet is news later.
                let small = file
                    .metadata()
                    .is_ok_and(|about| about.len() <= FINDING_BYTES_MAX);
                let text = small.then(|| fs::read(file.path()).ok()).flatten();
                let finding = text.and_then(|text| serde_json::from_slice::<Finding>(&text).ok());
                if let Some(finding) = finding {
                    let folder = folder.clone();
                    let property = finding.property.clone();
                    told.entry(property).or_insert(Told { finding, folder });
                }
            }
        }
        told
    }

    /// All that there is to know now.
    pub(super) fn news(&self) -> Value {
        if let Some((about, ended)) = runs::read(&self.0) {
            return self.news_of_runs(&about, &ended);
        }
        let saved = Saved::read(&self.0).ok();
        let Some((saved, search)) = saved
            .as_ref()
            .and_then(|it| Some((it, it.search.as_ref()?)))
        else {
            // It is not there yet, or of another chaosrun, whose report says all the same.
            return json!({
                "name": "",
                "file": "",
                "ended": self.0.join("report.html").exists(),
                "findings": [],
                "exploration": null,
            });
        };
        // The report comes last.
        let ended = self.0.join("report.html").exists();
        let why = if ended { "it was done or stopped" } else { "" };
        let told = self.told();
        let finding = |(property, found): (&String, &Found)| {
            json!({
                "property": property,
                "at_ns": found.first.at_ns,
                "round": found.first.round,
                "arm": found.first.arm.name(),
                "told": told.get(property).map(|told| self.story(told)),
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
            "rounds": saved.explore.rounds,
            "findings": search.found.iter().map(finding).collect::<Vec<_>>(),
            "exploration": summary(search, &saved.explore, why),
            "assertions": search.assertions.properties(),
        })
    }

    /// What happened in a finding, and what to do with it.
    fn story(&self, told: &Told) -> Value {
        let path = self.0.join(&told.folder).display().to_string();
        let command = |name: &str| shell_line(&["chaosrun", name, &path]);
        let page = told.folder.join("report.html");
        json!({
            "finding": live::finding(&told.finding),
            "page": self.0.join(&page).exists().then(|| page.display().to_string()),
            "commands": {
                "See it again": command("reproduce"),
                "Look into it": command("debug"),
                "Tell others": command("triage"),
            },
        })
    }

    /// What there is to know of runs with many seeds, in the form of a report's list of runs.
    fn news_of_runs(&self, about: &About, ended: &[Ended]) -> Value {
        let run = |(number, run): (usize, &Ended)| {
            let path = self.0.join(&run.folder).display().to_string();
            let command = |name: &str| shell_line(&["chaosrun", name, &path]);
            let trouble = run.trouble.as_ref();
            let trouble = trouble.map(|(what, why)| json!({ "what": what, "why": why }));
            json!({
                "number": number,
                "name": about.name,
                "title": about.name,
                "seed": run.seed,
                "verdict": run.verdict,
                "sentence": run.verdict.word(),
                "trouble": trouble,
                "commands": {
                    "See it again": command("reproduce"),
                    "Look into it": command("debug"),
                },
            })
        };
        json!({
            "name": about.name,
            "file": about.file,
            "ended": self.0.join("report.html").exists(),
            "findings": [],
            "exploration": null,
            "wanted": about.runs,
            "runs": ended.iter().enumerate().map(run).collect::<Vec<_>>(),
        })
    }
}
