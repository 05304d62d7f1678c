//! The short way to a minimized finding of a stack, whose search has narrowed down the faults.
//!
//! Most such failures need one fault. Each run of a stack is expensive, so the run that tries a fault alone
//! is also the one from which its report is written.

use chaosrun_checkers::property::CheckResult;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_simulator::run::suspects::{SuspectedFaults, SuspicionBasis};

use crate::campaign::CampaignError;
use crate::campaign::finding::FindingCandidate;
use crate::campaign::output::finding_dirs::FindingDirs;
use crate::campaign::recompile::compile_derived;
use crate::explore::minimize::{Minimized, single_fault_candidates};
use crate::explore::reproducer::{Reproducer, ScheduledFault};

/// The timeline of a finding with explicit faults.
pub(super) fn spelled_out(
    finding: &FindingCandidate<'_>,
    suspects: &SuspectedFaults,
) -> Reproducer {
    let faults = ScheduledFault::from_events(&suspects.events, suspects.ready_ns);
    finding.unminimized().with_explicit_faults(
        finding.sweep.selected.plan(),
        faults,
        suspects.quiet_ns,
    )
}

/// Reports a finding with one of its suspected faults. Returns `None` if none of them fails alone.
pub(in crate::campaign) fn report_single_fault(
    finding: &FindingCandidate<'_>,
    dirs: &FindingDirs<'_>,
) -> Result<Option<RunReport>, CampaignError> {
    let sweep = finding.sweep;
    let property = &finding.property;
    let is_bisected = |it: &&SuspectedFaults| it.basis == SuspicionBasis::Bisection;
    let Some(suspects) = finding.suspects.as_ref().filter(is_bisected) else {
        return Ok(None);
    };
    let plan = sweep.selected.plan();
    let whole = spelled_out(finding, suspects);
    let quiet_ns = plan.run.duration_ns - plan.faults.quiet_from_ns;
    let candidates = single_fault_candidates(&whole, suspects.span_ns.clone(), quiet_ns);
    for (attempt, candidate) in candidates.into_iter().enumerate() {
        if sweep.campaign.is_cancelled() || attempt > 0 && finding.deadline.has_passed() {
            break;
        }
        if attempt == 0 {
            let property = short_line(property);
            sweep.campaign.note(&format!(
                "`{property}` fails; trying the likeliest of its faults alone"
            ));
            if !sweep.has_control() && !passes_without_faults(finding, dirs, &candidate) {
                break;
            }
        }
        let minimized = Minimized {
            difference: candidate,
            faults_before: whole.faults.as_ref().map_or(0, Vec::len),
            tried: Default::default(),
            complete: true,
        };
        let report = finding.report(dirs, Some(&minimized))?;
        let mut same = report.findings.iter().filter(|it| it.property == *property);
        if same.any(|it| {
            it.signature.symptom == finding.signature.symptom && it.faults.steps.len() == 1
        }) {
            let claim = minimized.claim();
            sweep.campaign.note(&format!(
                "the failure of `{}` {claim}",
                short_line(property)
            ));
            return Ok(Some(report));
        }
    }
    Ok(None)
}

fn passes_without_faults(
    finding: &FindingCandidate<'_>,
    dirs: &FindingDirs<'_>,
    base: &Reproducer,
) -> bool {
    let sweep = finding.sweep;
    let without = Reproducer {
        faults: Some(Vec::new()),
        ..base.clone()
    };
    let dir = dirs.create(finding.number).ok();
    let compiled = dir
        .and_then(|dir| compile_derived(sweep.selected, &dir, &finding.text(&dir, &without, None)));
    let Some(compiled) = compiled else {
        return false;
    };
    let run = || {
        sweep.run_aside(sweep.images, &[(&compiled.plan, without.seed)], |outcome| {
            !outcome.results.iter().any(CheckResult::is_violated)
        })
    };
    sweep
        .campaign
        .waiting_for("running without faults", run)
        .pop()
        == Some(Ok(true))
}
