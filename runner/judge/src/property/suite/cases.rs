//! The test cases in a JUnit XML report, or in the output of TAP producers, `go test -v` and `cargo test`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use regex::Regex;

use crate::outcome::FileLocation;

/// The result of a test case, from the least to the most significant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CaseOutcome {
    /// It did not run, or is expected to fail.
    Skipped,
    /// It passed.
    #[default]
    Passed,
    /// It failed, or had an error.
    Failed,
}

/// One test case as its runner reported it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReportedCase {
    /// The name, with that of its class or module.
    pub name: String,
    /// The result.
    pub outcome: CaseOutcome,
    /// Why it failed.
    pub message: String,
    /// A stack trace or a longer explanation.
    pub details: String,
    /// What it printed.
    pub output: String,
    /// Where it failed, or else where it is.
    pub location: Option<FileLocation>,
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

static PLACE: LazyLock<Regex> = LazyLock::new(|| {
    regex(r"([A-Za-z0-9_./-]*[A-Za-z_][A-Za-z0-9_-]*\.[a-z]{1,5})(?::|:line | line )([0-9]{1,9})")
});
static TAP_PLAN: LazyLock<Regex> = LazyLock::new(|| regex(r"(?m)^1\.\.([0-9]{1,9})(?: *#.*)?\r?$"));
static TAP_POINT: LazyLock<Regex> = LazyLock::new(|| {
    regex(r"^( *)(not )?ok(?: +([0-9]+))?(?: +-)?(?: +(.*?))??(?: +# *((?i-u:skip|todo)).*)?$")
});
static GO_LINE: LazyLock<Regex> =
    LazyLock::new(|| regex(r"^ *(?:=== (?:RUN|CONT|NAME|PAUSE)|--- (PASS|FAIL|SKIP):) +([^ ]+)"));
static RUST_LINE: LazyLock<Regex> =
    LazyLock::new(|| regex(r"^test (.+) \.\.\. (ok|FAILED|ignored)|^---- (.+) stdout ----$"));

impl ReportedCase {
    /// Takes the place of a failure from its text. A stack trace also has frames of libraries, so a file with
    /// the name of the test's own comes first.
    fn locate(&mut self) {
        let own_file = self.location.as_ref().map_or("", |it| &it.file);
        let texts = [&self.details, &self.message]
            .into_iter()
            .filter(|_| self.outcome == CaseOutcome::Failed);
        let places = texts.flat_map(|text| PLACE.captures_iter(text)).take(1_000);
        let places = Vec::from_iter(
            places.filter_map(|it| Some((it.get(1)?.as_str(), it[2].parse().ok()?))),
        );
        let is_own = |(file, _): &&(&str, u32)| {
            let name = file.rsplit('/').next().unwrap_or(file);
            own_file.ends_with(name)
                || self
                    .name
                    .split(['.', ':', '/', ' '])
                    .any(|it| name.split('.').next() == Some(it))
        };
        let is_library = |file: &str| {
            ["node_modules", "-packages/", "/rustc/"]
                .iter()
                .any(|it| file.contains(it))
        };
        let other = || {
            places
                .iter()
                .find(|(file, _)| own_file.is_empty() && !is_library(file))
        };
        if let Some((file, line)) = places.iter().find(is_own).or_else(other) {
            self.location = Some(location(file, *line));
        }
    }
}

fn location(file: &str, line: u32) -> FileLocation {
    FileLocation {
        file: file.to_owned(),
        line,
        column: None,
        function: None,
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> String {
    let found = element.try_get_attribute(name).ok().flatten();
    let value = found.and_then(|it| {
        Some(
            it.normalized_value(XmlVersion::Implicit1_0)
                .ok()?
                .into_owned(),
        )
    });
    value.unwrap_or_default()
}

fn begin_case(element: &BytesStart<'_>) -> ReportedCase {
    let [class, name, file, line, status] =
        ["classname", "name", "file", "line", "status"].map(|it| attribute(element, it));
    // pytest counts from zero.
    let line = line
        .parse::<u32>()
        .ok()
        .map(|line| line.saturating_add(file.ends_with(".py").into()));
    ReportedCase {
        name: match class.is_empty() || name.contains(&class) {
            true => name,
            false => format!("{class}.{name}"),
        },
        // GoogleTest marks disabled tests only so.
        outcome: if status == "notrun" {
            CaseOutcome::Skipped
        } else {
            CaseOutcome::Passed
        },
        location: line
            .filter(|_| !file.is_empty())
            .map(|line| location(&file, line)),
        ..ReportedCase::default()
    }
}

/// Adds the cases of a JUnit report to `cases`.
///
/// # Errors
/// The XML is malformed or incomplete. The cases before that have been added.
pub fn cases_in_junit(xml: &str, cases: &mut Vec<ReportedCase>) -> Result<(), String> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    let (mut case, mut path) = (None::<ReportedCase>, Vec::<Vec<u8>>::new());
    loop {
        let text = match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(element) => {
                match (element.local_name().as_ref(), &mut case) {
                    (b"testcase", _) => case = Some(begin_case(&element)),
                    (b"failure" | b"error", Some(case)) if case.outcome != CaseOutcome::Failed => {
                        (case.outcome, case.message) =
                            (CaseOutcome::Failed, attribute(&element, "message"));
                    }
                    (b"skipped", Some(case)) if case.outcome == CaseOutcome::Passed => {
                        case.outcome = CaseOutcome::Skipped
                    }
                    _ => {}
                }
                path.push(element.local_name().as_ref().to_vec());
                continue;
            }
            Event::End(_) => {
                let ended = path.pop().is_some_and(|name| name == b"testcase");
                cases.extend(case.take_if(|_| ended).map(completed));
                continue;
            }
            Event::Text(text) => String::from_utf8_lossy(&text).into_owned(),
            Event::CData(text) => String::from_utf8_lossy(&text).into_owned(),
            Event::GeneralRef(name) => match name.resolve_char_ref() {
                Ok(Some(character)) => character.to_string(),
                _ => resolve_predefined_entity(&String::from_utf8_lossy(&name))
                    .unwrap_or_default()
                    .to_owned(),
            },
            Event::Eof if path.is_empty() => return Ok(()),
            Event::Eof => return Err("it ends inside an element".to_owned()),
            _ => continue,
        };
        match (path.last().map(Vec::as_slice), &mut case) {
            (Some(b"failure" | b"error"), Some(case)) => case.details += &text,
            (Some(b"system-out" | b"system-err"), Some(case)) => case.output += &text,
            _ => {}
        }
    }
}

fn completed(mut case: ReportedCase) -> ReportedCase {
    // pytest prints these headings even if it has captured nothing.
    let is_heading =
        |line: &str| line.is_empty() || line.starts_with("---") && line.contains(" Captured ");
    if case.output.lines().all(is_heading) {
        case.output.clear();
    }
    // gotestsum's message is always this word.
    if ["", "Failed"].contains(&case.message.trim()) {
        let lines = case.details.lines().filter(|line| !GO_LINE.is_match(line));
        case.message = Vec::from_iter(lines).join("\n");
        case.details.clear();
    }
    case.locate();
    case
}

/// Adds the cases that a test runner has printed to `cases`.
///
/// # Errors
/// The output is TAP, and has not as many results as its plan.
pub fn cases_in_output(output: &str, cases: &mut Vec<ReportedCase>) -> Result<(), String> {
    if output.starts_with("TAP version ") || TAP_PLAN.is_match(output) {
        return cases_in_tap(output, cases);
    }
    let (mut found, mut current) = (BTreeMap::<&str, (Option<CaseOutcome>, String)>::new(), None);
    for line in output.lines() {
        let go = GO_LINE.captures(line).map(|it| (it.get(2), it.get(1)));
        let Some((name, word)) = go.or_else(|| {
            RUST_LINE
                .captures(line)
                .map(|it| (it.get(1).or(it.get(3)), it.get(2)))
        }) else {
            current.take_if(|_| ["FAIL", "PASS", "failures:"].contains(&line));
            if let Some((_, text)) = current.and_then(|name| found.get_mut(name)) {
                *text += line.trim();
                text.push('\n');
            }
            continue;
        };
        current = name.map(|name| name.as_str());
        let (outcome, _) = found.entry(current.unwrap_or_default()).or_default();
        *outcome = (*outcome).max(word.map(|word| match word.as_str() {
            "PASS" | "ok" => CaseOutcome::Passed,
            "FAIL" | "FAILED" => CaseOutcome::Failed,
            _ => CaseOutcome::Skipped,
        }));
    }
    cases.extend(found.into_iter().filter_map(|(name, (outcome, details))| {
        Some(completed(ReportedCase {
            name: name.to_owned(),
            outcome: outcome?,
            details,
            ..ReportedCase::default()
        }))
    }));
    Ok(())
}

fn cases_in_tap(output: &str, cases: &mut Vec<ReportedCase>) -> Result<(), String> {
    let (mut found, mut points) = (Vec::<ReportedCase>::new(), 0_u64);
    for line in output.lines().map(str::trim_end) {
        let Some(point) = TAP_POINT.captures(line) else {
            // A diagnostic is a comment or a YAML block, and follows its test.
            let is_diagnostic =
                line.starts_with([' ', '#']) && !["---", "..."].contains(&line.trim());
            let text = line.trim_start_matches([' ', '#']);
            if let Some(case) = found
                .last_mut()
                .filter(|_| is_diagnostic && !text.starts_with("Subtest:"))
            {
                let message = ["message:", "error:"]
                    .iter()
                    .find_map(|key| text.strip_prefix(key))
                    .map(str::trim);
                if let Some(message) =
                    message.filter(|it| case.message.is_empty() && !it.starts_with(['|', '>']))
                {
                    message
                        .trim_matches(['\'', '"'])
                        .clone_into(&mut case.message);
                }
                case.details += text;
                case.details.push('\n');
            }
            continue;
        };
        points += u64::from(point[1].is_empty());
        let name = point
            .get(4)
            .map(|name| name.as_str())
            .filter(|name| !name.is_empty());
        found.push(ReportedCase {
            name: name.map_or_else(|| format!("test {}", found.len() + 1), str::to_owned),
            outcome: match (point.get(5), point.get(2)) {
                (Some(_), _) => CaseOutcome::Skipped,
                (_, Some(_)) => CaseOutcome::Failed,
                _ => CaseOutcome::Passed,
            },
            ..ReportedCase::default()
        });
    }
    cases.extend(found.into_iter().map(completed));
    // A command may run several producers.
    let plans = TAP_PLAN
        .captures_iter(output)
        .filter_map(|plan| plan[1].parse::<u64>().ok());
    match plans.reduce(u64::saturating_add) {
        None => Err("its TAP output has no plan".to_owned()),
        Some(0) if points == 0 => Err("its TAP output plans no test".to_owned()),
        Some(planned) if planned != points => {
            Err(format!("its TAP output has {points} of {planned} results"))
        }
        Some(_) => Ok(()),
    }
}
