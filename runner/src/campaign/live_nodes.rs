//! What the user sees of the nodes of a run before it has ended: their console files, and the nodes that are
//! not ready yet.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

use chaosrun_judge::report::secrets;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::NodeSpec;
use chaosrun_outcome::outcome::text::line;
use chaosrun_outcome::outcome::time::seconds_millis;
use chaosrun_simulator::run::NodeOutput;

use super::context::Campaign;
use super::event::CampaignEvent;
use super::output::{OutputDir, console_name};

/// A status names this many nodes, each with this many characters of its last line.
const MAX_NAMED_NODES: usize = 3;
const MAX_LINE_CHARS: usize = 60;

pub(super) struct LiveNodes<'a> {
    campaign: &'a Campaign,
    consoles: Vec<LiveConsole<'a>>,
    unready: Vec<usize>,
    /// Whether each line also becomes an event.
    emits_lines: bool,
}

struct LiveConsole<'a> {
    node: &'a str,
    file: Option<PathBuf>,
    /// The lines that the file lacks.
    pending: String,
    /// The bytes that the file may still take.
    room: u64,
    last_line: String,
}

impl<'a> LiveNodes<'a> {
    pub fn new(campaign: &'a Campaign, plan: &'a Plan, emits_lines: bool) -> Self {
        let console = |node: &'a NodeSpec| LiveConsole {
            node: &node.name,
            file: None,
            pending: String::new(),
            room: node.console.limit_bytes,
            last_line: String::new(),
        };
        Self {
            campaign,
            consoles: plan.nodes.iter().map(console).collect(),
            unready: Vec::new(),
            emits_lines,
        }
    }

    /// Writes the consoles to `dir` from now on. Errors are ignored here, because they recur when the run's
    /// files are written.
    pub fn write_to(&mut self, dir: &OutputDir) {
        for console in &mut self.consoles {
            console.file = dir.write_text(&console_name(console.node), "").ok();
        }
    }

    pub fn hear(&mut self, output: NodeOutput) {
        self.unready = output.unready;
        for (node, line) in output.lines {
            let console = &mut self.consoles[node];
            if self.emits_lines {
                let (node, line) = (console.node, &*line);
                self.campaign.emit(CampaignEvent::Console { node, line });
            }
            console.room = console.room.saturating_sub(line.len() as u64 + 1);
            if console.file.is_some() && console.room > 0 {
                console.pending.extend([&line, "\n"]);
            }
            if !line.trim().is_empty() {
                console.last_line = line;
            }
        }
    }

    /// Appends the new lines to the files.
    pub fn flush(&mut self) {
        for console in &mut self.consoles {
            let lines = std::mem::take(&mut console.pending);
            if let Some(file) = console.file.as_ref().filter(|_| !lines.is_empty()) {
                let masked = secrets::registered().bytes(lines.as_bytes());
                let file = OpenOptions::new().append(true).open(file);
                let _ = file.and_then(|mut file| file.write_all(&masked));
            }
        }
    }

    /// The virtual time of a start-up, and the nodes that are not ready, each with its last line.
    pub fn start_status(&self, now_ns: u64) -> String {
        let describe = |node: &usize| {
            let LiveConsole {
                node, last_line, ..
            } = &self.consoles[*node];
            // A secret must be masked before the line is cut.
            let masked = secrets::registered().text(last_line);
            match &*line(without_time(&masked), MAX_LINE_CHARS) {
                "" => (*node).to_owned(),
                last_line => format!("{node} \"{last_line}\""),
            }
        };
        let named = Vec::from_iter(self.unready.iter().take(MAX_NAMED_NODES).map(describe));
        let mut status = format!("at {} s", seconds_millis(now_ns));
        if !named.is_empty() {
            status += &format!(", not ready: {}", named.join(", "));
        }
        if let more @ 1.. = self.unready.len() - named.len() {
            status += &format!(" and {more} more");
        }
        status
    }
}

/// A line without its leading timestamp, which would take most of the room.
fn without_time(line: &str) -> &str {
    let is_time = |c: char| c.is_ascii_digit() || " -+:./,[]TZ".contains(c);
    let prefix = &line[..line.len() - line.trim_start_matches(is_time).len()];
    line[prefix.rfind(' ').unwrap_or(0)..].trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timestamp_is_left_out() {
        for (line, rest) in [
            ("2024-01-01 00:00:03.705+00:00 [info] up", "[info] up"),
            ("2024-01-01T00:00:03Z TLS is on", "TLS is on"),
            ("[    0.086044] PCI: none", "PCI: none"),
            ("Trying again", "Trying again"),
        ] {
            assert_eq!(without_time(line), rest);
        }
    }
}
