//! The writer of `report.txt`: the terminal report without colors or grouping, plus what a search has
//! covered.

use std::fmt::Write;

use super::terminal::{self, TerminalDetail, TerminalStyle};
use crate::outcome::model::ReportDocument;
use crate::outcome::summary::{CallSiteSummary, ExplorationSummary, GoalSummary};
use crate::outcome::{text, time};

/// The line width in columns.
const WIDTH: usize = 160;

/// Renders a document as plain text.
pub fn render(document: &ReportDocument) -> String {
    let style = TerminalStyle {
        color: false,
        width: Some(WIDTH),
    };
    let mut out = terminal::render_listing(document, style, None, TerminalDetail::Full);
    for (report, name) in document.reports.iter().zip(document.unique_names()) {
        if let Some(exploration) = &report.exploration {
            search(&mut out, &text::line(&name, 80), exploration);
        }
    }
    text::inert(&out)
}

fn search(out: &mut String, name: &str, exploration: &ExplorationSummary) {
    let mut facts = vec![
        ("mode", exploration.mode.clone()),
        ("search seed", exploration.seed.clone()),
        ("branches", time::thousands(exploration.branches)),
        (
            "virtual time",
            time::human_duration(exploration.virtual_time_ns),
        ),
        ("stop reason", exploration.ended.clone()),
    ];
    facts.extend(coverage(exploration).map(|text| ("edges covered", text)));
    let _ = writeln!(out, "\nThe whole search of {name}\n");
    for (what, value) in facts {
        let _ = writeln!(out, "  {what:<17} {}", text::short_line(&value));
    }
    for GoalSummary { goal, value } in &exploration.goals {
        let value = value.map_or("never published".to_owned(), |value| value.to_string());
        let _ = writeln!(out, "  {:<17} {value}", text::line(goal, 40));
    }
    let requests = Vec::from_iter(exploration.trials.iter().flat_map(|it| it.request_lines()));
    if !requests.is_empty() {
        let _ = writeln!(
            out,
            "\n  The requests between services, and the faults that each has had\n"
        );
    }
    for line in requests {
        let _ = writeln!(out, "  {}", text::line(&line, 400));
    }
    call_sites_table(out, &exploration.call_sites);
}

/// The number of edges and when it last grew, which says whether a longer search would reach more code.
fn coverage(exploration: &ExplorationSummary) -> Option<String> {
    let rounds = &exploration.rounds;
    let edges = rounds
        .last()
        .map(|round| round.coverage)
        .filter(|edges| *edges > 0)?;
    let grew = rounds.iter().position(|round| round.coverage == edges)? + 1;
    let all = time::thousands(exploration.coverage);
    Some(format!(
        "{all}; last grew in round {grew} of {}",
        rounds.len()
    ))
}

fn call_sites_table(out: &mut String, sites: &[CallSiteSummary]) {
    if !sites.is_empty() {
        let _ = writeln!(
            out,
            "\n  {:>10} {:>6} {:>6}  call",
            "site", "faults", "tried"
        );
    }
    for row in sites {
        let _ = writeln!(
            out,
            "  {:>10} {:>6} {:>6}  {}",
            row.site,
            row.faults,
            row.tried,
            text::line(&row.describe(), 160)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::summary::RoundSummary;
    use crate::sample;

    #[test]
    fn a_search_says_when_its_coverage_last_grew_and_lists_no_call_of_chaosrun() {
        let mut report = sample::failing();
        let search = report.exploration.as_mut().unwrap();
        let round = |coverage| RoundSummary {
            coverage,
            ..RoundSummary::default()
        };
        search.rounds = [70, 5_120, 5_120].map(round).into();
        let site = |program: &str| CallSiteSummary {
            program: program.to_owned(),
            syscall: "unlink".to_owned(),
            file: Some("/data/a".to_owned()),
            port: None,
            site: 1,
            faults: 2,
            tried: 2,
        };
        search.call_sites = vec![site("db"), site("chaosrun-idle")];
        let text = render(&sample::of(report));
        for part in [
            "5,120; last grew in round 2 of 3",
            "db unlink /data/a",
            "no work is in progress",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("chaosrun-idle"), "{text}");
    }

    #[test]
    fn the_statistics_of_earlier_releases_are_still_read() {
        let mut stored = serde_json::to_value(sample::of(sample::failing())).unwrap();
        let search = &mut stored["reports"][0]["exploration"];
        search["news_per_mille"] = 12.into();
        search["rounds"] =
            serde_json::json!([{ "cells": 1, "coverage": 2, "new": 3, "failed": 0 }]);
        assert!(serde_json::from_value::<ReportDocument>(stored).is_ok());
    }
}
