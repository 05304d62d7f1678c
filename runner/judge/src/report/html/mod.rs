//! `report.html`: the report as one page, for people.
//!
//! The page is one file that asks for nothing else: its data, its style and its scripts are in it, and its
//! Content Security Policy allows exactly these. What guests said is data, and the scripts show it as text
//! only. It is bounded, whatever there is to tell: what does not fit is left out, and the page says so.

mod attachments;
mod embed;
mod headline;
pub mod live;

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::Path;

use serde_json::{Value, json};

use super::json::bounded;
use crate::outcome::event::RunEvent;
use crate::outcome::finding::Finding;
use crate::outcome::model::{ReportDocument, RunReport};
use crate::outcome::text;

/// The largest page, in bytes.
pub const MAX_BYTES: usize = 5_000_000;
/// What the page is besides the details of runs: its code, and the list of runs.
const MAX_FRAME_BYTES: usize = 1_000_000;
/// The most runs that are listed. Those that failed come first.
const MAX_RUNS: usize = 4_000;
/// The most runs whose events are shown.
const MAX_TIMELINES: usize = 24;
/// So many of them are read at once.
const PARALLEL_TIMELINES: usize = 3;
/// The most events that are shown of a run. Browsers draw so many smoothly.
const MAX_MARKS: usize = 100_000;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = concat!(
    include_str!("dom.js"),
    include_str!("tables.js"),
    include_str!("history.js"),
    include_str!("findings.js"),
    include_str!("lanes.js"),
    include_str!("canvas.js"),
    include_str!("pointers.js"),
    include_str!("events.js"),
    include_str!("timeline.js"),
    include_str!("explored.js"),
    include_str!("main.js"),
);

/// Writes a document as a page. `folder` is where the page will be, to which the files that belong to the
/// reports are relative: events are read from them.
///
/// # Errors
/// What the writer says. A file that can't be read is no error: the page says what is missing.
pub fn write(document: &ReportDocument, dir: &Path, mut out: impl Write) -> io::Result<()> {
    let order = by_importance(document);
    let (parts, shown) = details(document, dir, &order)?;
    let overview = overview(document, dir, &order, &shown);
    let headline = headline::document(document);
    let fill = |name: &str| match name {
        "title" => embed::escaped(&format!("{} · chaosrun", headline.title)),
        "headline" => embed::escaped(&headline.sentence),
        "verdict" => document.verdict.as_str().to_owned(),
        "style hash" => embed::source_hash(STYLE),
        "script hash" => embed::source_hash(SCRIPT),
        "style" => STYLE.to_owned(),
        "script" => SCRIPT.to_owned(),
        "overview" => embed::json_block(&overview),
        "runs" => parts.clone(),
        other => unreachable!("the page asks for `{other}`"),
    };
    fill_template(PAGE, &fill, &mut out)
}

/// Writes a page with what `fill` has for the names in it.
fn fill_template(page: &str, fill: &dyn Fn(&str) -> String, out: &mut dyn Write) -> io::Result<()> {
    // One pass, so that nothing is filled into what was filled in.
    let mut rest = page;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").unwrap_or((after, ""));
        out.write_all(before.as_bytes())?;
        out.write_all(fill(name).as_bytes())?;
        rest = after;
    }
    out.write_all(rest.as_bytes())
}

/// The numbers of the runs: first those that failed, then those that were not decided.
fn by_importance(document: &ReportDocument) -> Vec<usize> {
    let mut order: Vec<usize> = (0..document.reports.len()).collect();
    order.sort_by_key(|&index| Reverse(document.reports[index].verdict));
    order
}

/// What there is to know of all runs, and a line for each.
fn overview(document: &ReportDocument, dir: &Path, order: &[usize], shown: &[usize]) -> Value {
    let names = document.unique_names();
    let mut listed = order[..order.len().min(MAX_RUNS)].to_vec();
    listed.sort_unstable();
    let run = |&index: &usize| {
        let report = &document.reports[index];
        let problem = headline::first_problem(report).map(
            |(what, why)| json!({ "what": text::line(what, 100), "why": text::line(why, 160) }),
        );
        json!({
            "number": index,
            "name": text::line(&names[index], 80),
            "title": text::line(&report.title(), 60),
            "seed": text::line(&report.run.seed, 24),
            "verdict": report.verdict,
            "errors": report.totals.errors,
            "sentence": headline::run(report),
            "trouble": problem,
            "shown": shown.contains(&index),
        })
    };
    let explored = document
        .reports
        .iter()
        .find_map(|report| report.exploration.as_ref());
    json!({
        "exploration": explored.map(|explored| embed::sanitize(json!(explored))),
        "assertions": explored.map(|_| embed::sanitize(attachments::assertions(dir))),
        "version": text::line(&document.chaosrun_version, 40),
        "verdict": document.verdict,
        "totals": document.totals,
        "runs": listed.iter().map(run).collect::<Vec<_>>(),
        "left_out": order.len() - listed.len(),
    })
}

/// The details of as many runs as there is room for, each in a data block of its own, and which those are.
fn details(
    document: &ReportDocument,
    dir: &Path,
    order: &[usize],
) -> io::Result<(String, Vec<usize>)> {
    let mut budget = MAX_BYTES - MAX_FRAME_BYTES;
    let (mut blocks, mut shown) = (String::new(), Vec::new());
    // One run must not take the room of all that come after it.
    let share = |budget: usize| if order.len() == 1 { budget } else { budget / 2 };
    let render = |position: usize, budget| {
        detail(
            &document.reports[order[position]],
            dir,
            position < MAX_TIMELINES,
            share(budget),
        )
    };
    std::thread::scope(|scope| {
        let mut ahead = VecDeque::new();
        for (position, &index) in order.iter().enumerate() {
            for later in position + ahead.len()
                ..(position + PARALLEL_TIMELINES)
                    .min(order.len())
                    .min(MAX_TIMELINES)
            {
                ahead.push_back(
                    std::thread::Builder::new().spawn_scoped(scope, move || render(later, budget)),
                );
            }
            // What was made when there was more room is the same if it still fits.
            let early = ahead
                .pop_front()
                .and_then(|thread| thread.ok()?.join().ok()?.ok()?);
            let data = match early.filter(|data| data.len() <= share(budget)) {
                None => render(position, budget)?,
                fitting => fitting,
            };
            let Some(data) = data else {
                break;
            };
            let block = format!("<script type=\"text/plain\" id=\"run-{index}\">{data}</script>\n");
            budget = budget.saturating_sub(block.len());
            blocks.push_str(&block);
            shown.push(index);
        }
        Ok((blocks, shown))
    })
}

/// The details of a run in at most `room` bytes; none if they do not fit even without its events.
fn detail(
    report: &RunReport,
    dir: &Path,
    with_events: bool,
    budget: usize,
) -> io::Result<Option<String>> {
    let mut data = json!({
        "report": embed::sanitize(report_json(report)?),
        "sources": attachments::sources(report),
    });
    if with_events {
        let (mut timeline, problem) = attachments::timeline(report, dir);
        data["trouble"] = problem.map(|problem| text::short_line(&problem)).into();
        let mut max_marks = MAX_MARKS;
        while let Some(timeline) = timeline.as_mut().filter(|_| max_marks > 100) {
            timeline.truncate(max_marks);
            data["timeline"] = timeline.to_json();
            let packed = embed::compressed(&data)?;
            if packed.len() <= budget {
                return Ok(Some(packed));
            }
            max_marks = timeline.count() / 2;
        }
        if timeline.is_some() {
            data["timeline"] = Value::Null;
            data["trouble"] = "there is no room for the events of this run".into();
        }
    }
    let packed = embed::compressed(&data)?;
    Ok((packed.len() <= budget).then_some(packed))
}

/// The report as data. Events before a finding are one line each, as everywhere else.
fn report_json(report: &RunReport) -> io::Result<Value> {
    let mut brief = report.clone();
    // It is about all runs, and told with them.
    brief.exploration = None;
    for finding in &mut brief.findings {
        finding.nearest_events.clear();
    }
    let mut data = bounded(&brief)?;
    for (index, finding) in report.findings.iter().enumerate() {
        data["findings"][index]["nearest_events"] = preceding_events(finding);
    }
    Ok(data)
}

/// The events before a finding, a line each.
fn preceding_events(finding: &Finding) -> Value {
    let event = |event: &RunEvent| {
        json!({
            "at": event.vtime_ns,
            "node": event.node,
            "text": event.summary(),
            "disturbs": event.is_disturbance(),
        })
    };
    finding.nearest_events.iter().map(event).collect()
}
