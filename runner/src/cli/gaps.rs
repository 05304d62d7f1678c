//! What the report of a search says of branches that were not judged in full.

use super::out::OutputError;
use super::sweep::Sweep;
use crate::explore::reproducer::{Reproducer, scenario_text};
use crate::explore::search::{Search, Witness};
use crate::outcome::model::{ErrorCause, RunReport, ToolError};
use crate::outcome::text::shell_line;
use crate::outcome::time::counted;

/// The scenario of the first such branch, beside the reports.
pub(super) const FILE_NAME: &str = "unjudged.kdl";

/// Adds to a report what a search has left open. A branch that would be an error as a run is one here, too,
/// unless something failed anyway.
///
/// # Errors
/// Its scenario can't be written; the report is complete all the same.
pub(super) fn add_to_report(
    search: &Search,
    sweep: &Sweep<'_>,
    report: &mut RunReport,
) -> Result<(), OutputError> {
    let gaps = &search.gaps;
    for (property, count) in &gaps.undecided {
        let ends = counted(gaps.ends, "timeline", "timelines");
        report.notes.push(format!(
            "`{property}` could not be decided in {count} of {ends} that came to the end"
        ));
    }
    let Some((first, why)) = &gaps.first else {
        return Ok(());
    };
    let written = sweep
        .out_dir
        .write_text(FILE_NAME, &text(sweep, first, why));
    let branches = counted(search.branches, "branch", "branches");
    let message = format!(
        "{} of {branches} could not be judged in full; in the first, {why}",
        gaps.unjudged
    );
    if report.totals.failed > 0 {
        report.notes.push(message);
    } else {
        let file = written.as_ref().ok().map(|file| file.to_string_lossy());
        let command = file.map(|file| shell_line(&["chaosrun", &file]));
        report.errors.push(ToolError {
            cause: ErrorCause::Interrupted,
            code: "chaosrun::explore::unjudged".to_owned(),
            message,
            help: command.map(|command| format!("`{command}` runs that one")),
        });
        *report = report.clone().finish();
    }
    written.map(drop)
}

/// The scenario that goes the way of a branch.
fn text(sweep: &Sweep<'_>, branch: &Witness, why: &str) -> String {
    let plan = &sweep.selected.compiled.plan;
    let reproducer = Reproducer::drawn(plan, sweep.seeds[0], &branch.forks, &branch.redraws);
    let name = format!("{}-unjudged", plan.name);
    let about = format!("`chaosrun explore` could not judge this in full:\n{why}");
    let (original, dir) = (&sweep.selected.file, sweep.out_dir.path());
    scenario_text(&name, &about, plan, original, dir, &reproducer)
}
