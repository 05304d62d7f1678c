//! One failure as the text of an issue: what failed, what was seen, what happened before, and the commands to
//! see it again. It needs nothing besides.

use std::fmt::Write;

use serde::Serialize;

use super::github::{code, escape, fenced};
use super::terminal::{self, TerminalStyle};
use crate::outcome::event::RunEvent;
use crate::outcome::finding::Finding;
use crate::outcome::model::{PropertyResult, RunInfo, RunReport};
use crate::outcome::{text, time};

/// A failure with the run in which it was seen.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct TriageReport<'a> {
    /// What ran.
    pub run: &'a RunInfo,
    /// The violated property.
    pub property: &'a PropertyResult,
    /// The failure.
    pub finding: &'a Finding,
    /// The functions that the program was in when it told of the failure, a line each; none if it was none
    /// that did, or they are not known.
    pub stack: Option<&'a str>,
    /// Commands that do something with it, each with what it does.
    pub commands: &'a [(String, String)],
}

impl<'a> TriageReport<'a> {
    /// That of a report's finding; none if the report does not have its property.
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

    /// As Markdown.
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
            let _ = writeln!(out, "It is checked in {}.\n", code(&location.to_string()));
        }
        for evidence in &finding.evidence {
            let label = escape(&text::line(&evidence.label, 80));
            let text = fenced("text", &text::block(&evidence.text));
            let _ = write!(out, "**{label}**\n\n{text}");
        }
        if let Some(stack) = stack {
            let stack = fenced("text", &text::block(stack));
            let _ = write!(out, "## Where the program was\n\n{stack}");
        }
        if !finding.nearest_events.is_empty() {
            let events: Vec<&RunEvent> = finding.nearest_events.iter().collect();
            let events = terminal::events(&events, TerminalStyle::PLAIN);
            let events = fenced("text", events.trim_end());
            let _ = write!(out, "## What happened before\n\n{events}");
        }
        out.push_str(&self.faults());
        out.push_str("## To see it again\n\n");
        for (command, description) in *commands {
            let _ = write!(out, "{}:\n\n{}", escape(description), fenced("sh", command));
        }
        out.push_str(&self.versions());
        out
    }

    /// What failed, when, where, and how often.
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
            many => format!(" It was seen in {} timelines.", time::thousands(*many)),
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
            return "No fault was injected before it.\n\n".to_owned();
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
            row("state hash behind it", hash);
        }
        for (name, hash) in &run.artifacts {
            row(name, hash);
        }
        out
    }
}
