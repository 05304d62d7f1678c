//! The part of a search's report about branches that were not fully checked.

use chaosrun_language::plan::workload::IDLE_PROGRAM;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_outcome::outcome::text::{path_argument, shell_line};
use chaosrun_outcome::outcome::time::{counted, human_duration};

use crate::campaign::output::{OutputError, UNCHECKED_FILE};
use crate::campaign::rehearsal::files_in_memory;
use crate::campaign::sweep::Sweep;
use crate::explore::reproducer::{Reproducer, scenario_text};
use crate::explore::search::{Search, Witness};

/// Adds the search's inconclusive branches to `report`, and writes the first one as a scenario. A branch that
/// would be an error as a plain run is an error here too, unless a property has failed anyway.
///
/// # Errors
/// The scenario cannot be written. The report is complete nevertheless.
pub(super) fn add_to_report(
    search: &Search,
    sweep: &Sweep<'_>,
    report: &mut RunReport,
) -> Result<(), OutputError> {
    let inconclusive = &search.inconclusive;
    for (property, count) in &inconclusive.undecided {
        let complete = counted(inconclusive.ends, "complete timeline", "complete timelines");
        report.notes.push(format!(
            "`{property}` was inconclusive in {count} of {complete}"
        ));
    }
    let Some((first, reason)) = &inconclusive.first else {
        return Ok(());
    };
    let written = sweep
        .out_dir
        .write_text(UNCHECKED_FILE, &reproducer_text(sweep, first, reason));
    let branches = counted(search.branches, "branch", "branches");
    let message = format!(
        "{} of {branches} could not be fully checked; in the first, {reason}",
        inconclusive.unchecked
    );
    if report.totals.failed > 0 {
        report.notes.push(message);
    } else {
        let file = written.as_ref().ok().map(path_argument);
        let command = file.map(|file| shell_line(&["chaosrun", &file]));
        let help = command.map(|command| format!("run that branch with `{command}`"));
        report.add_gap("chaosrun::explore::unjudged", message, help.as_deref());
    }
    written.map(drop)
}

/// The scenario that follows the path of `branch` from power-on.
fn reproducer_text(sweep: &Sweep<'_>, branch: &Witness, reason: &str) -> String {
    let plan = &sweep.selected.compiled.plan;
    let reproducer = Reproducer::drawn(plan, sweep.seeds[0], &branch.forks, &branch.redraws);
    let name = format!("{}-unjudged", plan.name);
    let comment = format!("`chaosrun explore` could not fully check this run:\n{reason}");
    let original = &sweep.selected.file;
    let dir = sweep.out_dir.path();
    scenario_text(&name, &comment, plan, original, dir, &reproducer)
}

/// Says how much of the search repeated failures cut off. If they are suppressed and ended most branches,
/// the search has not tested the rest of the run, and does not pass.
pub(super) fn add_hidden_time(search: &Search, sweep: &Sweep<'_>, report: &mut RunReport) {
    let (branches, hidden_ns) = search.hidden_by_failures();
    let is_failure = report.totals.failed > 0;
    if search.has_merged_failures() && !is_failure {
        return add_suppressed(
            report,
            "failures had too many signatures to compare them all",
        );
    }
    // A check comes last, so its failure hides nothing but the time that it was allowed to take.
    if is_failure && sweep.selected.plan().has_checks() {
        return;
    }
    // An exhaustive search has other branches for the rest of a run.
    if branches <= u64::from(is_failure) || search.exhaustive_summary().is_some() {
        return;
    }
    let message = format!(
        "failures ended {branches} of {} early, and hid {} of virtual time",
        counted(search.branches, "branch", "branches"),
        human_duration(hidden_ns)
    );
    match is_failure || branches * 2 <= search.branches {
        true => report.notes.push(message),
        false => add_suppressed(report, &message),
    }
}

/// Keeps an exhaustive search from passing unless it has tried every planned fault, at one call or more.
pub(super) fn add_untried_faults(
    search: &Search,
    sweep: &Sweep<'_>,
    reason: &str,
    report: &mut RunReport,
) {
    if report.totals.failed > 0 {
        return;
    }
    let Some(covered) = search.exhaustive_summary() else {
        return;
    };
    let has_changes = search
        .call_sites()
        .iter()
        .any(|site| site.program != IDLE_PROGRAM && !["read", "open"].contains(&&*site.syscall));
    let (message, help) = if !search.is_exhausted() {
        (
            format!("the search ended early, because {reason}; finished: {covered}"),
            "allow more time, or continue it with `chaosrun resume` and its directory",
        )
    } else if search.has_too_many_sites() {
        (
            "the runs have more call sites than a search can count".to_owned(),
            "shorten the workload",
        )
    } else if let Some(gap) = files_in_memory(&search.tally.exercised.files_in_memory) {
        gap
    } else if let Some(gap) = sweep.untraced_changes(search) {
        gap
    } else if !has_changes {
        let help = "check that the program changes files in the data directory with system calls";
        ("no call changed a file on a mounted disk".to_owned(), help)
    } else {
        return;
    };
    report.add_gap("chaosrun::explore::unjudged", message, Some(help));
}

fn add_suppressed(report: &mut RunReport, message: &str) {
    let message = format!("suppressed {message}");
    let help = "fix the suppressed finding, or remove the faults that cause it";
    report.add_gap("chaosrun::explore::unjudged", message, Some(help));
}
