//! The files that each run writes to its output directory: consoles, collected guest files, events,
//! the trace, the recording and findings.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Component, Path};

use chaosrun_checkers::property::history_file;
use chaosrun_judge::report::events::EventWriter;
use chaosrun_judge::report::secrets;
use chaosrun_judge::report::timeline::RunTimeline;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::{PropertyOrigin, PropertyResult, RunReport};
use chaosrun_outcome::outcome::summary::ReportAttachment;
use chaosrun_simulator::run::RunOutcome;

use super::{OutputDir, OutputError, RECORDING_FILE};
use crate::recording::{self, Recording};

/// The result of writing a run's files.
#[derive(Debug, Default)]
pub(crate) struct WrittenFiles {
    /// The files that were written.
    pub attachments: Vec<ReportAttachment>,
    /// One error for each file that could not be written.
    pub failures: Vec<OutputError>,
}

/// The names of a plan's packet capture files.
pub(crate) fn capture_names(plan: &Plan) -> impl Iterator<Item = String> {
    let networks = plan.networks.iter().filter(|network| network.pcap);
    networks.map(|network| format!("{}.pcapng", network.name))
}

/// The name of a node's console file.
pub(crate) fn console_name(node: &str) -> String {
    format!("consoles/{node}.log")
}

impl OutputDir {
    /// Writes a file and adds it to the attachments, or records the error.
    fn attach(
        &self,
        written: &mut WrittenFiles,
        file: &str,
        (name, content_type): (String, &str),
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) {
        match self.write(file, write) {
            Ok(path) => {
                let relative = path.strip_prefix(&self.root).unwrap_or(&path);
                written.attachments.push(ReportAttachment {
                    name,
                    path: relative.display().to_string(),
                    content_type: content_type.to_owned(),
                });
            }
            Err(failure) => written.failures.push(failure),
        }
    }

    /// Writes a run's consoles, collected files, histories, events and trace. A failed write does not
    /// prevent the others.
    pub fn write_run(&self, plan: &Plan, outcome: &RunOutcome) -> WrittenFiles {
        let mut written = WrittenFiles::default();
        // Files from an earlier run would be mistaken for this run's.
        let stale = |name: &str| {
            ["consoles/", "files/", "histories/"]
                .iter()
                .any(|dir| name.starts_with(dir))
        };
        written.failures.extend(self.remove_where(stale).err());
        for (node, bytes) in plan.nodes.iter().zip(&outcome.consoles) {
            let file = console_name(&node.name);
            let label = (format!("console of {}", node.name), "text/plain");
            self.attach(&mut written, &file, label, |path| {
                fs::write(path, secrets::registered().bytes(bytes))
            });
        }
        let mut taken = BTreeSet::new();
        for file in &outcome.files {
            let node = &plan.nodes[file.node].name;
            let name = collected_name(node, &file.path, &mut taken);
            let label = (
                format!("{} of {node}", file.path),
                "application/octet-stream",
            );
            self.attach(&mut written, &name, label, |path| {
                fs::write(path, &file.bytes)
            });
        }
        self.write_histories(outcome, &mut written);
        for file in capture_names(plan) {
            let network = file.strip_suffix(".pcapng").unwrap_or(&file);
            let label = (format!("traffic of {network}"), "application/x-pcapng");
            // The run has already written the capture.
            self.attach(&mut written, &file, label, |_| Ok(()));
        }
        let label = ("events".to_owned(), "application/jsonl");
        self.attach(&mut written, "events.jsonl", label, |path| {
            let mut out = EventWriter::new(BufWriter::new(File::create(path)?));
            let events = &mut outcome.events.iter();
            events.try_for_each(|event| out.write(event))?;
            out.finish().map(drop)
        });
        let label = ("trace for ui.perfetto.dev".to_owned(), "application/json");
        self.attach(&mut written, "trace.json", label, |path| {
            let mut timeline =
                RunTimeline::of_nodes(plan.nodes.iter().map(|node| node.name.as_str()));
            outcome.events.iter().for_each(|event| timeline.add(event));
            for file in capture_names(plan) {
                let traffic = File::open(self.dir.join(file))?;
                timeline.add_messages(traffic).map_err(io::Error::other)?;
            }
            let mut trace = Vec::new();
            timeline.write_trace(&mut trace)?;
            write_masked(path, &String::from_utf8_lossy(&trace))
        });
        written
    }

    /// Writes each history that a property checked.
    fn write_histories(&self, outcome: &RunOutcome, written: &mut WrittenFiles) {
        let mut names = BTreeSet::new();
        let histories = outcome.results.iter().flat_map(|result| &result.history);
        for history in histories.filter(|history| names.insert(&history.name)) {
            let label = (format!("history {}", history.name), "application/json");
            self.attach(written, &history_name(&history.name), label, |path| {
                history_file::write_json(&history.operations, BufWriter::new(File::create(path)?))
            });
        }
    }

    /// Writes a run's recording. If there is none, removes the recording of an earlier run.
    pub fn write_recording(&self, recording: Option<&Recording>, written: &mut WrittenFiles) {
        let Some(recording) = recording else {
            return written
                .failures
                .extend(self.remove(&[RECORDING_FILE]).err());
        };
        let label = ("recording".to_owned(), "application/octet-stream");
        self.attach(written, RECORDING_FILE, label, |path| {
            recording::write(path, recording).map_err(io::Error::other)
        });
    }

    /// Writes a run's findings and assertions.
    pub fn write_verdicts(&self, report: &RunReport, failures: &mut Vec<OutputError>) {
        failures.extend(self.remove_run_findings().err());
        for finding in &report.findings {
            let name = format!("findings/{:03}.json", finding.number);
            let mut finding = finding.clone();
            secrets::registered().mask_signature(&mut finding);
            failures.extend(self.write_json(&name, &finding).err());
        }
        let of_guests = |property: &&PropertyResult| property.origin == PropertyOrigin::Sdk;
        let assertions: Vec<&PropertyResult> = report.properties.iter().filter(of_guests).collect();
        failures.extend(self.write_assertions(&assertions).err());
    }

    /// Removes the `findings/NNN.json` files of an earlier run. A search's findings are directories
    /// and are not affected.
    pub fn remove_run_findings(&self) -> Result<(), OutputError> {
        self.remove_where(|name| name.starts_with("findings/") && name.ends_with(".json"))
    }

    /// Writes the verdicts of the guests' assertions.
    pub fn write_assertions(&self, assertions: &[&PropertyResult]) -> Result<(), OutputError> {
        self.write_json("assertions.json", &assertions)
    }

    fn write_json(&self, name: &str, value: &impl serde::Serialize) -> Result<(), OutputError> {
        let write = |path: &Path| write_masked(path, &serde_json::to_string_pretty(value)?);
        self.write(name, write).map(drop)
    }
}

fn write_masked(path: &Path, json: &str) -> io::Result<()> {
    fs::write(path, secrets::registered().json(json).as_bytes())
}

/// The output path for a history. A name that is unsafe as a file name gets a hash to keep it unique.
fn history_name(name: &str) -> String {
    let is_safe = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let safe: String = name.chars().filter(is_safe).take(100).collect();
    match safe == name {
        true => format!("histories/{name}.json"),
        false => format!(
            "histories/{safe}~{:.12}.json",
            blake3::hash(name.as_bytes()).to_hex().as_str()
        ),
    }
}

/// The output path for a file collected from a guest. The guest controls `path`, so the result must
/// stay inside the node's directory and differ from every name in `taken`.
fn collected_name(node: &str, path: &str, taken: &mut BTreeSet<String>) -> String {
    let mut name = format!("files/{node}");
    for part in Path::new(path).components() {
        if let Component::Normal(part) = part {
            name = format!("{name}/{}", part.to_string_lossy());
        }
    }
    let numbered = (2..).map(|number| format!("{name}~{number}"));
    let mut candidates = std::iter::once(name.clone()).chain(numbered);
    let unique = candidates.find(|name| taken.insert(name.clone()));
    unique.expect("the range is unbounded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_stay_in_their_directory_and_do_not_collide() {
        assert_eq!(history_name("kv-1"), "histories/kv-1.json");
        assert!(history_name("../kv").starts_with("histories/kv~"));
        assert_ne!(history_name("../kv"), history_name("k v"));
    }

    #[test]
    fn collected_files_stay_in_their_directory_and_do_not_collide() {
        let mut taken = BTreeSet::new();
        let names = ["/a/b", "/../a/b", "a/./b"].map(|path| collected_name("n1", path, &mut taken));
        assert_eq!(names, ["files/n1/a/b", "files/n1/a/b~2", "files/n1/a/b~3"]);
    }
}
