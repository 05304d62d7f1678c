//! The files that one run leaves in its folder.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Component, Path};

use super::{Places, Unwritable};
use crate::cli::reproduce;
use crate::outcome::model::{Origin, Property, Report};
use crate::outcome::summary::Attachment;
use crate::plan::Plan;
use crate::recording::{self, Recording};
use crate::report::events::EventWriter;
use crate::report::timeline::Timeline;
use crate::run::Outcome;

/// What was written of a run.
#[derive(Debug, Default)]
pub(in crate::cli) struct Written {
    /// The files.
    pub attachments: Vec<Attachment>,
    /// Those that could not be written.
    pub failures: Vec<Unwritable>,
}

/// The names of the files with a plan's network traffic.
pub(in crate::cli) fn capture_names(plan: &Plan) -> impl Iterator<Item = String> {
    let networks = plan.networks.iter().filter(|network| network.pcap);
    networks.map(|network| format!("{}.pcapng", network.name))
}

impl Places {
    /// Writes a file and lists it as an attachment, or notes why it could not be written.
    fn attach(
        &self,
        written: &mut Written,
        file: &str,
        (name, content_type): (String, &str),
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) {
        match self.write(file, write) {
            Ok(path) => {
                let relative = path.strip_prefix(&self.root).unwrap_or(&path);
                written.attachments.push(Attachment {
                    name,
                    path: relative.display().to_string(),
                    content_type: content_type.to_owned(),
                });
            }
            Err(failure) => written.failures.push(failure),
        }
    }

    /// Writes a run's consoles, collected files and events. One failure does not stop the rest.
    pub fn write_run(&self, plan: &Plan, outcome: &Outcome) -> Written {
        let mut written = Written::default();
        // Those of an earlier run would be mistaken for this one's.
        let stale = |name: &str| name.starts_with("consoles/") || name.starts_with("files/");
        written.failures.extend(self.remove_where(stale).err());
        for (node, bytes) in plan.nodes.iter().zip(&outcome.consoles) {
            let file = format!("consoles/{}.log", node.name);
            let about = (format!("console of {}", node.name), "text/plain");
            self.attach(&mut written, &file, about, |path| fs::write(path, bytes));
        }
        let mut taken = BTreeSet::new();
        for file in &outcome.files {
            let node = &plan.nodes[file.node].name;
            let name = collected_name(node, &file.path, &mut taken);
            let about = (
                format!("{} of {node}", file.path),
                "application/octet-stream",
            );
            self.attach(&mut written, &name, about, |path| {
                fs::write(path, &file.bytes)
            });
        }
        for file in capture_names(plan) {
            let network = file.strip_suffix(".pcapng").unwrap_or(&file);
            let about = (format!("traffic of {network}"), "application/x-pcapng");
            // The run itself has written it.
            self.attach(&mut written, &file, about, |_| Ok(()));
        }
        let about = ("events".to_owned(), "application/jsonl");
        self.attach(&mut written, "events.jsonl", about, |path| {
            let mut out = EventWriter::new(BufWriter::new(File::create(path)?));
            let events = &mut outcome.events.iter();
            events.try_for_each(|event| out.write(event))?;
            out.finish().map(drop)
        });
        let about = ("trace for ui.perfetto.dev".to_owned(), "application/json");
        self.attach(&mut written, "trace.json", about, |path| {
            let mut timeline = Timeline::of_nodes(plan.nodes.iter().map(|node| node.name.as_str()));
            outcome.events.iter().for_each(|event| timeline.add(event));
            for file in capture_names(plan) {
                let traffic = File::open(self.folder.join(file))?;
                timeline.add_traffic(traffic).map_err(io::Error::other)?;
            }
            timeline.write_trace(BufWriter::new(File::create(path)?))
        });
        written
    }

    /// Writes a run's recording, or removes that of an earlier run.
    pub fn write_recording(&self, recording: Option<&Recording>, written: &mut Written) {
        let Some(recording) = recording else {
            return written
                .failures
                .extend(self.remove(&[reproduce::NAME]).err());
        };
        let about = ("recording".to_owned(), "application/octet-stream");
        self.attach(written, reproduce::NAME, about, |path| {
            recording::write(path, recording).map_err(io::Error::other)
        });
    }

    /// Writes a run's findings and assertions.
    pub fn write_verdicts(&self, report: &Report, failures: &mut Vec<Unwritable>) {
        failures.extend(self.remove_run_findings().err());
        for finding in &report.findings {
            let name = format!("findings/{:03}.json", finding.number);
            failures.extend(self.write_json(&name, finding).err());
        }
        let of_guests = |property: &&Property| property.origin == Origin::Sdk;
        let assertions: Vec<&Property> = report.properties.iter().filter(of_guests).collect();
        failures.extend(self.write_assertions(&assertions).err());
    }

    /// Removes the `findings/NNN.json` of an earlier run. A search's findings are folders, and stay.
    pub fn remove_run_findings(&self) -> Result<(), Unwritable> {
        self.remove_where(|name| name.starts_with("findings/") && name.ends_with(".json"))
    }

    /// Writes the verdicts of the guests' assertions.
    pub fn write_assertions(&self, assertions: &[&Property]) -> Result<(), Unwritable> {
        self.write_json("assertions.json", &assertions)
    }

    fn write_json(&self, name: &str, value: &impl serde::Serialize) -> Result<(), Unwritable> {
        let write = |path: &Path| fs::write(path, serde_json::to_vec_pretty(value)?);
        self.write(name, write).map(drop)
    }
}

/// Where a file collected from a guest goes. The guest chooses `path`, so it must neither leave the node's
/// folder nor replace one of the files in `taken`.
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
    unique.expect("there is no end to numbers")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collected_files_stay_in_their_folder_and_do_not_collide() {
        let mut taken = BTreeSet::new();
        let names = ["/a/b", "/../a/b", "a/./b"].map(|path| collected_name("n1", path, &mut taken));
        assert_eq!(names, ["files/n1/a/b", "files/n1/a/b~2", "files/n1/a/b~3"]);
    }
}
