//! `chaosrun triage RECORDING`: prints a bug report for a recorded failure.

use std::fs::File;
use std::io::BufWriter;

use super::debug::start_session;
use super::recorded::{RecordingArgs, was_stopped};
use super::{Exit, Failure, OrExit, print};
use crate::debug::session::{DebugSession, format_stack};
use crate::outcome::finding::Finding;
use crate::outcome::model::{HostTiming, PropertyOrigin, ReportDocument, RunReport};
use crate::outcome::summary::ReportAttachment;
use crate::plan::PlanOrigins;
use crate::report::events::EventWriter;
use crate::report::html;
use crate::report::terminal::TerminalStyle;
use crate::report::triage::TriageReport;
use crate::run::RunOutcome;
use crate::run::report::{ReportContext, build_report};

/// Write a bug report for a recorded failure.
#[derive(Debug, clap::Args)]
pub(super) struct TriageArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The property to report (default: the first that failed).
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    format: TriageFormat,
}

/// The output formats of `chaosrun triage`.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum TriageFormat {
    /// For pasting into an issue tracker.
    #[default]
    Markdown,
    /// For scripts.
    Json,
    /// A self-contained page with the run's timeline.
    Html,
}

/// The HTML page cannot be written.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot write the HTML page: {0}")]
#[diagnostic(code(chaosrun::triage::unwritable))]
struct TriageWriteError(#[from] std::io::Error);

/// Writes a run's HTML report to stdout. The HTML writer reads events from a file, so they go
/// through a temporary directory.
fn write_page(mut report: RunReport, outcome: &RunOutcome) -> Result<(), TriageWriteError> {
    let scratch = tempfile::tempdir()?;
    let name = "events.jsonl";
    let mut events = EventWriter::new(BufWriter::new(File::create(scratch.path().join(name))?));
    outcome
        .events
        .iter()
        .try_for_each(|event| events.write(event))?;
    events.finish()?;
    report.attachments = vec![ReportAttachment {
        name: "events".to_owned(),
        path: name.to_owned(),
        content_type: "application/jsonl".to_owned(),
    }];
    let document = ReportDocument::new(env!("CARGO_PKG_VERSION"), vec![report]);
    html::write(&document, scratch.path(), std::io::stdout().lock())?;
    Ok(())
}

impl TriageArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let Some(property) = opened.property(self.property.as_deref()) else {
            super::progress::say("chaosrun: no matching property failed in this recording");
            return Ok(Exit::NothingSelected);
        };
        let programs = |guest: &str| opened.program(guest);
        let mut session = start_session(&opened, TerminalStyle::PLAIN, &programs)?;
        let (recording, seed) = (&opened.recording, opened.recording.tape.seed());
        let reproduce = opened.command("reproduce", &[]);
        let context = ReportContext {
            scenario_file: recording.file.clone(),
            scenario_hash: String::new(),
            seed,
            command: reproduce.clone(),
            wall: HostTiming::default(),
            replay: Err("the recording was replayed instead".to_owned()),
        };
        let outcome = session.outcome();
        if was_stopped(outcome) {
            return Ok(Exit::Inconclusive);
        }
        let report = build_report(&recording.plan, &PlanOrigins::default(), outcome, &context);
        if matches!(self.format, TriageFormat::Html) {
            write_page(report, outcome).or_exit(Exit::HostCannot)?;
            return Ok(Exit::Passed);
        }
        let commands = [
            ("Reproduce the failure", reproduce),
            ("Open it in the debugger", opened.command("debug", &[])),
            ("Minimize the faults", opened.command("minimize", &[])),
            (
                "Find when the failure became likely",
                opened.command("causes", &[]),
            ),
        ];
        let commands = commands.map(|(about, command)| (command, about.to_owned()));
        let mut findings = report.findings.iter();
        let finding = findings.find(|finding| finding.property == property);
        let stack = finding.and_then(|finding| stack(&mut session, &report, finding));
        let stack = stack.as_deref();
        let triage =
            finding.and_then(|finding| TriageReport::new(&report, finding, stack, &commands));
        let triage = triage.expect("every failed property has a finding in the report");
        match self.format {
            TriageFormat::Json => {
                let json = serde_json::to_string_pretty(&triage).unwrap_or_default();
                print(&(json + "\n"));
            }
            _ => print(&triage.markdown()),
        }
        Ok(Exit::Passed)
    }
}

/// The backtrace of the program whose SDK assertion failed; `None` for other kinds of properties.
fn stack(session: &mut DebugSession<'_>, report: &RunReport, finding: &Finding) -> Option<String> {
    let mut properties = report.properties.iter();
    let is_sdk_assertion =
        properties.any(|own| own.name == finding.property && own.origin == PropertyOrigin::Sdk);
    let node = finding
        .moment
        .node
        .as_deref()
        .filter(|_| is_sdk_assertion)?;
    session.seek_to(finding.moment.vtime_ns).ok()?;
    let frames = session.stack(node, None).ok()?;
    Some(format_stack(&frames))
}
