//! The run without faults that precedes those of a scenario with checks, so that a broken test is not a
//! finding.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::suite::SuiteRole;
use chaosrun_outcome::outcome::finding::MISSING_FILE;
use chaosrun_outcome::outcome::model::{ErrorCause, RunReport, ToolError, Verdict};

use super::error::{CampaignError, Classify, ErrorClass};
use super::finding::DerivedRun;
use super::recompile::{compile_derived, is_copy};
use super::sweep::Sweep;
use crate::explore::reproducer::{Reproducer, scenario_text};

const DIRECTORY: &str = "without-faults";
/// The time for which the loads run before the quiet period.
const LOAD_NS: u64 = 2_000_000_000;

impl Sweep<'_> {
    /// Whether the scenario's tests run without faults first.
    pub fn has_control(&self) -> bool {
        let plan = self.selected.plan();
        let has_faults = !plan.faults.schedule.is_empty() || !plan.faults.random.is_empty();
        !plan.suite.is_empty() && has_faults && !is_copy(self.selected)
    }

    /// Returns the report of the run without faults if the scenario's own runs would say nothing.
    pub fn failed_control(&self) -> Result<Option<RunReport>, CampaignError> {
        let plan = self.selected.plan();
        if !self.has_control() {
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
            let name = format!("{}-{DIRECTORY}", plan.name);
            let header = "The tests must pass here first.";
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
        if fits && short != full && may_need_more_load(plan, &report) {
            report = run(&full)?;
        }
        let mut is_broken = false;
        for property in report
            .properties
            .iter_mut()
            .filter(|it| it.verdict != Verdict::Pass)
        {
            let node = property.at.as_ref().and_then(|moment| moment.node.as_ref());
            let is_of_suite = plan
                .suite
                .iter()
                .any(|it| it.name == property.name || Some(&it.node) == node);
            if is_of_suite && (report.errors.is_empty() || property.verdict == Verdict::Fail) {
                report
                    .findings
                    .retain(|finding| finding.property != property.name);
                property.verdict = Verdict::Inconclusive;
                is_broken = true;
            }
        }
        if is_broken && report.findings.is_empty() {
            report.errors.push(broken_test(&report));
        }
        Ok((is_broken || !report.errors.is_empty()).then(|| report.finish()))
    }
}

/// Whether a check has failed that may demand more load than a short run has.
fn may_need_more_load(plan: &Plan, report: &RunReport) -> bool {
    let mut loads = plan
        .suite
        .iter()
        .filter(|command| command.role == SuiteRole::Load);
    // The output of a load is evidence only if it has never succeeded.
    let has_succeeded = |name: &str| {
        report
            .properties
            .iter()
            .any(|it| it.name == name && it.evidence.is_empty())
    };
    report.totals.failed > 0
        && missing_file(report).is_none()
        && loads.any(|load| has_succeeded(&load.name))
}

fn missing_file(report: &RunReport) -> Option<&str> {
    let mut evidence = report.properties.iter().flat_map(|it| &it.evidence);
    evidence
        .find(|it| it.label == MISSING_FILE)
        .map(|it| &*it.text)
}

fn broken_test(report: &RunReport) -> ToolError {
    let help = match missing_file(report) {
        Some(name) => {
            format!("`{name}` is neither in the image nor in a bind mount of the command's service")
        }
        None => {
            "the commands run on a node of their own: reach services by name, and give slow ones a \
                 health check"
                .to_owned()
        }
    };
    ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::run::broken_test".to_owned(),
        message: "the tests do not pass even without faults, so none were injected".to_owned(),
        help: Some(help),
    }
}
