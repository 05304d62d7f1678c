//! What the deadlines of a plan's properties ask of a search's own faults.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::property::{DeadlineStart, PropertyCheck};

/// Whether a property needs the faults to end by themselves. A varied environment ends only with the quiet
/// period, so the deadline would begin at the end of the run.
pub(super) fn needs_faults_to_end(plan: &Plan) -> bool {
    let follows_faults = |check: &PropertyCheck| {
        matches!(
            check,
            PropertyCheck::Eventually { after, .. }
                | PropertyCheck::Progress { after, .. }
                | PropertyCheck::Converge { after, .. } if *after == DeadlineStart::LastFault
        )
    };
    plan.faults.quiet_from_ns >= plan.run.duration_ns
        && plan.properties.iter().any(|it| follows_faults(&it.check))
}
