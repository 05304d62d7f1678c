//! The wording that all report formats use for a failure's fault schedule.

use crate::outcome::finding::{FaultSchedule, FaultStep};
use crate::outcome::text;
use crate::outcome::time::{counted, seconds_micros};

/// A title for the schedule, and a note on how far it was minimized. The note claims only what the
/// minimizer's runs have shown.
pub(super) fn describe(faults: &FaultSchedule) -> (&'static str, String) {
    let count = faults.steps.len() as u64;
    let share = format!(
        "{count} of {}",
        counted(faults.original_count, "fault", "faults")
    );
    let was_reduced = faults.original_count > count;
    match (count, faults.minimal) {
        (0, _) if was_reduced => (
            "fault schedule",
            "the property also fails without any fault".to_owned(),
        ),
        (0, _) => (
            "fault schedule",
            "no fault was injected before the failure".to_owned(),
        ),
        (_, true) => (
            "minimal fault schedule",
            format!("{share}; removing any one made this run stop failing"),
        ),
        (_, false) if was_reduced => (
            "reduced fault schedule",
            format!("{share}; not shown to be minimal"),
        ),
        (1, false) => ("fault schedule", "not shown to be necessary".to_owned()),
        (_, false) => (
            "fault schedule",
            "not minimized; fewer faults may be enough".to_owned(),
        ),
    }
}

/// Combines the title and note of [`describe`] into one capitalized heading.
pub(super) fn heading(faults: &FaultSchedule) -> String {
    let (title, note) = describe(faults);
    format!("{}{} ({note})", title[..1].to_uppercase(), &title[1..])
}

/// A step as plain lines: its time and declaration, then its description and the errors that followed it.
pub(super) fn step_lines(step: &FaultStep) -> String {
    let mut lines = format!(
        "{:>14} s  {}",
        seconds_micros(step.at_ns),
        text::short_line(&step.fault)
    );
    let errors = step
        .first_errors
        .iter()
        .map(|error| format!("then on {}: {}", error.node, error.line));
    for line in [step.description.clone()]
        .into_iter()
        .chain(errors)
        .filter(|line| !line.is_empty())
    {
        lines += &format!("\n{:18}{}", "", text::short_line(&line));
    }
    lines
}
