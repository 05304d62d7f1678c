//! One-sentence result summaries for the HTML report.

use std::collections::BTreeSet;

use crate::outcome::model::{ReportDocument, RunReport, Verdict};
use crate::outcome::text;
use crate::outcome::time::{counted, thousands};

/// The title and heading of the page.
pub(super) struct PageHeadline {
    /// The browser tab's title: a verdict symbol and the scenario name.
    pub title: String,
    /// The overall result in one sentence.
    pub sentence: String,
}

/// Summarizes all runs.
pub(super) fn document(document: &ReportDocument) -> PageHeadline {
    let mark = match document.verdict {
        Verdict::Pass => "✓",
        Verdict::Inconclusive => "?",
        Verdict::Fail => "✗",
    };
    let tested = match document.reports.as_slice() {
        [] => "nothing".to_owned(),
        [first, rest @ ..] => {
            let title = text::line(&first.title(), 60);
            let others = rest.iter().any(|report| report.title() != first.title());
            format!("{title}{}", if others { " and others" } else { "" })
        }
    };
    let sentence = search(&document.reports).unwrap_or_else(|| match document.reports.as_slice() {
        [one] => run(one),
        several => runs(several),
    });
    PageHeadline {
        title: format!("{mark} {tested}"),
        sentence,
    }
}

/// Summarizes a search that has findings. Its runs only reproduce them, so their count says little.
fn search(reports: &[RunReport]) -> Option<String> {
    let search = reports
        .iter()
        .find_map(|report| report.exploration.as_ref())?;
    let findings = reports.iter().flat_map(|report| &report.findings);
    let failed: BTreeSet<_> = findings.map(|finding| &finding.property).collect();
    let properties = counted(failed.len() as u64, "property", "properties");
    let branches = counted(search.branches, "branch", "branches");
    (!failed.is_empty()).then(|| format!("{properties} failed in a search of {branches}"))
}

fn runs(reports: &[RunReport]) -> String {
    let count = |verdict| {
        reports
            .iter()
            .filter(|report| report.verdict == verdict)
            .count() as u64
    };
    let all = counted(reports.len() as u64, "run", "runs");
    match (count(Verdict::Fail), count(Verdict::Inconclusive)) {
        _ if reports.is_empty() => "Nothing was run".to_owned(),
        (0, 0) => format!("All {all} passed"),
        (0, inconclusive) => format!("{} of {all} inconclusive", thousands(inconclusive)),
        (failed, _) => format!("{} of {all} failed", thousands(failed)),
    }
}

/// Summarizes one run.
pub(super) fn run(report: &RunReport) -> String {
    let totals = &report.totals;
    let checked = counted(totals.checked(), "property", "properties");
    let of = |count: u64| format!("{} of {checked}", thousands(count));
    match report.verdict {
        Verdict::Fail => format!("{} failed", of(totals.failed)),
        Verdict::Pass if totals.checked() == 1 => "1 property passed".to_owned(),
        Verdict::Pass => format!("All {checked} passed"),
        Verdict::Inconclusive if totals.errors > 0 => "The run ended with an error".to_owned(),
        Verdict::Inconclusive if totals.checked() == 0 => "No property was checked".to_owned(),
        Verdict::Inconclusive => format!("{} inconclusive", of(totals.inconclusive)),
    }
}

/// The name and reason of a run's first failure, or else its first error or inconclusive property.
pub(super) fn first_problem(report: &RunReport) -> Option<(&str, &str)> {
    let of = |verdict| {
        report
            .properties
            .iter()
            .find(|property| property.verdict == verdict)
    };
    if let Some(failed) = of(Verdict::Fail) {
        let finding = report.finding_of(failed);
        let why = finding.map_or(&failed.reason, |finding| &finding.summary);
        return Some((&failed.name, why));
    }
    let error = report
        .errors
        .first()
        .map(|error| ("error", error.message.as_str()));
    error.or_else(|| {
        of(Verdict::Inconclusive).map(|inconclusive| (&*inconclusive.name, &*inconclusive.reason))
    })
}
