//! `chaosrun events RECORDING`: replays a recording and prints its events.

use chaosrun_judge::report::terminal;
use chaosrun_language::scenario::scalar;
use chaosrun_outcome::outcome::event::RunEvent;
use chaosrun_outcome::outcome::time::{counted, human_duration};
use chaosrun_simulator::host_memory::monitor::is_shortage;
use chaosrun_simulator::run::RunEndReason;

use super::color::ColorChoice;
use super::outputs::style;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, print, terminal_width};
use crate::campaign::recording::run_label;

/// Print the events of a recorded run.
///
/// Times are virtual and count from power-on, as in reports.
#[derive(Debug, clap::Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Show only events from this time on, e.g. `4.2s`.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<u64>,
    /// Stop the replay at this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Show only events of these nodes.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    node: Vec<String>,
    /// Show only lines that contain this text (case-insensitive).
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Also show published values and assertions that hold.
    #[arg(long)]
    all: bool,
    /// Print one JSON object per line, as in `events.jsonl`.
    #[arg(long)]
    json: bool,
    /// When to use color.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    color: ColorChoice,
}

/// Parses a time in the scenario syntax, such as `4.2s`, into nanoseconds.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    scalar::duration(text).map_err(|wrong| format!("the time {}; {}", wrong.why, wrong.help))
}

impl ReplayArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let outcome = opened.replay(self.until)?;
        let span = self.from.unwrap_or(0)..=self.until.unwrap_or(u64::MAX);
        let grep = self.grep.unwrap_or_default().to_lowercase();
        let is_shown = |event: &&RunEvent| {
            span.contains(&event.vtime_ns)
                && (self.all || event.is_notable())
                && (self.node.is_empty()
                    || event
                        .node
                        .as_ref()
                        .is_some_and(|node| self.node.contains(node)))
                && event.summary().to_lowercase().contains(&grep)
        };
        let shown: Vec<&RunEvent> = outcome.events.iter().filter(is_shown).collect();
        if self.json {
            for event in shown {
                let json = serde_json::to_string(event).unwrap_or_default();
                print(&(json + "\n"));
            }
        } else {
            let variable = |name: &str| std::env::var(name).ok();
            let style = style(self.color, terminal_width(), variable);
            super::stdio::print_colored(&terminal::events(&shown, style));
        }
        let hashes = counted(
            opened.check_replay(&outcome)? as u64,
            "state hash",
            "state hashes",
        );
        let (label, until) = (run_label(&opened.recording), human_duration(outcome.end_ns));
        say(&format!(
            "chaosrun: {label}: matches the recorded run up to {until}, {hashes} equal"
        ));
        match &outcome.end {
            RunEndReason::Stopped(why) if is_shortage(why) => {
                say(&format!("chaosrun: the run was stopped early: {why}"));
                Ok(Exit::Inconclusive)
            }
            _ => Ok(Exit::Passed),
        }
    }
}
