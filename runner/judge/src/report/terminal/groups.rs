//! The grouping of a sweep's runs and findings, so that the terminal shows each result once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::style::{TerminalStyle, TextRole};
use super::{INDENT, TerminalDetail, failure};
use crate::outcome::finding::Finding;
use crate::outcome::model::{RunReport, Verdict};
use crate::outcome::{text, time};

/// Maximum number of seeds named in a line.
const MAX_SEEDS: usize = 12;
/// Maximum number of lines for the notes or findings of a group's other runs.
const MAX_LINES: usize = 8;

/// A run with its display name.
pub(super) type NamedRun<'a> = (&'a RunReport, &'a str);

/// Groups items with equal keys, in the order of their first appearance.
fn group_by<T, K: Ord>(
    items: impl Iterator<Item = T>,
    detail: TerminalDetail,
    key: impl Fn(&T) -> K,
) -> Vec<Vec<T>> {
    if detail == TerminalDetail::Full {
        return items.map(|item| vec![item]).collect();
    }
    let mut groups: Vec<Vec<T>> = Vec::new();
    let mut indices = BTreeMap::new();
    for item in items {
        let index = *indices.entry(key(&item)).or_insert(groups.len());
        match groups.get_mut(index) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// Groups the runs of a scenario that have the same errors and failed properties. Inconclusive properties
/// count only if none failed, because a failure cuts the other checks short.
pub(super) fn equal_runs<'a>(
    runs: &[NamedRun<'a>],
    detail: TerminalDetail,
) -> Vec<Vec<NamedRun<'a>>> {
    group_by(runs.iter().copied(), detail, |&(report, _)| {
        let problems: BTreeSet<_> = (report.properties.iter())
            .filter(|property| property.verdict == report.verdict.max(Verdict::Inconclusive))
            .map(|property| &property.name)
            .collect();
        let errors: Vec<_> = report.errors.iter().map(|error| &error.message).collect();
        (scenario(report), report.verdict, problems, errors)
    })
}

/// Groups the findings of a scenario by property and signature.
pub(super) fn equal_findings<'a>(
    runs: &[NamedRun<'a>],
    detail: TerminalDetail,
) -> Vec<Vec<(NamedRun<'a>, &'a Finding)>> {
    let findings =
        (runs.iter()).flat_map(|&run| run.0.findings.iter().map(move |finding| (run, finding)));
    group_by(findings, detail, |&((report, _), finding)| {
        (
            scenario(report),
            &finding.property,
            finding.kind.as_str(),
            &finding.signature,
        )
    })
}

fn scenario(report: &RunReport) -> (&str, String) {
    (&report.run.scenario_file, report.title())
}

/// Appends the seeds of the runs that equal `first`, and the notes that only they have.
pub(super) fn other_runs(
    out: &mut String,
    first: &RunReport,
    others: &[NamedRun<'_>],
    style: TerminalStyle,
) {
    if others.is_empty() {
        return;
    }
    let seed = |report: &RunReport| text::line(&report.run.seed, 24);
    let mut seeds: Vec<_> = others
        .iter()
        .take(MAX_SEEDS)
        .map(|run| seed(run.0))
        .collect();
    seeds.extend((others.len() > MAX_SEEDS).then(|| "…".to_owned()));
    let count = time::counted(others.len() as u64, "more seed", "more seeds");
    let line = format!("same result with {count}: {}", seeds.join(", "));
    let _ = writeln!(out, "{INDENT}{}", style.bold(&line));
    let mut seen: BTreeSet<_> = first.notes.iter().chain(&first.run.caveats).collect();
    let mut notes = Vec::new();
    for (report, _) in others {
        let own = report.notes.iter().chain(&report.run.caveats);
        notes.extend(
            own.filter(|note| seen.insert(note))
                .map(|note| (seed(report), note)),
        );
    }
    // The last run carries the notes about the whole sweep.
    let omitted = notes.len().saturating_sub(MAX_LINES);
    for (seed, note) in &notes[omitted..] {
        let note = style.fit(
            &format!("seed {seed}: {}", text::short_line(note)),
            INDENT.len() + 5,
        );
        let _ = writeln!(
            out,
            "{INDENT}{} {note}",
            style.paint(TextRole::Note, "note")
        );
    }
    if omitted > 0 {
        let more = time::counted(omitted as u64, "more note", "more notes");
        let _ = writeln!(
            out,
            "{INDENT}{}",
            style.dim(&format!("{more} in report.txt"))
        );
    }
}

/// Appends a line for each finding that equals the one that was just described.
pub(super) fn other_findings(
    out: &mut String,
    others: &[(NamedRun<'_>, &Finding)],
    style: TerminalStyle,
) {
    if others.is_empty() {
        return;
    }
    let count = time::counted(others.len() as u64, "more run", "more runs");
    failure::heading(out, &format!("also failed in {count}"), "", style);
    for (_, finding) in others.iter().take(MAX_LINES) {
        let line = format!(
            "seed {} · at {} s · {} · {}",
            text::line(&finding.seed, 24),
            time::seconds_micros(finding.at.vtime_ns),
            time::counted(finding.faults.steps.len() as u64, "fault", "faults"),
            text::short_line(&finding.summary)
        );
        let _ = writeln!(out, "    {}", style.fit(&line, 4));
    }
    if others.len() > MAX_LINES {
        let more = format!("and {} more in report.json", others.len() - MAX_LINES);
        let _ = writeln!(out, "    {}", style.dim(&more));
    }
    out.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::ReportDocument;
    use crate::report::{plain, terminal};
    use crate::sample;

    fn sweep(seeds: u32) -> ReportDocument {
        let run = |seed: u32| {
            let mut report = sample::failing();
            report.run.seed = seed.to_string();
            report.findings[0].seed = seed.to_string();
            report
        };
        ReportDocument::new("0.1.0", (1..=seeds).map(run).collect())
    }

    fn render(document: &ReportDocument) -> String {
        terminal::render(document, TerminalStyle::PLAIN, None)
    }

    #[test]
    fn equal_failures_are_described_once_except_in_the_text_file() {
        let shown = render(&sweep(7));
        assert_eq!(shown.matches("replay command").count(), 1, "{shown}");
        for line in [
            "same result with 6 more seeds: 2, 3, 4, 5, 6, 7\n",
            "seed 7 · at 4.211003 s · 2 faults",
        ] {
            assert!(shown.contains(line), "{shown}");
        }
        let lines = |seeds| render(&sweep(seeds)).lines().count();
        assert_eq!([lines(7), lines(500)], [lines(1) + 9, lines(1) + 12]);
        assert_eq!(
            plain::render(&sweep(7)).matches("replay command").count(),
            7
        );
    }

    #[test]
    fn grouping_hides_no_other_property_variant_error_or_final_note() {
        let mut document = sweep(40);
        document.reports[30].findings[0].property = "log matching".into();
        document.reports[31].run.variant = Some("tiny".into());
        document.reports[32].errors = sample::host_error().errors;
        for report in &mut document.reports {
            report.notes.push(format!("remark {}", report.run.seed));
        }
        let shown = render(&document);
        assert_eq!(shown.matches("replay command").count(), 3, "{shown}");
        let error = &document.reports[32].errors[0].message;
        for part in [
            "✗ log matching",
            error,
            "seed 40: remark 40",
            "29 more notes",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }

    #[test]
    fn many_passed_properties_are_listed_only_in_the_text_file() {
        for (count, shown) in [(3, 3), (39, 0)] {
            let mut report = sample::passing();
            report.properties[0].checked = "7 samples".to_owned();
            report.properties = vec![report.properties[0].clone(); count];
            let document = ReportDocument::new("0.1.0", vec![report]);
            assert_eq!(render(&document).matches("7 samples").count(), shown);
            assert!(plain::render(&document).matches("7 samples").count() >= count);
        }
    }

    #[test]
    fn findings_are_equal_only_with_the_same_signature() {
        let mut document = sweep(3);
        document.reports[2].findings[0].signature.symptom = "panic at a.rs:6:1".to_owned();
        assert_eq!(render(&document).matches("replay command").count(), 2);
    }
}
