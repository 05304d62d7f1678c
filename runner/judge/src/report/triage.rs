//! The output of `chaosrun triage`: a self-contained bug report for one failure, with its evidence,
//! preceding events and reproduction commands.

use std::fmt::Write;

use serde::Serialize;

use super::github::{code, escape, fenced};
use super::terminal::{self, TerminalStyle};
use crate::outcome::event::RunEvent;
use crate::outcome::finding::Finding;
use crate::outcome::model::{PropertyResult, RunInfo, RunReport};
use crate::outcome::{text, time};

#[doc(hidden)]
pub use crate::compat::report_triage::*;

/// A bug report for one finding.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct TriageReport<'a> {
    /// The run in which the failure occurred.
    pub run: &'a RunInfo,
    /// The violated property.
    pub property: &'a PropertyResult,
    /// The finding to describe.
    pub finding: &'a Finding,
    /// The guest's stack trace when it reported the failure, one frame per line. `None` if no
    /// program reported it or the stack is unknown.
    pub stack: Option<&'a str>,
    /// Suggested commands, as (command, description).
    pub commands: &'a [(String, String)],
}

impl<'a> TriageReport<'a> {
    /// Creates the bug report for `finding`. Returns `None` if `report` does not contain its
    /// property.
    #[must_use]
    pub fn new(
        report: &'a RunReport,
        finding: &'a Finding,
        stack: Option<&'a str>,
        commands: &'a [(String, String)],
    ) -> Option<Self> {
        let mut properties = report.properties.iter();
        let property = properties.find(|property| property.name == finding.property)?;
        Some(Self {
            run: &report.run,
            property,
            finding,
            stack,
            commands,
        })
    }

    /// Renders the bug report as Markdown.
    #[must_use]
    pub fn markdown(&self) -> String {
        let Self {
            run,
            property,
            finding,
            stack,
            commands,
        } = self;
        let mut out = format!(
            "# {}: {}\n\n{}\n\n",
            escape(&text::line(&run.scenario, 80)),
            escape(&text::line(&finding.property, 120)),
            self.paragraph()
        );
        if let Some(location) = &property.guest_location {
            let _ = writeln!(
                out,
                "The assertion is at {}.\n",
                code(&location.to_string())
            );
        }
        for evidence in &finding.evidence {
            let label = escape(&text::line(&evidence.label, 80));
            let text = fenced("text", &text::block(&evidence.text));
            let _ = write!(out, "**{label}**\n\n{text}");
        }
        if let Some(stack) = stack {
            let stack = fenced("text", &text::block(stack));
            let _ = write!(out, "## Stack trace\n\n{stack}");
        }
        if !finding.nearest_events.is_empty() {
            let events: Vec<&RunEvent> = finding.nearest_events.iter().collect();
            let events = terminal::events(&events, TerminalStyle::PLAIN);
            let events = fenced("text", events.trim_end());
            let _ = write!(out, "## Events before the failure\n\n{events}");
        }
        out.push_str(&self.faults());
        out.push_str("## How to reproduce\n\n");
        for (command, description) in *commands {
            let _ = write!(out, "{}:\n\n{}", escape(description), fenced("sh", command));
        }
        out.push_str(&self.versions());
        out
    }

    /// The opening paragraph: what failed, when, on which node and how often.
    fn paragraph(&self) -> String {
        let Finding {
            moment,
            summary,
            seed,
            seen_in_timelines,
            ..
        } = self.finding;
        let node = moment.node.as_deref().map(|node| format!(" on {node}"));
        let often = match seen_in_timelines {
            0 | 1 => String::new(),
            many => format!(
                " The failure occurred in {} timelines.",
                time::thousands(*many)
            ),
        };
        let summary = escape(&text::short_line(summary));
        format!(
            "**{summary}**, at {} s of virtual time{}, with seed {}.{often}",
            time::seconds_micros(moment.vtime_ns),
            escape(&text::line(&node.unwrap_or_default(), 80)),
            escape(&text::line(seed, 24)),
        )
    }

    fn faults(&self) -> String {
        let faults = &self.finding.faults;
        if faults.steps.is_empty() {
            return "No fault was injected before the failure.\n\n".to_owned();
        }
        let title = super::schedule::heading(faults);
        let steps = faults.steps.iter().map(|step| {
            let fault = text::short_line(&step.fault);
            format!("{:>14} s  {fault}\n", time::seconds_micros(step.at_ns))
        });
        let steps: String = steps.collect();
        format!("## {title}\n\n{}", fenced("text", steps.trim_end()))
    }

    fn versions(&self) -> String {
        let run = self.run;
        let mut out = "| | |\n|---|---|\n".to_owned();
        let mut row = |what: &str, value: &str| {
            let _ = writeln!(
                out,
                "| {} | {} |",
                escape(&text::line(what, 80)),
                code(value)
            );
        };
        row("scenario", &run.scenario_file);
        row("plan", &run.plan_hash);
        row("engine", &run.engine);
        if let Some(hash) = &self.finding.state_hash {
            row("state hash at the failure", hash);
        }
        for (name, hash) in &run.artifacts {
            row(name, hash);
        }
        out
    }
}
