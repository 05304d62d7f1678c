//! `junit.xml`, as CI systems really read it.
//!
//! A suite is a scenario, a case is a property. A *failure* is a violated property, an *error* is
//! something that kept chaosrun from judging, *skipped* is a property that was not judged or not
//! decided. Each message and each element's text stands alone, because some readers show only the
//! one and some only the other. Nothing is ever "flaky": when a second run differs, that is a failed
//! `replay-is-identical`.

use std::time::Duration;

use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use thiserror::Error;

use crate::outcome::finding::{FaultSchedule, Finding};
use crate::outcome::model::{
    PropertyResult, ReportDocument, RunReport, SkippedProperty, ToolError, Verdict,
    deduplicate_names,
};
use crate::outcome::{text, time};

/// The most bytes of text in one element; GitLab refuses reports above 30 MB.
const MAX_ELEMENT_BYTES: usize = text::MAX_BLOCK_BYTES;
/// The most nearest events in a failure's text.
const MAX_EVENTS: usize = 20;

/// Which attributes a report has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JunitFlavor {
    /// With the attributes that GitLab, GitHub actions and others read: `file` and `line` of a case.
    #[default]
    Lenient,
    /// Only what Jenkins' `junit-10.xsd` allows.
    Strict,
}

/// What a property that could not be decided becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JunitInconclusive {
    /// A skipped case, the convention. The process's exit code still is not 0.
    #[default]
    Skipped,
    /// An error, for pipelines that look at the XML only.
    Error,
}

/// How a report is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JunitOptions {
    /// Which attributes there are.
    pub flavour: JunitFlavor,
    /// What an inconclusive property becomes.
    pub undecided: JunitInconclusive,
}

/// The report could not be written as XML.
#[derive(Debug, Error)]
#[error("the JUnit report could not be written")]
pub struct JunitError(#[from] quick_junit::SerializeError);

/// Writes a document as JUnit XML.
///
/// # Errors
/// The XML writer refuses; no text of a report makes it do so.
pub fn to_string(document: &ReportDocument, options: JunitOptions) -> Result<String, JunitError> {
    let mut xml = quick_junit::Report::new("chaosrun");
    let mut wall_ns: u64 = 0;
    for (report, name) in document.reports.iter().zip(document.unique_names()) {
        wall_ns = wall_ns.saturating_add(report.run.wall.duration_ns);
        xml.add_test_suite(suite(report, &name, options));
    }
    xml.set_time(Duration::from_nanos(wall_ns));
    let text = xml.to_string()?;
    Ok(match options.flavour {
        JunitFlavor::Lenient => text,
        JunitFlavor::Strict => without_root_skipped(&text),
    })
}

/// Removes `skipped` from the root element: quick-junit always writes it, the schema forbids it.
fn without_root_skipped(xml: &str) -> String {
    let Some(start) = xml.find("<testsuites ") else {
        return xml.to_owned();
    };
    let end = xml[start..]
        .find('>')
        .map_or(xml.len(), |length| start + length);
    let root = &xml[start..end];
    let Some(from) = root.find(" skipped=\"") else {
        return xml.to_owned();
    };
    let value = from + " skipped=\"".len();
    let Some(length) = root[value..].find('"') else {
        return xml.to_owned();
    };
    format!(
        "{}{}{}",
        &xml[..start + from],
        &root[value + length + 1..],
        &xml[end..]
    )
}

fn suite(report: &RunReport, name: &str, options: JunitOptions) -> TestSuite {
    let mut suite = TestSuite::new(attribute(name));
    suite.set_time(Duration::from_nanos(report.run.wall.duration_ns));
    suite
        .extra
        .insert("file".into(), attribute(&report.run.scenario_file).into());
    if report.run.wall.started_unix_ms > 0 {
        let started = time::rfc3339_utc(report.run.wall.started_unix_ms);
        suite.extra.insert("timestamp".into(), started.into());
    }
    for (key, value) in suite_properties(report) {
        suite.add_property((attribute(&key), attribute(&value)));
    }
    let classname = attribute(&format!("chaosrun.{}", name.replace('.', "_")));
    let mut cases: Vec<TestCase> = Vec::new();
    cases.extend(report.errors.iter().map(|error| error_case(error, report)));
    cases.extend(
        report
            .properties
            .iter()
            .map(|property| case(property, report, options)),
    );
    cases.extend(report.skipped.iter().map(skipped_case));
    // GitLab drops the second of two cases with one name, and that may be the failed one.
    let names = deduplicate_names(cases.iter().map(|case| case.name.as_str().to_owned()));
    for (mut case, name) in cases.into_iter().zip(names) {
        case.name = name.into();
        case.set_classname(classname.as_str());
        suite.add_test_case(case);
    }
    suite
}

/// What is to be known of a run; at the suite, because the strict schema has no other place for it.
fn suite_properties(report: &RunReport) -> Vec<(String, String)> {
    let run = &report.run;
    let mut list = vec![
        ("seed".to_owned(), run.seed.clone()),
        ("engine".to_owned(), run.engine.clone()),
        ("scenario_hash".to_owned(), run.scenario_hash.clone()),
        ("plan_hash".to_owned(), run.plan_hash.clone()),
        (
            "virtual_time_ns".to_owned(),
            run.virtual_time_ns.to_string(),
        ),
        ("timelines".to_owned(), run.timelines.to_string()),
        ("instructions".to_owned(), run.instructions.to_string()),
        ("command".to_owned(), run.command.clone()),
    ];
    list.extend(
        run.artifacts
            .iter()
            .map(|(name, hash)| (format!("artifact.{name}"), hash.clone())),
    );
    list.extend(
        run.state_hash
            .iter()
            .map(|hash| ("state_hash".to_owned(), hash.clone())),
    );
    if let Some(exploration) = &report.exploration {
        list.push((
            "explored_checkpoints".to_owned(),
            exploration.checkpoints.to_string(),
        ));
        list.push(("branches".to_owned(), exploration.branches.to_string()));
        list.push(("cells".to_owned(), exploration.cells.to_string()));
    }
    list
}

fn case(property: &PropertyResult, report: &RunReport, options: JunitOptions) -> TestCase {
    let finding = report.finding_of(property);
    let status = match (property.verdict, options.undecided) {
        (Verdict::Pass, _) => TestCaseStatus::success(),
        (Verdict::Fail, _) => failure(property, finding, report),
        (Verdict::Inconclusive, undecided) => inconclusive(property, report, undecided),
    };
    let mut case = TestCase::new(attribute(&property.name), status);
    // All properties are judged by the same run, so that none has a host time of its own; some
    // readers insist on the attribute.
    case.set_time(Duration::ZERO);
    if options.flavour == JunitFlavor::Lenient
        && let Some(location) = &property.declared_at
    {
        case.extra
            .insert("file".into(), attribute(&location.file).into());
        case.extra
            .insert("line".into(), location.line.to_string().into());
    }
    let output = case_output(property, finding, report);
    if !output.is_empty() {
        case.set_system_out(text::clip(&output, MAX_ELEMENT_BYTES));
    }
    case
}

fn failure(
    property: &PropertyResult,
    finding: Option<&Finding>,
    report: &RunReport,
) -> TestCaseStatus {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
    let message = finding.map_or(&property.reason, |finding| &finding.summary);
    status.set_message(attribute(&format!("{}: {message}", property.name)));
    status.set_type(finding.map_or(property.kind.name(), |finding| finding.kind.as_str()));
    status.set_description(element(&failure_text(property, finding, report)));
    status
}

fn inconclusive(
    property: &PropertyResult,
    report: &RunReport,
    undecided: JunitInconclusive,
) -> TestCaseStatus {
    let mut status = match undecided {
        JunitInconclusive::Skipped => TestCaseStatus::skipped(),
        JunitInconclusive::Error => TestCaseStatus::non_success(NonSuccessKind::Error),
    };
    status.set_message(attribute(&format!("inconclusive: {}", property.reason)));
    status.set_type("inconclusive");
    status.set_description(element(&failure_text(property, None, report)));
    status
}

/// The text of an element: the one-line summary first, then where, what, and how to see it again.
fn failure_text(
    property: &PropertyResult,
    finding: Option<&Finding>,
    report: &RunReport,
) -> String {
    let mut lines: Vec<String> = Vec::new();
    let summary = finding.map_or(&property.reason, |finding| &finding.summary);
    lines.push(format!(
        "{}: {}",
        text::short_line(&property.name),
        text::short_line(summary)
    ));
    lines.extend(checked_line(property));
    if let Some(location) = &property.declared_at {
        lines.push(format!("declared at: {}", attribute(&location.to_string())));
    }
    if let Some(location) = &property.guest_location {
        lines.push(format!(
            "in the guest: {}",
            attribute(&location.to_string())
        ));
    }
    let point = finding
        .map(|finding| &finding.moment)
        .or(property.moment.as_ref());
    if let Some(point) = point {
        let node = point
            .node
            .as_ref()
            .map(|node| format!(" on {}", text::short_line(node)));
        let seconds = time::seconds_micros(point.vtime_ns);
        lines.push(format!(
            "at: {seconds} s of virtual time{}",
            node.unwrap_or_default()
        ));
    }
    let seed = finding.map_or(&report.run.seed, |finding| &finding.seed);
    lines.push(format!(
        "seed: {}, plan: {}",
        attribute(seed),
        attribute(&report.run.plan_hash)
    ));
    let command = finding.map_or(&report.run.command, |finding| &finding.replay_command);
    lines.push(format!("replay: {}", text::line(command, 2_000)));
    for evidence in finding.map_or(&property.evidence, |finding| &finding.evidence) {
        lines.push(format!("\n{}:", text::short_line(&evidence.label)));
        lines.push(text::block(&evidence.text));
    }
    if let Some(finding) = finding {
        lines.extend(schedule_lines(&finding.faults));
        lines.extend(event_lines(finding));
    }
    lines.join("\n")
}

fn schedule_lines(faults: &FaultSchedule) -> Vec<String> {
    let (title, note) = super::schedule::describe(faults);
    if faults.steps.is_empty() {
        return vec![format!("\n{title}: {note}")];
    }
    let steps = faults.steps.iter().take(text::MAX_BLOCK_LINES).map(|step| {
        format!(
            "{:>14} s  {}",
            time::seconds_micros(step.at_ns),
            text::short_line(&step.fault)
        )
    });
    std::iter::once(format!("\n{title} ({note}):"))
        .chain(steps)
        .collect()
}

fn event_lines(finding: &Finding) -> Vec<String> {
    if finding.nearest_events.is_empty() {
        return Vec::new();
    }
    let first = finding.nearest_events.len().saturating_sub(MAX_EVENTS);
    let events = finding.nearest_events[first..].iter().map(|event| {
        let node = event.node.as_deref().unwrap_or("-");
        let seconds = time::seconds_micros(event.vtime_ns);
        format!(
            "{seconds:>14} s  {:<8} {}",
            text::line(node, 40),
            event.summary()
        )
    });
    std::iter::once("\nnearest events:".to_owned())
        .chain(events)
        .collect()
}

/// What a case prints: facts in the de-facto convention `[[PROPERTY|…]]`, and the attachments.
fn case_output(property: &PropertyResult, finding: Option<&Finding>, report: &RunReport) -> String {
    let mut lines = vec![
        format!("[[PROPERTY|kind={}]]", property.kind.name()),
        format!("[[PROPERTY|verdict={}]]", property.verdict.as_str()),
        format!("[[PROPERTY|evaluated={}]]", property.counts.evaluated()),
    ];
    if let Some(point) = &property.moment {
        lines.push(format!("[[PROPERTY|virtual_time_ns={}]]", point.vtime_ns));
    }
    lines.splice(..0, checked_line(property));
    if property.verdict == Verdict::Pass && !property.reason.is_empty() {
        lines.insert(0, without_markers(&text::short_line(&property.reason)));
    }
    if property.verdict == Verdict::Fail {
        let recording = finding.and_then(|finding| finding.recording.as_ref());
        let attached = report.attachments.iter().map(|file| &file.path);
        // A path that would have to be escaped would name another file, or end its marker early.
        let fits = |path: &&String| text::line(path, 1_000) == **path && !path.contains("]]");
        let paths = recording.into_iter().chain(attached).filter(fits);
        let paths = paths.filter(|path| without_markers(path) == **path);
        lines.extend(paths.map(|path| format!("[[ATTACHMENT|{path}]]")));
    }
    lines.join("\n")
}

fn checked_line(property: &PropertyResult) -> Option<String> {
    (!property.checked.is_empty()).then(|| format!("checked: {}", attribute(&property.checked)))
}

fn error_case(error: &ToolError, report: &RunReport) -> TestCase {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
    status.set_message(attribute(&error.message));
    status.set_type(attribute(&error.code));
    let mut lines = vec![text::block(&error.message)];
    lines.extend(
        error
            .help
            .iter()
            .map(|help| format!("help: {}", text::block(help))),
    );
    lines.push(format!(
        "run again: {}",
        text::line(&report.run.command, 2_000)
    ));
    status.set_description(element(&lines.join("\n")));
    TestCase::new("chaosrun can run the scenario", status)
}

fn skipped_case(skipped: &SkippedProperty) -> TestCase {
    let mut status = TestCaseStatus::skipped();
    status.set_message(attribute(&skipped.reason));
    status.set_type("skipped");
    TestCase::new(attribute(&skipped.name), status)
}

/// Makes the text of an attribute: one safe line, never empty, because readers drop unnamed cases.
fn attribute(text: &str) -> String {
    let safe = without_markers(&text::line(text, 1_000));
    if safe.is_empty() {
        "(unnamed)".to_owned()
    } else {
        safe
    }
}

/// Makes the text of an element from lines that are safe already.
fn element(lines: &str) -> String {
    text::clip(&without_markers(lines), MAX_ELEMENT_BYTES)
}

/// Escapes the markers that make Jenkins and GitLab attach a file of the CI machine, or set a property.
fn without_markers(text: &str) -> String {
    text.replace("[[ATTACHMENT|", r"[\u005bATTACHMENT|")
        .replace("[[PROPERTY|", r"[\u005bPROPERTY|")
}
