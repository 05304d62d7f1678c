//! The figures below a verdict. Unless the command had a single run, each is under a line that says whether
//! it is of that run, of several runs or of the whole search.

use super::groups::NamedRun;
use super::style::TerminalStyle;
use super::{INDENT, TerminalDetail};
use crate::outcome::exercise::ExerciseAccount;
use crate::outcome::model::{ExplorationSummary, RunReport};
use crate::outcome::{text, time};

/// Appends the figures of a group's first run, and what the group or its search has exercised.
pub(super) fn append(
    out: &mut String,
    runs: &[NamedRun<'_>],
    is_alone: bool,
    detail: TerminalDetail,
    style: TerminalStyle,
) {
    let first = runs[0].0;
    let mut account = ExerciseAccount::default();
    let mut headings = Vec::new();
    if is_alone {
        let timelines = time::counted(first.run.timelines, "timeline", "timelines");
        headings.push(format!("{timelines} · {}", of_run(first)));
    } else if first.exploration.is_none() || !first.nodes.is_empty() {
        // An interrupted search has no run of its own.
        headings.push(format!("this run: {}", of_run(first)));
    }
    if let Some(search) = &first.exploration {
        // The runs that reproduce its findings repeat its branches.
        account.merge(&first.exercised);
        headings.push(format!("whole search: {}", of_search(search)));
        headings.extend(search.trials.iter().map(|it| format!("  tried {it}")));
        if first.totals.failed == 0 {
            let requests = search.trials.iter().flat_map(|it| it.request_lines());
            let indent = INDENT.len() + 4;
            headings.extend(requests.map(|line| format!("    {}", style.fit(&line, indent))));
        }
    } else {
        runs.iter()
            .for_each(|(report, _)| account.merge(&report.exercised));
        let count = runs.len() as u64;
        let which = match count {
            1 => "this run".to_owned(),
            _ => format!("these {} runs", time::thousands(count)),
        };
        let heading = match account.timelines.saturating_sub(count) {
            0 => (count > 1).then(|| format!("{which} together:")),
            added => Some(format!(
                "{which} and {}:",
                time::counted(added, "added timeline", "added timelines")
            )),
        };
        headings.extend(heading.filter(|_| account.summary().is_some()));
    }
    let margin = if is_alone { "" } else { "  " };
    let exercised = exercised(&account, INDENT.len() + margin.len(), detail, style);
    for line in headings
        .into_iter()
        .chain(exercised.iter().map(|line| format!("{margin}{line}")))
    {
        out.push_str(&format!("{INDENT}{}\n", style.dim(&line)));
    }
}

/// The lines of an account, after `used` columns. The full listing also has each kind of fault.
fn exercised(
    account: &ExerciseAccount,
    used: usize,
    detail: TerminalDetail,
    style: TerminalStyle,
) -> Vec<String> {
    let mut lines = match account.summary() {
        None => Vec::new(),
        Some(summary) if style.fit(&summary, used) == summary => vec![summary],
        Some(summary) => summary.split(" · ").map(str::to_owned).collect(),
    };
    if detail == TerminalDetail::Full {
        for (kind, counts) in account.faults_by_kind() {
            let mut line = format!(
                "  {kind}: {} injected, {} had an effect",
                time::thousands(counts.injected),
                time::thousands(counts.effective)
            );
            for (unit, amount) in &counts.effects {
                line += &format!("; {unit}: {}", time::thousands(*amount));
            }
            lines.push(line);
        }
    }
    lines.extend((!account.notices.is_empty()).then(|| format!("this test {}", account.notices)));
    for (canary, catchers) in &account.canaries {
        lines.push(match catchers.is_empty() {
            true => format!("canary \"{canary}\": missed"),
            false => format!("canary \"{canary}\": caught by {}", catchers.join(", ")),
        });
    }
    lines
        .iter()
        .map(|line| style.fit(&text::short_line(line), used))
        .collect()
}

fn of_search(search: &ExplorationSummary) -> String {
    match search.exhaustive {
        Some(covered) => covered.to_string(),
        None => format!(
            "{} · {} of virtual time",
            time::counted(search.branches, "branch", "branches"),
            time::human_duration(search.virtual_time_ns)
        ),
    }
}

/// Such as `3 nodes · 40 s of virtual time in 4 s (10×)`. Only the account counts faults.
fn of_run(report: &RunReport) -> String {
    let run = &report.run;
    format!(
        "{} · {} of virtual time in {}{}",
        time::counted(report.nodes.len() as u64, "node", "nodes"),
        time::human_duration(run.virtual_time_ns),
        time::human_duration(run.wall.duration_ns),
        speed(run.virtual_time_ns, run.wall.duration_ns),
    )
}

/// The ratio of virtual to host time, such as ` (146×)`, with one decimal below 10.
fn speed(virtual_ns: u64, wall_ns: u64) -> String {
    if wall_ns == 0 || virtual_ns == 0 {
        return String::new();
    }
    let tenths = u128::from(virtual_ns) * 10 / u128::from(wall_ns);
    match tenths {
        0 => String::new(),
        1..100 => format!(" ({}.{}×)", tenths / 10, tenths % 10),
        _ => format!(
            " ({}×)",
            time::thousands(u64::try_from(tenths / 10).unwrap_or(u64::MAX))
        ),
    }
}

#[cfg(test)]
mod tests {
    use crate::outcome::ReportDocument;
    use crate::report::terminal::{TerminalStyle, render};
    use crate::sample;

    #[test]
    fn each_account_follows_the_name_of_what_it_covers() {
        let shown = |runs: usize, is_search: bool| {
            let mut report = sample::passing();
            report.exercised = sample::account();
            report.faults_injected = [("loss".to_owned(), 11)].into();
            let mut reports = vec![report; runs];
            reports[0].exploration = sample::failing().exploration.filter(|_| is_search);
            let text = render(
                &ReportDocument::new("0.1.0", reports),
                TerminalStyle::PLAIN,
                None,
            );
            assert!(!text.contains("11 faults"), "{text}");
            let lines = Vec::from_iter(text.lines().map(str::trim));
            let account = lines
                .iter()
                .position(|line| line.starts_with("faults: "))
                .unwrap();
            format!("{:.12} {:.19}", lines[account - 1], lines[account])
        };
        assert_eq!(shown(1, false), "1 timeline · faults: 12 injected");
        assert_eq!(shown(3, false), "these 3 runs faults: 36 injected");
        assert_eq!(shown(3, true), "whole search faults: 12 injected");
    }
}
