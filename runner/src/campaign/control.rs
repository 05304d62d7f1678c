//! The run without faults that precedes those of a scenario with checks, so that a broken test is not a
//! finding.

use super::error::{CampaignError, Classify, ErrorClass};
use super::finding::DerivedRun;
use super::recompile::{compile_derived, is_copy};
use super::sweep::Sweep;
use crate::explore::reproducer::{Reproducer, scenario_text};
use crate::outcome::model::{ErrorCause, RunReport, ToolError, Verdict};
use crate::plan::suite::SuiteRole;

const DIRECTORY: &str = "without-faults";
/// The time for which the loads run before the quiet period.
const LOAD_NS: u64 = 2_000_000_000;

impl Sweep<'_> {
    /// Returns the report of the run without faults if the scenario's own runs would say nothing.
    pub fn failed_control(&self) -> Result<Option<RunReport>, CampaignError> {
        let plan = self.selected.plan();
        let has_faults = !plan.faults.schedule.is_empty() || !plan.faults.random.is_empty();
        if plan.suite.is_empty() || !has_faults || is_copy(self.selected) {
            return Ok(None);
        }
        let out_dir = self
            .out_dir
            .subdirectory(DIRECTORY)
            .classify(ErrorClass::Host)?;
        let text = |duration_ns| {
            let faults = Some(Vec::new());
            let run = Reproducer {
                faults,
                seed: self.seeds[0],
                duration_ns,
                ..Reproducer::default()
            };
            let (name, header) = (
                format!("{}-{DIRECTORY}", plan.name),
                "The tests must pass here first.",
            );
            scenario_text(
                &name,
                header,
                plan,
                &self.selected.file,
                out_dir.path(),
                &run,
            )
        };
        // Without checks, nothing waits for a load to finish. A property's deadline may also need the whole
        // run.
        let short = text(plan.run.duration_ns - plan.faults.quiet_from_ns.saturating_sub(LOAD_NS));
        let fits =
            plan.has_checks() && compile_derived(self.selected, out_dir.path(), &short).is_some();
        let run = |text: &str| {
            self.run_derived_with(
                &out_dir,
                (text, self.seeds[0]),
                DerivedRun::Control,
                |_, _| {},
            )
        };
        let full = text(plan.run.duration_ns);
        let mut report = run(if fits { &short } else { &full })?;
        // A check may demand more load than the short run has.
        let has_loads = plan
            .suite
            .iter()
            .any(|command| command.role == SuiteRole::Load);
        if fits && has_loads && short != full && report.totals.failed > 0 {
            report = run(&full)?;
        }
        let mut is_broken = false;
        for property in report
            .properties
            .iter_mut()
            .filter(|it| it.verdict != Verdict::Pass)
        {
            let node = property
                .moment
                .as_ref()
                .and_then(|moment| moment.node.as_ref());
            let is_of_suite = plan
                .suite
                .iter()
                .any(|it| it.name == property.name || Some(&it.node) == node);
            if is_of_suite && (report.errors.is_empty() || property.verdict == Verdict::Fail) {
                report
                    .findings
                    .retain(|finding| finding.property != property.name);
                (property.verdict, is_broken) = (Verdict::Inconclusive, true);
            }
        }
        if is_broken && report.findings.is_empty() {
            report.errors.push(broken_test());
        }
        Ok((is_broken || !report.errors.is_empty()).then(|| report.finish()))
    }
}

fn broken_test() -> ToolError {
    ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::run::broken_test".to_owned(),
        message: "the tests do not pass even without faults, so none were injected".to_owned(),
        help: Some(
            "the commands run on a node of their own: reach services by name, and give slow ones \
                     a health check"
                .to_owned(),
        ),
    }
}
