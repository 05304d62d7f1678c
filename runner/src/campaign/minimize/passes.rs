//! Runs the minimizer's passes for one finding.
//!
//! Each candidate is rendered as a scenario and compiled, so only failures that a scenario file reproduces
//! are accepted. Candidates with the same nodes run as trials from the ready cluster. Candidates with fewer
//! nodes run from power-on.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::OnceLock;

use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::EngineSetting;
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_outcome::outcome::time::counted;
use chaosrun_simulator::executor::runs::execute_runs;
use chaosrun_simulator::executor::{
    ClusterSpec, ExecutorError, RunExecutor, RunRequest, RunTask, TrialExecutor, TrialRequest,
};
use chaosrun_simulator::run::RunOutcome;
use chaosrun_simulator::run::suspects::{SuspectedFaults, SuspicionBasis};

use super::suspects::spelled_out;
use super::tester::BudgetedTester;
use crate::campaign::error::Classify;
use crate::campaign::finding::FindingCandidate;
use crate::campaign::output::finding_dirs::FindingDirs;
use crate::campaign::recompile::compile_derived;
use crate::campaign::remote::Dispatcher;
use crate::campaign::variations::phase_start;
use crate::campaign::{Campaign, CampaignError, ErrorClass};
use crate::explore::burst::CrashBurst;
use crate::explore::minimize::{
    BatchOutcome, DenseLayout, Minimized, likely_candidates, minimize, minimize_frugally, simplify,
};
use crate::explore::reproducer::{Reproducer, ScheduledFault};

/// The extra time that a trial gets to fail after its last fault, in nanoseconds.
const EXTRA_TIME_NS: u64 = 1_000_000_000;
/// What a search spends on simplifying the likeliest faults of a costly timeline, in instructions.
const SIMPLIFYING_BUDGET: u64 = 2_000_000_000;
/// The maximum number of nodes whose removal is tried. Each takes up to two runs from power-on.
const MAX_NODES_TRIED: usize = 8;

/// Minimizes a finding's faults, and then its nodes. Returns `None` if it cannot be minimized. If the
/// campaign is cancelled or its time is up, the result is the smallest so far.
pub(in crate::campaign) fn minimize_finding(
    finding: &FindingCandidate<'_>,
    dirs: &FindingDirs<'_>,
) -> Result<Option<Minimized>, CampaignError> {
    let campaign = finding.sweep.campaign;
    if campaign.is_cancelled() {
        return Ok(None);
    }
    let dir = &dirs.create(finding.number).classify(ErrorClass::Host)?;
    let minimizer = FindingMinimizer {
        campaign,
        finding,
        dir,
        symptom: OnceLock::new(),
    };
    let mut minimized = minimizer.minimize_faults();
    finding.sweep.site.check()?;
    if let Some(minimized) = &mut minimized {
        campaign.waiting_for("trying the failure with fewer nodes", || {
            minimizer.remove_nodes(minimized)
        });
    }
    Ok(minimized)
}

pub(super) struct FindingMinimizer<'a> {
    pub campaign: &'a Campaign,
    pub finding: &'a FindingCandidate<'a>,
    /// The finding's directory, to which the include paths of candidates are relative.
    dir: &'a Path,
    /// The symptom of the original failure, which every candidate must keep.
    pub symptom: OnceLock<String>,
}

/// The timeline of a finding, with explicit faults if it has any.
struct FailedRun {
    reproducer: Reproducer,
    suspects: SuspectedFaults,
    /// How long a trial continues after its last fault. `None` if trials must run to the end.
    tail_ns: Option<u64>,
}

impl FindingMinimizer<'_> {
    pub fn must_stop(&self) -> bool {
        self.campaign.is_cancelled() || self.finding.deadline.has_passed()
    }

    /// Finds the smallest reproducer. Returns `None` if the failure does not reproduce with
    /// explicit faults, or if there is nothing to remove.
    fn minimize_faults(&self) -> Option<Minimized> {
        let plan = &self.finding.sweep.selected.compiled.plan;
        if plan
            .nodes
            .iter()
            .any(|node| node.engine == EngineSetting::Kvm)
        {
            self.note_skipped("runs with nodes on KVM cannot be forked deterministically");
            return None;
        }
        if self.finding.deadline.has_passed() {
            self.note_skipped("the time was up");
            return None;
        }
        let original = self.finding.unminimized();
        let suspects = match self.finding.suspects.clone() {
            Some(suspects) => {
                self.symptom
                    .get_or_init(|| self.finding.signature.symptom.clone());
                suspects
            }
            None => self.list_faults(&original)?,
        };
        let minimized = self.run_passes(&self.failed_run(suspects)?);
        let minimized = minimized.unwrap_or_else(|error| {
            self.note_skipped(&error.to_string());
            None
        })?;
        let changed = |one: &Reproducer| one.decisions.len() + one.redraws.len();
        let claim = match &minimized.difference.faults {
            Some(_) => minimized.claim(),
            None => {
                let all = counted(
                    changed(&original) as u64,
                    "changed decision",
                    "changed decisions",
                );
                minimized.claim_about(changed(&minimized.difference), &all)
            }
        };
        let property = short_line(&self.finding.property);
        let runs = counted(minimized.tried.runs as u64, "run", "runs");
        self.campaign.note(&format!(
            "the failure of `{property}` {claim} ({runs} tried)"
        ));
        Some(minimized)
    }

    /// Repeats a failure whose faults the search has not kept.
    fn list_faults(&self, original: &Reproducer) -> Option<SuspectedFaults> {
        let outcome = self.repeat(original)?;
        let violation = CheckResult::violated(&outcome.results, &self.finding.property)?;
        let later = violation
            .other_symptoms()
            .find(|it| *it == self.finding.signature.symptom);
        self.symptom
            .get_or_init(|| later.map_or_else(|| violation.symptom(), str::to_owned));
        let ready_ns = outcome.ready_ns?;
        let end_ns = outcome.end_ns.checked_sub(ready_ns)?;
        let latest_quiet_ns = original.latest_quiet_ns(self.finding.sweep.selected.plan());
        let whole = SuspectedFaults {
            quiet_ns: phase_start(&outcome.events, "quiet")
                .map_or(latest_quiet_ns, |ns| ns - ready_ns),
            events: outcome.events,
            ready_ns,
            span_ns: end_ns..end_ns,
            basis: SuspicionBasis::Violation,
            instructions: outcome.instructions,
        };
        Some(match later {
            Some(_) => whole,
            None => whole.around(violation),
        })
    }

    fn repeat(&self, original: &Reproducer) -> Option<RunOutcome> {
        let rerun = || self.run_from_power_on(original);
        let step = "repeating the failure to list its events";
        Some(self.campaign.waiting_for(step, rerun)?.1)
    }

    /// Makes the faults of the failure explicit. Returns `None` if there is nothing to remove.
    fn failed_run(&self, suspects: SuspectedFaults) -> Option<FailedRun> {
        if suspects.basis == SuspicionBasis::Bisection {
            return Some(FailedRun {
                reproducer: spelled_out(self.finding, &suspects),
                suspects,
                tail_ns: None,
            });
        }
        let plan = self.finding.sweep.selected.plan();
        let (at_ns, quiet_ns) = (suspects.span_ns.end, suspects.quiet_ns);
        let mut faults = ScheduledFault::from_events(&suspects.events, suspects.ready_ns);
        faults.retain(|fault| fault.at_ns <= at_ns);
        // A failure in the quiet period may need the whole run, so its trials are not shortened.
        let tail_ns = faults.last().filter(|_| at_ns < quiet_ns).map(|fault| {
            let delay_ns = at_ns - fault.at_ns;
            delay_ns + delay_ns / 4 + EXTRA_TIME_NS
        });
        let mut reproducer = self.finding.unminimized();
        if !faults.is_empty() {
            // The faults of a dense timeline can continue long after its failure.
            let latest_ns = (plan.faults.quiet_from_ns).max(at_ns.saturating_add(EXTRA_TIME_NS));
            reproducer = reproducer.with_explicit_faults(plan, faults, quiet_ns.min(latest_ns));
        } else if reproducer.decisions.is_empty() && reproducer.redraws.is_empty() {
            return None;
        }
        Some(FailedRun {
            reproducer,
            suspects,
            tail_ns,
        })
    }

    fn note_skipped(&self, reason: &str) {
        let property = short_line(&self.finding.property);
        self.campaign.note(&format!(
            "the faults of `{property}` were not minimized: {reason}"
        ));
    }

    /// Runs the likeliest faults or else the main passes, and confirms the result.
    fn run_passes(&self, run: &FailedRun) -> Result<Option<Minimized>, ExecutorError> {
        let sweep = self.finding.sweep;
        let Some(first) = self.trial(&run.reproducer, run.tail_ns) else {
            self.note_skipped("the scenario or its images have changed since the run");
            return Ok(None);
        };
        let spec = ClusterSpec {
            plan: &first.plan,
            ..sweep.cluster(&first.tape)
        };
        let campaign = self.campaign;
        let stop = || campaign.is_cancelled().then(|| "interrupted".to_owned());
        let start = || TrialExecutor::new(spec, sweep.local_jobs(), &stop);
        let Ok(mut local) =
            campaign.waiting_for("starting the cluster to minimize the failure", start)?
        else {
            self.note_skipped("with `stop-on-failure`, the run ends before the cluster is ready");
            return Ok(None);
        };
        let plan = sweep.selected.plan();
        let dense = self
            .finding
            .unminimized()
            .is_dense(plan)
            .then(|| DenseLayout::of(plan));
        if dense.is_some() {
            local.share_beginnings();
        }
        let mut tester =
            BudgetedTester::new(self, Dispatcher::new(sweep.site.fleet(), spec, &mut local));
        let mut minimized = match self.try_likeliest_faults(run, &mut tester)? {
            Some(minimized) => Some(minimized),
            None => self.remove_faults(run, dense.as_ref(), &mut tester)?,
        };
        if let Some(minimized) = &mut minimized {
            // These runs decide whether the result is called minimal, so they are not shortened.
            minimized.confirm(|batch| tester.test(batch, None, 3))?;
        }
        drop(tester);
        if minimized.is_none() && !campaign.is_cancelled() {
            self.note_skipped(match self.must_stop() {
                true => "the time was up",
                false => {
                    "the property did not fail when the same faults were injected at fixed times"
                }
            });
        }
        Ok(minimized)
    }

    /// Tries the faults around the time of the damage alone, if the whole timeline is costly to run.
    fn try_likeliest_faults(
        &self,
        run: &FailedRun,
        tester: &mut BudgetedTester<'_>,
    ) -> Result<Option<Minimized>, ExecutorError> {
        let plan = self.finding.sweep.selected.plan();
        // Other properties could fail merely because a short run gives them less time.
        let may_shorten = run.tail_ns.is_some() || run.suspects.basis == SuspicionBasis::Operations;
        if !may_shorten || !run.suspects.is_costly() || plan.ends_with_workload() {
            return Ok(None);
        }
        let quiet_ns = plan.run.duration_ns - plan.faults.quiet_from_ns;
        let candidates = likely_candidates(&run.reproducer, &run.suspects.span_ns, quiet_ns);
        if candidates.is_empty() {
            return Ok(None);
        }
        let (BatchOutcome::Reproduces(found), _) = tester.run(&candidates, None)? else {
            return Ok(None);
        };
        // `chaosrun minimize` goes on, for example to make a regression test.
        let limit = tester.spent() + SIMPLIFYING_BUDGET;
        let is_search = self.finding.from_search;
        let mut test = |batch: &[Reproducer]| match is_search {
            true => tester.test_up_to(batch, limit),
            false => tester.test(batch, None, 1).map(|(outcome, _)| outcome),
        };
        let faults_before = run.reproducer.faults.as_ref().map_or(0, Vec::len);
        let (short, may_move) = (candidates[found].clone(), run.tail_ns.is_some());
        let mut minimized = simplify(short, faults_before, may_move, &mut test)?;
        minimized.tried.runs += found + 1;
        Ok(Some(minimized))
    }

    /// Runs the main passes, and then those for a burst of crashes.
    fn remove_faults(
        &self,
        run: &FailedRun,
        dense: Option<&DenseLayout>,
        tester: &mut BudgetedTester<'_>,
    ) -> Result<Option<Minimized>, ExecutorError> {
        let plan = self.finding.sweep.selected.plan();
        let (from, suspects, tail_ns) = (run.reproducer.clone(), &run.suspects, run.tail_ns);
        let at_ns = suspects.span_ns.end;
        let burst = tail_ns.and_then(|_| CrashBurst::before_failure(from.faults.as_ref()?, at_ns));
        let bisected =
            (suspects.basis == SuspicionBasis::Bisection).then(|| suspects.span_ns.clone());
        let mut test =
            |batch: &[Reproducer]| tester.test(batch, tail_ns, 1).map(|(outcome, _)| outcome);
        let mut minimized = match tail_ns {
            None if (plan.has_checks() || bisected.is_some()) && from.faults.is_some() => {
                let quiet_ns = plan.run.duration_ns - plan.faults.quiet_from_ns;
                minimize_frugally(from, quiet_ns, bisected, &mut test)?
            }
            _ => minimize(from, tail_ns.is_some(), dense, &mut test)?,
        };
        let original = self.finding.unminimized();
        if let (Some(minimized), Some(burst)) = (&mut minimized, burst)
            && CrashBurst::may_reduce(minimized)
            && !self.must_stop()
            && let Some(outcome) = self.repeat(&original)
        {
            // Later crashes can wait for console lines, which a search does not keep.
            let burst = burst.with_events(&outcome.events, suspects.ready_ns);
            let tail_ns = Some((at_ns - burst.last_ns()) * 3 / 2 + EXTRA_TIME_NS / 10);
            burst.reduce(&original, minimized, &mut |batch| {
                tester.test(batch, tail_ns, 2).map(|(outcome, _)| outcome)
            })?;
        }
        Ok(minimized)
    }

    /// Compiles a candidate to a trial that ends `tail_ns` after its last fault. Returns `None` if the
    /// candidate is invalid or needs other images.
    pub fn trial(&self, candidate: &Reproducer, tail_ns: Option<u64>) -> Option<TrialRequest> {
        let original = self.finding.plan();
        let text = self.finding.text(self.dir, candidate, None);
        let mut plan = compile_derived(self.finding.sweep.selected, self.dir, &text)?.plan;
        if plan.nodes != original.nodes || plan.guests != original.guests {
            return None;
        }
        plan.run.stop_on_failure = !self.finding.continued;
        let last = candidate.faults.as_ref().and_then(|faults| faults.last());
        // A trigger may fire later than expected.
        let last_ns = last.map_or(0, |fault| {
            fault.at_ns + fault.trigger.as_ref().map_or(0, |_| fault.at_ns / 2)
        });
        Some(TrialRequest {
            tape: chaosrun_simulator::run::tape(&plan, candidate.seed),
            plan,
            most_ns: tail_ns.map_or(u64::MAX, |tail_ns| tail_ns + last_ns),
        })
    }

    /// Removes nodes that the scenario does not refer to by name and that the failure does not need.
    /// Replicas go only together, because a rebuild can give any of them the part that the failure needs.
    fn remove_nodes(&self, minimized: &mut Minimized) {
        // The user's tests are written for the whole stack.
        let sweep = self.finding.sweep;
        let plan = sweep.selected.plan();
        if !sweep.bundler.images.can_remove_nodes() || plan.has_checks() || plan.is_tested_stack() {
            return;
        }
        let is_cancelled = || self.must_stop();
        let mut groups = BTreeMap::<usize, Vec<String>>::new();
        for (node, group) in plan.nodes.iter().zip(plan.replica_groups()) {
            groups.entry(group).or_default().push(node.name.clone());
        }
        for nodes in groups.values().rev().take(MAX_NODES_TRIED) {
            let mut fewer = minimized.difference.clone();
            fewer.left_out.splice(0..0, nodes.iter().cloned());
            // If it fails even without faults, the missing node is the cause, and that is another failure.
            let without_faults = Reproducer {
                faults: Some(Vec::new()),
                decisions: Vec::new(),
                redraws: Vec::new(),
                ..fewer.clone()
            };
            if !is_cancelled()
                && self.fails(&fewer) == Some(true)
                && self.fails(&without_faults) == Some(false)
            {
                self.campaign.note(&format!(
                    "the failure of `{}` does not need {}, which the finding leaves out",
                    short_line(&self.finding.property),
                    nodes.join(", ")
                ));
                minimized.difference = fewer;
            }
        }
        if minimized.complete && !minimized.difference.left_out.is_empty() {
            // The removals of faults were confirmed on the whole cluster, so confirm them again.
            let Ok(()) = minimized.confirm::<Infallible>(|candidates| {
                let mut in_doubt = false;
                let found = candidates.iter().position(|candidate| {
                    let fails = (!is_cancelled()).then(|| self.fails(candidate)).flatten();
                    in_doubt |= fails.is_none();
                    fails == Some(true)
                });
                Ok((
                    found.map_or(BatchOutcome::None, BatchOutcome::Reproduces),
                    in_doubt,
                ))
            });
        }
    }

    /// Whether a run of `candidate` from power-on violates the property, or `None` if that is inconclusive.
    fn fails(&self, candidate: &Reproducer) -> Option<bool> {
        let property = &self.finding.property;
        let (plan, outcome) = self.run_from_power_on(candidate)?;
        let mut results = outcome.results.iter();
        let is_inconclusive =
            results.any(|one| one.name == *property && one.verdict == Verdict::Inconclusive);
        let has_symptom = |result: &CheckResult| {
            let wanted = self.symptom.get().map(String::as_str);
            Some(&*result.symptom()) == wanted
                || result.other_symptoms().any(|it| Some(it) == wanted)
        };
        let is_same = CheckResult::violated(&outcome.results, property).is_none_or(has_symptom);
        if is_inconclusive || !is_same {
            return None;
        }
        outcome.violates(&plan, property)
    }

    /// Compiles and runs a candidate. Returns `None` if it is invalid or cannot be run.
    fn run_from_power_on(&self, candidate: &Reproducer) -> Option<(Plan, RunOutcome)> {
        let sweep = self.finding.sweep;
        let text = self.finding.text(self.dir, candidate, None);
        let compiled = compile_derived(sweep.selected, self.dir, &text)?;
        let images = sweep.bundler.images.derive(self.campaign, &compiled).ok()?;
        let mut plan = compiled.plan;
        plan.run.stop_on_failure = !self.finding.continued;
        let requests = [RunRequest::new(chaosrun_simulator::run::tape(
            &plan,
            candidate.seed,
        ))];
        let spec = ClusterSpec {
            plan: &plan,
            images: &images,
            ready: if images.len() == sweep.images.len() {
                sweep.ready
            } else {
                None
            },
            ..sweep.cluster(&requests[0].tape)
        };
        let task = RunTask {
            recorded: self
                .finding
                .recorded
                .filter(|_| *candidate == self.finding.unminimized()),
            ..spec.run_task()
        };
        let executor = &mut RunExecutor::new(task, sweep.jobs);
        let observer = self.campaign.silent_observer();
        let outcome = execute_runs(executor, &requests, &observer, &|_, outcome| outcome)
            .pop()??
            .ok()?;
        Some((plan, outcome))
    }
}
