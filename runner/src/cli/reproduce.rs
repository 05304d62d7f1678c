//! `chaosrun reproduce FILE`, which checks that a recording still gives the recorded result, and
//! `chaosrun info FILE`, which describes a recording.

use std::path::PathBuf;

use chaosrun_outcome::outcome::model::Verdict;
use chaosrun_outcome::outcome::text::{self, short_line};
use chaosrun_outcome::outcome::time::{counted, human_duration};

use super::recorded::RecordingArgs;
use super::{Exit, Failure, print};
use crate::campaign::Reproduction;
use crate::campaign::recording::{self, run_label};
use crate::recording::Recording;

/// Replay a failure exactly, with the programs that were recorded.
#[derive(Debug, clap::Args)]
pub(super) struct ReproduceArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Describe a recording.
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// A recording, or a run's output directory.
    recording: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Print the scenario's text and the files that it includes.
    #[arg(long, conflicts_with = "json")]
    scenario: bool,
    /// Print the last recorded events as in `events.jsonl`, without replaying. `chaosrun events`
    /// shows all events.
    #[arg(long, conflicts_with_all = ["json", "scenario"])]
    events: bool,
}

impl ReproduceArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let recording = &opened.recording;
        let hashes = counted(recording.chain.len() as u64, "state hash", "state hashes");
        let same = format!("matches the recorded run, {hashes} equal");
        let failed: Vec<&str> = recording.failed().collect();
        let reproduction = opened.reproduce()?;
        let data = serde_json::json!({
            "identical": reproduction == Reproduction::Identical,
            "failed": failed,
            "changed": if let Reproduction::VerdictsChanged(all) = &reproduction { &all[..] } else { &[] },
            "stopped": if let Reproduction::Stopped(why) = &reproduction { Some(why) } else { None },
        });
        let (result, exit) = match reproduction {
            Reproduction::Identical if failed.is_empty() => {
                (format!("{same}; nothing fails, as recorded"), Exit::Passed)
            }
            Reproduction::Identical => {
                let failed = text::line(&failed.join(", "), usize::MAX);
                (format!("{same}; fails as recorded: {failed}"), Exit::Passed)
            }
            Reproduction::VerdictsChanged(changed) => {
                let changed = short_line(&changed.join(", "));
                (
                    format!("{same}, but verdicts changed: {changed}"),
                    Exit::Inconclusive,
                )
            }
            Reproduction::Stopped(why) => (format!("stopped early: {why}"), Exit::Inconclusive),
        };
        match self.json {
            true => super::stdio::print_json(&data),
            false => print(&format!("{}: {result}\n", run_label(recording))),
        }
        Ok(exit)
    }
}

impl InfoArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let recording = recording::read(&self.recording)?;
        if self.json {
            let json = serde_json::to_string_pretty(&recording).unwrap_or_default();
            print(&(json + "\n"));
            return Ok(Exit::Passed);
        }
        if self.scenario {
            for (name, source) in &recording.texts {
                print(&format!("==> {} <==\n", short_line(name)));
                // The text is untrusted and goes to a terminal, so escape it.
                let lines = source
                    .lines()
                    .map(|line| text::line(line, usize::MAX) + "\n");
                print(&lines.collect::<String>());
            }
            return Ok(Exit::Passed);
        }
        if self.events {
            let lines = recording
                .events
                .iter()
                .map(|event| text::line(event, usize::MAX) + "\n");
            print(&lines.collect::<String>());
            return Ok(Exit::Passed);
        }
        print_facts(&recording, "length");
        print(&format!("{:<13} {}\n", "verdicts", verdicts(&recording)));
        for failed in recording.failed() {
            print(&format!("{:<13} {}\n", "fails", short_line(failed)));
        }
        Ok(Exit::Passed)
    }
}

/// Prints the fields that recordings and snapshots share. `length` is the label of the end time.
pub(super) fn print_facts(recording: &Recording, length: &str) {
    let last = recording.chain.last().map_or(0, |link| link.chain);
    let lines = [
        ("run", run_label(recording)),
        ("file", text::line(&recording.file, usize::MAX)),
        ("plan", recording.plan.hash()),
        ("chaosrun", short_line(&recording.recorded_by())),
        ("model", recording.plan.model.to_string()),
        (length, human_duration(recording.end_ns)),
        ("instructions", recording.instructions.to_string()),
        (
            "state hash",
            format!("{last:032x} (last of {})", recording.chain.len()),
        ),
        ("overrides", recording.tape.overrides().count().to_string()),
        ("contents", contents(recording)),
    ];
    for (what, value) in lines {
        print(&format!("{what:<13} {value}\n"));
    }
    for image in &recording.images {
        let (kernel, initrd) = (short_hash(&image.kernel), short_hash(&image.initrd));
        print(&format!(
            "{:<13} {}: kernel {kernel}, initrd {initrd}\n",
            "node",
            short_line(&image.node)
        ));
    }
}

/// Describes how a recording stores its boot images.
fn contents(recording: &Recording) -> String {
    let kib = recording.embedded_bytes().div_ceil(1024);
    let references: Vec<String> = (recording.references().iter())
        .map(|packages| short_line(&packages.to_string()))
        .collect();
    match (kib, references.is_empty()) {
        _ if recording.lacks_payload() => {
            "stored separately in `recorded-objects`, which was not found".to_owned()
        }
        (0, _) => "hashes only; needs the original project".to_owned(),
        (_, true) => format!("{kib} KiB, complete"),
        (_, false) => format!(
            "{kib} KiB, plus references to Debian's {}",
            references.join(" and ")
        ),
    }
}

fn verdicts(recording: &Recording) -> String {
    let count = |verdict: Verdict| {
        let all = recording.verdicts.values();
        all.filter(|other| **other == verdict).count()
    };
    format!(
        "{} passed, {} failed, {} inconclusive",
        count(Verdict::Pass),
        count(Verdict::Fail),
        count(Verdict::Inconclusive)
    )
}

/// The first 12 digits of a hash.
fn short_hash(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}
