//! The folder of a run's reports.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Component, Path, PathBuf};

use super::reproduce;
use crate::artifact::{IGNORES_ALL, REPORTS};
use crate::dashboard::runs;
use crate::outcome::model::{Document, Origin, Property, Report};
use crate::outcome::summary::Attachment;
use crate::plan::Plan;
use crate::recording::{self, Recording};
use crate::report::events::EventWriter;
use crate::report::timeline::Timeline;
use crate::report::write::{Targets, WriteError, write_all};
use crate::run::Outcome;

/// Something could not be written.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("can't write `{}`: {why}", path.display())]
#[diagnostic(
    code(chaosrun::run::unwritable),
    help("`--out DIR` names another folder for the reports")
)]
pub(super) struct Unwritable {
    path: PathBuf,
    why: std::io::Error,
}

impl From<WriteError> for Unwritable {
    fn from(error: WriteError) -> Self {
        Self {
            path: error.path,
            why: error.source,
        }
    }
}

/// Writes a file of text.
pub(super) fn write_text(path: &Path, text: &str) -> Result<(), Unwritable> {
    writing(path, || fs::write(path, text))
}

/// Where the reports of a scenario go.
pub(super) struct Places {
    folder: PathBuf,
    /// Where the documents are, to which the names of files are relative.
    root: PathBuf,
    /// The folder of the whole run or search, which has the object store.
    top: PathBuf,
}

impl Places {
    /// The folder of a scenario's reports.
    pub fn folder(out: Option<&Path>, plan: &Plan, several: bool) -> PathBuf {
        let mut name = plan.name.clone();
        if !plan.variant.is_empty() {
            name = format!("{name}-{}", plan.variant);
        }
        // Names of scenarios and variants may have anything in them.
        let safe = |c: char| {
            if c.is_alphanumeric() || "-_.".contains(c) {
                c
            } else {
                '-'
            }
        };
        let name: String = name.chars().map(safe).collect();
        match out {
            Some(out) if several => out.join(name),
            Some(out) => out.to_owned(),
            None => Path::new(REPORTS).join(name),
        }
    }

    /// Makes the folder and makes sure that it can be written to, before anything runs for nothing. The
    /// folders in `taken` are those of other scenarios: of several with the same name, as are those that
    /// are written in both languages, each has a folder of its own.
    pub fn new(
        out: Option<&Path>,
        plan: &Plan,
        several: bool,
        taken: &mut BTreeSet<PathBuf>,
    ) -> Result<Self, Unwritable> {
        let folder = Self::folder(out, plan, several);
        let mut places = Self {
            folder: folder.clone(),
            root: PathBuf::new(),
            top: PathBuf::new(),
        };
        let mut number = 1;
        while !taken.insert(places.folder.clone()) {
            number += 1;
            let mut name = folder.file_name().unwrap_or_default().to_owned();
            name.push(format!("-{number}"));
            places.folder = folder.with_file_name(name);
        }
        places.root.clone_from(&places.folder);
        places.top.clone_from(&places.folder);
        let is_new = !places.folder.exists();
        places.prepare(&places.folder)?;
        if is_new {
            // It may be in a project's folder. A folder that was there before may be the project's own.
            write_text(&places.folder.join(".gitignore"), IGNORES_ALL)?;
        }
        // Should this run be killed, an old report must not be taken for its own.
        for name in [
            "report.json",
            "junit.xml",
            "report.html",
            "report.txt",
            runs::NAME,
        ] {
            places.remove(name)?;
        }
        let probe = places.folder.join(".chaosrun-probe");
        writing(&probe, || {
            File::create(&probe).and_then(|_| fs::remove_file(&probe))
        })?;
        Ok(places)
    }

    /// Removes a file of an earlier run, if it is there.
    pub fn remove(&self, name: &str) -> Result<(), Unwritable> {
        let old = self.folder.join(name);
        match old.exists() {
            true => writing(&old, || fs::remove_file(&old)),
            false => Ok(()),
        }
    }

    /// The folder of one seed.
    pub fn of_seed(&self, seed: u64, several: bool) -> PathBuf {
        match several {
            true => self.folder.join(format!("seed-{seed}")),
            false => self.folder.clone(),
        }
    }

    /// A folder in it for a part of the reports, which is empty.
    pub fn part(&self, name: &str) -> Result<Self, Unwritable> {
        let folder = self.folder.join(name);
        if folder.exists() {
            writing(&folder, || fs::remove_dir_all(&folder))?;
        }
        self.within(name)
    }

    /// The same with what is in it already.
    pub fn within(&self, name: &str) -> Result<Self, Unwritable> {
        let folder = self.folder.join(name);
        self.prepare(&folder)?;
        Ok(Self {
            folder,
            root: self.root.clone(),
            top: self.top.clone(),
        })
    }

    /// As [`Places::part`], for reports that can be read without the others.
    pub fn apart(&self, name: &str) -> Result<Self, Unwritable> {
        let part = self.part(name)?;
        Ok(Self {
            root: part.folder.clone(),
            ..part
        })
    }

    /// Removes numbered parts, of which there may be more than `count` from earlier.
    pub fn keep_parts(&self, count: usize) -> Result<(), Unwritable> {
        for number in count + 1.. {
            let old = self.folder.join(format!("{number:03}"));
            if !old.exists() {
                break;
            }
            writing(&old, || fs::remove_dir_all(&old))?;
        }
        Ok(())
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Writes a text beside the reports, and returns where it is.
    pub fn write_text(&self, name: &str, text: &str) -> Result<PathBuf, Unwritable> {
        let path = self.folder.join(name);
        write_text(&path, text)?;
        Ok(path)
    }

    /// Makes a folder.
    pub fn prepare(&self, folder: &Path) -> Result<(), Unwritable> {
        writing(folder, || fs::create_dir_all(folder))
    }

    /// Writes what happened in a run: consoles and events. What can't be written does not keep the rest
    /// from being written.
    pub fn write_run(&self, folder: &Path, plan: &Plan, outcome: &Outcome) -> Written {
        let mut written = Written::default();
        let consoles = folder.join("consoles");
        written.failures.extend(self.prepare(&consoles).err());
        for (node, bytes) in plan.nodes.iter().zip(&outcome.consoles) {
            let path = consoles.join(format!("{}.log", node.name));
            let done = writing(&path, || fs::write(&path, bytes));
            let name = format!("console of {}", node.name);
            written.add(done, self.attachment(&path, name, "text/plain"));
        }
        self.write_files(folder, plan, outcome, &mut written);
        for network in plan.networks.iter().filter(|network| network.pcap) {
            let path = folder.join(format!("{}.pcapng", network.name));
            let name = format!("traffic of {}", network.name);
            written.add(Ok(()), self.attachment(&path, name, "application/x-pcapng"));
        }
        let path = folder.join("events.jsonl");
        let done = writing(&path, || {
            let mut out = EventWriter::new(BufWriter::new(File::create(&path)?));
            let events = &mut outcome.events.iter();
            events.try_for_each(|event| out.write(event))?;
            out.finish().map(drop)
        });
        let events = self.attachment(&path, "events".to_owned(), "application/jsonl");
        written.add(done, events);
        let path = folder.join("trace.json");
        let done = writing(&path, || {
            let mut timeline = Timeline::of_nodes(plan.nodes.iter().map(|node| node.name.as_str()));
            outcome.events.iter().for_each(|event| timeline.add(event));
            for network in plan.networks.iter().filter(|network| network.pcap) {
                let traffic = File::open(folder.join(format!("{}.pcapng", network.name)))?;
                timeline.add_traffic(traffic).map_err(io::Error::other)?;
            }
            timeline.write_trace(BufWriter::new(File::create(&path)?))
        });
        let trace = "trace for ui.perfetto.dev".to_owned();
        written.add(done, self.attachment(&path, trace, "application/json"));
        written
    }

    /// Writes what was in files of the nodes, each below its node's name and by its path there. Those of an
    /// earlier run would be mistaken for them.
    fn write_files(&self, folder: &Path, plan: &Plan, outcome: &Outcome, written: &mut Written) {
        let files = folder.join("files");
        if files.exists() {
            let removed = writing(&files, || fs::remove_dir_all(&files));
            written.failures.extend(removed.err());
        }
        for file in &outcome.files {
            let node = &plan.nodes[file.node].name;
            // What guests say is not trusted, and must not lead out of the folder.
            let parts = Path::new(&file.path).components();
            let parts = parts.filter(|part| matches!(part, Component::Normal(_)));
            let path = files.join(node).join(parts.collect::<PathBuf>());
            let done = writing(&path, || {
                fs::create_dir_all(path.parent().unwrap_or(&files))?;
                fs::write(&path, &file.bytes)
            });
            let name = format!("{} of {node}", file.path);
            written.add(
                done,
                self.attachment(&path, name, "application/octet-stream"),
            );
        }
    }

    /// The folder of the whole run or search.
    pub fn top(&self) -> &Path {
        &self.top
    }

    /// Writes a run's recording, and removes the one of an earlier run that is there.
    pub fn write_recording(
        &self,
        folder: &Path,
        recording: Option<&Recording>,
        written: &mut Written,
    ) {
        let path = folder.join(reproduce::NAME);
        let done = match recording {
            Some(recording) => recording::write(&path, recording).map_err(io::Error::other),
            None if path.exists() => fs::remove_file(&path),
            None => return,
        };
        let done = writing(&path, || done);
        match recording {
            Some(_) => {
                let name = "recording".to_owned();
                written.add(
                    done,
                    self.attachment(&path, name, "application/octet-stream"),
                );
            }
            None => written.failures.extend(done.err()),
        }
    }

    /// Writes a run's findings and assertions.
    pub fn write_verdicts(&self, folder: &Path, report: &Report, failures: &mut Vec<Unwritable>) {
        failures.extend(self.write_findings(folder, report).err());
        let of_guests = |property: &&Property| property.origin == Origin::Sdk;
        let assertions: Vec<&Property> = report.properties.iter().filter(of_guests).collect();
        failures.extend(write_assertions(folder, &assertions).err());
    }

    /// Each finding in a file of its own. Files of an earlier run would be mistaken for this one's.
    fn write_findings(&self, folder: &Path, report: &Report) -> Result<(), Unwritable> {
        let findings = folder.join("findings");
        if findings.exists() {
            writing(&findings, || fs::remove_dir_all(&findings))?;
        }
        for finding in &report.findings {
            self.prepare(&findings)?;
            let path = findings.join(format!("{:03}.json", finding.number));
            let json = serde_json::to_vec_pretty(finding).unwrap_or_default();
            writing(&path, || fs::write(&path, json))?;
        }
        Ok(())
    }

    /// Writes the assertions of all timelines of a search.
    pub fn write_assertions(&self, assertions: &[&Property]) -> Result<(), Unwritable> {
        write_assertions(&self.folder, assertions)
    }

    /// Writes what is about all seeds.
    pub fn write_documents(&self, reports: &[Report]) -> Result<(), Unwritable> {
        let document = Document::new(env!("CARGO_PKG_VERSION"), reports.to_vec());
        Ok(write_all(&document, &Targets::in_directory(&self.folder))?)
    }

    fn attachment(&self, path: &Path, name: String, content_type: &str) -> Attachment {
        let relative = path.strip_prefix(&self.root).unwrap_or(path);
        Attachment {
            name,
            path: relative.display().to_string(),
            content_type: content_type.to_owned(),
        }
    }
}

/// The verdicts of the guests' assertions alone.
fn write_assertions(folder: &Path, assertions: &[&Property]) -> Result<(), Unwritable> {
    let path = folder.join("assertions.json");
    let json = serde_json::to_vec_pretty(assertions).unwrap_or_default();
    writing(&path, || fs::write(&path, json))
}

/// What was written of a run.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// The files.
    pub attachments: Vec<Attachment>,
    /// Those that could not be written.
    pub failures: Vec<Unwritable>,
}

impl Written {
    fn add(&mut self, done: Result<(), Unwritable>, attachment: Attachment) {
        match done {
            Ok(()) => self.attachments.push(attachment),
            Err(failure) => self.failures.push(failure),
        }
    }
}

pub(super) fn writing<T>(
    path: &Path,
    write: impl FnOnce() -> std::io::Result<T>,
) -> Result<T, Unwritable> {
    write().map_err(|why| Unwritable {
        path: path.to_owned(),
        why,
    })
}
