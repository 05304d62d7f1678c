//! The output of `chaosrun triage`: a self-contained bug report for one failure, in the form that
//! issue trackers ask for: what was expected and observed, the steps, the cause and the versions.

use std::fmt::Write;

use serde::Serialize;

use super::github::{code, escape, fenced, paragraph};
use super::terminal::{self, TerminalStyle};
use crate::outcome::finding::{ANOMALY, Finding, PROGRAM_OUTPUT};
use crate::outcome::model::{Evidence, PropertyResult, RunInfo, RunReport};
use crate::outcome::{text, time};

/// The evidence that explains a crash.
const CAUSE_LABELS: [&str; 2] = ["cause", "file operations"];

const MAX_PARAGRAPH_CHARS: usize = 2_000;
/// GitHub takes 65,536 characters for a whole issue.
const MAX_SCRIPT_BYTES: usize = 40_000;
const MAX_SCENARIO_BYTES: usize = 6_000;

/// Escapes a line, and keeps what it has in backticks as code.
fn with_code(line: &str) -> String {
    let line = text::line(line, MAX_PARAGRAPH_CHARS);
    if line.contains("``") || !line.matches('`').count().is_multiple_of(2) {
        return paragraph(&line);
    }
    let parts = line.split('`').enumerate();
    let part = |(index, part): (usize, &str)| match index % 2 {
        0 if index == 0 => paragraph(part),
        0 => escape(part),
        _ => format!("`{part}`"),
    };
    parts.map(part).collect()
}

/// What a bug report says about the tested system, apart from the failure.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct TriageContext {
    /// The names of the servers.
    pub system: String,
    /// What the failed property demands, unless its name says so.
    pub promise: Option<String>,
    /// What the scenario does, apart from its faults.
    pub steps: Vec<TriageStep>,
    /// Packages and kernels, each with its version.
    pub versions: Vec<String>,
    /// The commands that built or fetched other programs.
    pub builds: Vec<String>,
    /// For a crash test, a reproducer that needs no chaosrun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<TriageScript>,
    /// The scenario that has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<TriageScenario>,
}

/// The scenario that has failed.
#[derive(Debug, Clone, Serialize)]
pub struct TriageScenario {
    /// The command line that runs the failed seed.
    pub command: String,
    /// The text of its file, without the files that it includes.
    pub text: String,
}

/// A shell script that reproduces a failure on an ordinary Linux machine.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct TriageScript {
    /// The whole script.
    pub text: String,
    /// How it brings about the failure, such as `kills the programs`.
    pub method: String,
    /// Whether it has shown the failure in a guest. `None` if it was not tried.
    pub has_worked: Option<bool>,
}

impl TriageScript {
    /// Creates a script with the result of its trial.
    #[must_use]
    pub const fn new(text: String, method: String, has_worked: Option<bool>) -> Self {
        Self {
            text,
            method,
            has_worked,
        }
    }

    /// What it does, and whether that has worked.
    #[must_use]
    pub fn summary(&self) -> String {
        let result = match self.has_worked {
            Some(true) => "In a trial on a simulated machine, it showed the failure.",
            Some(false) => "In a trial on a simulated machine, it did not show the failure.",
            None => "It has not been tried.",
        };
        format!("The script {}. {result}", self.method)
    }
}

/// One step toward a failure.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct TriageStep {
    /// The step in words.
    pub text: String,
    /// Its command, or nothing.
    pub code: String,
    /// Whether it comes after the faults.
    pub follows_faults: bool,
}

impl TriageStep {
    /// Creates a step that precedes the faults.
    pub fn new(text: impl Into<String>, code: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            code: code.into(),
            follows_faults: false,
        }
    }
}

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
    pub fn markdown(&self, context: &TriageContext) -> String {
        let title = match &*context.system {
            "" => self.title(),
            system => format!(
                "{}: {}",
                text::line(system, 60),
                self.title().replacen("After ", "after ", 1)
            ),
        };
        let mut out = format!("# {}\n\n", with_code(&title));
        if let Some(description) = &self.run.description {
            let _ = write!(out, "{}\n\n", with_code(description));
        }
        let name = code(&self.property.name);
        let _ = match &context.promise {
            Some(promise) => write!(out, "## Expected\n\n{}\n\n", paragraph(promise)),
            None => write!(out, "## Expected\n\nThe property {name} holds.\n\n"),
        };
        out += &self.observed();
        out += &self.steps(context);
        let mut cause = self
            .finding
            .evidence
            .iter()
            .filter(|it| CAUSE_LABELS.contains(&&*it.label));
        if let Some(first) = cause.next() {
            let blocks = [first]
                .into_iter()
                .chain(cause)
                .map(|it| fenced("text", &text::block(&it.text)));
            let _ = write!(out, "## Cause\n\n{}", String::from_iter(blocks));
        }
        out += &self.versions(context);
        out += &self.reproduction(context);
        // A crash test's events are those of its driver.
        out + &self.details(context.script.is_none())
    }

    /// The last words of a check whose summary has only its exit status.
    fn command_failure(&self) -> Option<String> {
        let mut evidence = self.finding.evidence.iter();
        let status = self.finding.summary.strip_prefix("it ended with ")?;
        let output = evidence.find(|it| it.label == PROGRAM_OUTPUT);
        let last = output.and_then(|it| it.text.trim().lines().next_back());
        Some(format!(
            "the check fails: {}",
            last.unwrap_or(status).trim()
        ))
    }

    /// What happened, and after which kinds of faults if all of them are needed.
    fn title(&self) -> String {
        let summary = &self
            .command_failure()
            .unwrap_or_else(|| self.finding.summary.clone());
        let summary = text::line(
            summary
                .split_once(" without faults, ")
                .map_or(summary, |it| it.1),
            140,
        );
        let faults = &self.finding.faults;
        let kinds = Vec::from_iter(self.finding.observed().faults);
        if kinds.is_empty() || !faults.minimal && faults.steps.len() > 1 {
            return summary;
        }
        format!("After {}: {summary}", kinds.join(", ").replace('-', " "))
    }

    fn observed(&self) -> String {
        let Finding { at, summary, .. } = self.finding;
        let node = at.node.as_deref().map(|node| format!(" on {node}"));
        let mut out = format!(
            "## Observed\n\nAt {} s{}: **{}**\n\n",
            time::seconds_micros(at.vtime_ns),
            escape(&text::line(&node.unwrap_or_default(), 80)),
            with_code(summary),
        );
        if let Some(location) = &self.property.guest_location {
            let _ = write!(
                out,
                "The assertion is at {}.\n\n",
                code(&location.to_string())
            );
        }
        // An anomaly only classifies the summary.
        let is_shown = |it: &&Evidence| it.label != ANOMALY && !CAUSE_LABELS.contains(&&*it.label);
        let evidence = self.finding.evidence.iter().filter(is_shown);
        let blocks = evidence.map(|it| (&*it.label, &*it.text));
        for (label, block) in blocks.chain(self.stack.map(|stack| ("stack trace", stack))) {
            if !block.trim().is_empty() {
                let label = escape(&text::line(label, 80));
                let _ = write!(
                    out,
                    "**{label}**\n\n{}",
                    fenced("text", &text::block(block))
                );
            }
        }
        out
    }

    fn steps(&self, context: &TriageContext) -> String {
        let faults = &self.finding.faults;
        let steps = &context.steps;
        // The scenario language means nothing to the reader, who finds the details in the script.
        let lines = faults.steps.iter().map(|step| {
            let mut step = step.clone();
            if context.script.is_some() && !step.description.is_empty() {
                step.fault = std::mem::take(&mut step.description);
            }
            format!("{}\n", super::schedule::step_lines(&step).trim_start())
        });
        let text = match faults.steps.len() {
            0 => "Inject no fault.",
            1 => "Inject this fault.",
            _ if faults.minimal => {
                "Inject these faults. Without any one of them, this run does not fail."
            }
            _ => "Inject these faults. Fewer may be enough.",
        };
        let injection = TriageStep::new(text, String::from_iter(lines));
        let (later, earlier): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.follows_faults);
        let mut out = "## Steps\n\n".to_owned();
        for (index, step) in earlier
            .into_iter()
            .chain([&injection])
            .chain(later)
            .enumerate()
        {
            let marker = format!("{}. ", index + 1);
            let _ = write!(out, "{marker}{}\n\n", paragraph(&step.text));
            if !step.code.is_empty() {
                let block = fenced("text", text::block(&step.code).trim_end());
                for line in block.trim_end().lines() {
                    let _ = writeln!(out, "{:1$}{line}", "", marker.len());
                }
                out.push('\n');
            }
        }
        out
    }

    fn versions(&self, context: &TriageContext) -> String {
        let versions = context
            .versions
            .iter()
            .map(|it| format!("- {}\n", paragraph(it)));
        let builds = context
            .builds
            .iter()
            .map(|it| format!("- built with {}\n", code(it)));
        match String::from_iter(builds.chain(versions)) {
            list if list.is_empty() => list,
            list => format!("## Versions\n\n{list}\n"),
        }
    }

    fn reproduction(&self, context: &TriageContext) -> String {
        let mut out = String::new();
        if let Some(script) = &context.script {
            _ = write!(out, "{}\n\n", with_code(&script.summary()));
            out += &match script.text.len() <= MAX_SCRIPT_BYTES {
                true => format!(
                    "<details><summary>reproduce.sh</summary>\n\n{}</details>\n\n",
                    fenced("sh", script.text.trim_end())
                ),
                false => {
                    "It is too long for this page; `chaosrun triage --format script` writes it.\n\n"
                        .to_owned()
                }
            };
        }
        if let Some((command, _)) = self.commands.first() {
            _ = write!(
                out,
                "[chaosrun]({}) ran this test on simulated machines. Its recording has the programs and \
                 their inputs, and replays with the same result each time:\n\n{}",
                env!("CARGO_PKG_REPOSITORY"),
                fenced("sh", command)
            );
        }
        if let Some(scenario) = &context.scenario {
            _ = write!(
                out,
                "Without the recording, run the scenario:\n\n{}",
                fenced("sh", &scenario.command)
            );
            if scenario.text.len() <= MAX_SCENARIO_BYTES {
                _ = write!(
                    out,
                    "<details><summary>The scenario</summary>\n\n{}</details>\n\n",
                    fenced("text", text::block(&scenario.text).trim_end())
                );
            }
        }
        if out.is_empty() {
            out
        } else {
            format!("## To reproduce\n\n{out}")
        }
    }

    /// What few readers need, folded away.
    fn details(&self, has_events: bool) -> String {
        let run = self.run;
        let finding = self.finding;
        let first = if has_events {
            "Events, further"
        } else {
            "Further"
        };
        let mut out = format!("<details><summary>{first} commands and hashes</summary>\n\n");
        if has_events && !finding.nearest_events.is_empty() {
            let events = Vec::from_iter(&finding.nearest_events);
            out += &fenced(
                "text",
                terminal::events(&events, TerminalStyle::PLAIN).trim_end(),
            );
        }
        for (command, description) in self.commands.iter().skip(1) {
            let _ = write!(out, "{}:\n\n{}", escape(description), fenced("sh", command));
        }
        out += "| | |\n|---|---|\n";
        let rows = [
            // Its directories are the reporter's own.
            (
                "scenario",
                &run.scenario_file
                    .rsplit('/')
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            ),
            ("property", &finding.property),
            ("seed", &finding.seed),
            ("plan", &run.plan_hash),
            ("engine", &run.engine),
        ];
        let state = finding
            .state_hash
            .iter()
            .map(|hash| ("state hash at the failure", hash));
        let artifacts = run.artifacts.iter().map(|(name, hash)| (&**name, hash));
        for (what, value) in rows.into_iter().chain(state).chain(artifacts) {
            let _ = writeln!(
                out,
                "| {} | {} |",
                escape(&text::line(what, 80)),
                code(value)
            );
        }
        out + "\n</details>\n"
    }
}
