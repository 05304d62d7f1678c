//! `chaosrun replay RECORDING`: what happened in a recorded run, as it happens again.

use super::color::ColorChoice;
use super::outputs::style;
use super::recorded::RecordingArgs;
use super::reproduce::{check_prefix, run_label};
use super::{Exit, Failure, print, terminal_width};
use crate::outcome::event::RunEvent;
use crate::report::terminal;
use crate::run::RunEndReason;
use crate::run::host_memory::is_shortage;
use crate::scenario::scalar;

/// Run a recording again, and show what happens in it.
///
/// Times are virtual and count from power-on, as in reports.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "events")]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Show what happens from this moment on, as in `4.2s`.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<u64>,
    /// End the run at this moment.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Show what happens on these nodes only.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    node: Vec<String>,
    /// Show lines with this text in them only, in small or large letters.
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Show values that programs publish and assertions that hold, too.
    #[arg(long)]
    all: bool,
    /// Print JSON, one object per line, as in `events.jsonl`.
    #[arg(long)]
    json: bool,
    /// When to use colours.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    color: ColorChoice,
}

/// A moment as scenarios write it.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    scalar::duration(text).map_err(|wrong| format!("it {}; {}", wrong.why, wrong.help))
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
        let what = check_prefix(&opened.recording, &outcome)?;
        super::progress::say(&format!(
            "chaosrun: {}: {what}",
            run_label(&opened.recording)
        ));
        match &outcome.end {
            RunEndReason::Stopped(why) if is_shortage(why) => {
                super::progress::say(&format!("chaosrun: the run was stopped early: {why}"));
                Ok(Exit::Inconclusive)
            }
            _ => Ok(Exit::Passed),
        }
    }
}
