//! The writer of `report.txt`: the terminal report without colors or grouping, plus search statistics per
//! strategy and per round.

use std::fmt::Write;

use super::terminal::{self, TerminalDetail, TerminalStyle};
use crate::outcome::model::ReportDocument;
use crate::outcome::summary::{
    CallSiteSummary, ExplorationSummary, GoalSummary, RoundSummary, StrategySummary,
};
use crate::outcome::{text, time};

/// The line width in columns.
const WIDTH: usize = 160;
/// Maximum rows in the table of rounds. With more rounds, each row covers several.
const MAX_ROUNDS: usize = 200;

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
    let ExplorationSummary {
        mode,
        seed,
        branches,
        checkpoints,
        cells,
        coverage,
        virtual_time_ns,
        instructions,
        novelty_per_mille,
        goals,
        call_sites,
        // The statistics above have it.
        exhaustive: _,
        networks,
        strategies,
        rounds,
        // Only report.html draws the search tree.
        first_snapshots: _,
        violations: _,
        ended,
    } = exploration;
    let facts = [
        ("mode", mode.clone()),
        ("search seed", seed.clone()),
        ("branches", time::thousands(*branches)),
        ("saved snapshots", time::thousands(*checkpoints)),
        ("states", time::thousands(*cells)),
        ("edges covered", time::thousands(*coverage)),
        ("virtual time", time::human_duration(*virtual_time_ns)),
        ("instructions", time::thousands(*instructions)),
        (
            "new states",
            format!("{novelty_per_mille} per 1,000 branches"),
        ),
        ("stop reason", ended.clone()),
    ];
    let _ = writeln!(out, "\nSearch statistics for {name}\n");
    for (what, value) in facts {
        let _ = writeln!(out, "  {what:<17} {}", text::short_line(&value));
    }
    for GoalSummary { goal, value } in goals {
        let value = value.map_or("never published".to_owned(), |value| value.to_string());
        let _ = writeln!(out, "  {:<17} {value}", text::line(goal, 40));
    }
    for network in networks {
        let _ = writeln!(
            out,
            "  {:<17} {} frames, {} dropped",
            text::line(&network.name, 17),
            time::thousands(network.frames_sent),
            time::thousands(network.frames_dropped)
        );
    }
    let _ = writeln!(
        out,
        "\n  {:<12} {:>10} {:>18} {:>8} {:>8}",
        "strategy", "branches", "instructions", "new", "failed"
    );
    for (arm, summary) in strategies {
        let StrategySummary {
            branches,
            instructions,
            new,
            failed,
        } = summary;
        let instructions = time::thousands(*instructions);
        let _ = writeln!(
            out,
            "  {arm:<12} {branches:>10} {instructions:>18} {new:>8} {failed:>8}"
        );
    }
    rounds_table(out, rounds);
    call_sites_table(out, call_sites);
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
        let target = row
            .file
            .clone()
            .or(row.port.map(|port| format!("port {port}")));
        let call = format!(
            "{} {} {}",
            row.program,
            row.syscall,
            target.unwrap_or_default()
        );
        let _ = writeln!(
            out,
            "  {:>10} {:>6} {:>6}  {}",
            row.site,
            row.faults,
            row.tried,
            text::line(&call, 160)
        );
    }
}

fn rounds_table(out: &mut String, rounds: &[RoundSummary]) {
    let _ = writeln!(
        out,
        "\n  {:>7} {:>8} {:>17} {:>8} {:>8}",
        "round", "states", "edges covered", "new", "failed"
    );
    let each = rounds.len().div_ceil(MAX_ROUNDS).max(1);
    let (mut new, mut failed) = (0, 0);
    for (number, round) in (1..).zip(rounds) {
        new += round.new;
        failed += round.failed;
        if number % each == 0 || number == rounds.len() {
            let RoundSummary {
                cells, coverage, ..
            } = round;
            let _ = writeln!(
                out,
                "  {number:>7} {cells:>8} {coverage:>17} {new:>8} {failed:>8}"
            );
            (new, failed) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_rounds_are_merged_without_losing_counts() {
        let round = |number| RoundSummary {
            cells: number,
            coverage: 10 * number,
            new: 1,
            failed: number % 2,
        };
        let rounds: Vec<_> = (1..=1001).map(round).collect();
        let mut out = String::new();
        rounds_table(&mut out, &rounds);
        let lines: Vec<Vec<u64>> = out
            .lines()
            .skip(2)
            .map(|line| {
                let numbers = line.split_whitespace();
                numbers.map(|word| word.parse().unwrap()).collect()
            })
            .collect();
        assert!(lines.len() <= MAX_ROUNDS + 1, "{}", lines.len());
        assert_eq!(lines.last().unwrap()[..3], [1001, 1001, 10010]);
        let sum = |column: usize| lines.iter().map(|line| line[column]).sum::<u64>();
        assert_eq!((sum(3), sum(4)), (1001, 501));
    }
}
