//! The fewest faults that show a finding. Each try is a scenario of its own, which is run from where all
//! nodes are ready.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::artifact::open_store;
use super::findings::FindingCandidate;
use super::interrupt;
use super::progress::{say, show};
use super::recompile::{compile_derived, is_copy};
use super::recorded::SilentObserver;
use crate::artifact::ArtifactStore;
use crate::explore::burst::CrashBurst;
use crate::explore::ground::{ClusterSpec, ExecutorError};
use crate::explore::minimize::{BatchOutcome, Minimized, minimize};
use crate::explore::reproducer::{Reproducer, ScheduledFault};
use crate::explore::trials::{TrialExecutor, TrialRequest, is_inconclusive};
use crate::outcome::text::short_line;
use crate::outcome::time::counted;
use crate::plan::Plan;
use crate::plan::kernel::KernelName;
use crate::plan::model::EngineSetting;
use crate::property::CheckResult;
use crate::run::RunOutcome;
use crate::run::batch::{RunRange, RunTask, run_batch};

/// A try may go on for so much longer after its last fault than the run in which the property failed, in
/// nanoseconds.
const EXTRA_TIME_NS: u64 = 1_000_000_000;
/// How many instructions may be executed for trying, so that it ends within a minute. Where one run takes
/// much of that, it is as many as `BUDGET_RUNS` of them take.
const INSTRUCTION_BUDGET: u64 = 12_000_000_000;
const BUDGET_RUNS: u64 = 60;
/// Without how many nodes it is tried at most, by up to two whole runs each.
const MAX_NODES_TRIED: usize = 8;

impl FindingCandidate<'_> {
    /// The smallest difference that shows it; none if it is not shown by faults that are written out.
    pub(super) fn minimize_faults(&self, dir: &Path, drawn: &Reproducer) -> Option<Minimized> {
        let plan = &self.sweep.selected.compiled.plan;
        let mut nodes = plan.nodes.iter();
        if nodes.any(|node| node.engine == EngineSetting::Kvm) {
            self.say_left("runs with nodes on the host's KVM can't be forked exactly");
            return None;
        }
        let (_, outcome) = self.outcome(dir, drawn)?;
        let result = CheckResult::violated(&outcome.judgements, &self.property)?;
        let node_id = result.moment.as_ref();
        let ready_ns = outcome.ready_ns?;
        let at_ns = node_id.map_or(outcome.end_ns, |node_id| node_id.vtime_ns);
        let at_ns = at_ns.checked_sub(ready_ns)?;
        let mut steps = ScheduledFault::from_outcome(&outcome);
        steps.retain(|step| step.at_ns <= at_ns);
        let last_ns = steps.last().map(|step| step.at_ns);
        // What fails when all is quiet may need all of the time until then, and behind it.
        let tail_ns = last_ns
            .filter(|_| at_ns < plan.faults.quiet_from_ns)
            .map(|last_ns| (at_ns - last_ns) + (at_ns - last_ns) / 4 + EXTRA_TIME_NS);
        let mut from = drawn.clone();
        if !steps.is_empty() {
            from.faults = Some(steps);
            for fork in &mut from.forks {
                // These are about faults that are drawn.
                (fork.storms, fork.ambushes) = (None, None);
            }
        } else if from.decisions.is_empty() && from.redraws.is_empty() {
            return None;
        }
        let burst = tail_ns.and_then(|_| CrashBurst::before_failure(from.faults.as_ref()?, at_ns));
        let burst = burst.map(|burst| burst.with_events(&outcome.events, ready_ns));
        let minimized = self.run_passes(dir, from, at_ns, tail_ns, burst);
        if interrupt::is_set() {
            // What was cut short shows nothing, and is no reason to believe that a fault is needed.
            return None;
        }
        let smallest = minimized.unwrap_or_else(|error| {
            self.say_left(&error.to_string());
            None
        })?;
        let changed = |one: &Reproducer| one.decisions.len() + one.redraws.len();
        let claim = match &smallest.difference.faults {
            Some(_) => smallest.claim(),
            None => {
                let all = counted(
                    changed(drawn) as u64,
                    "changed decision",
                    "changed decisions",
                );
                smallest.claim_about(changed(&smallest.difference), &all)
            }
        };
        let property = short_line(&self.property);
        say(&format!(
            "chaosrun: `{property}` {claim} ({})",
            smallest.tried
        ));
        Some(smallest)
    }

    fn say_left(&self, why: &str) {
        say(&format!(
            "chaosrun: the faults of `{}` were not minimized: {why}",
            short_line(&self.property)
        ));
    }

    /// Does without the nodes that nothing names and the failure does not need.
    pub(super) fn remove_nodes(&self, dir: &Path, minimized: &mut Minimized) {
        if !self.can_build_images() {
            return;
        }
        let fails = |reproducer: &Reproducer| {
            let (plan, outcome) = self.outcome(dir, reproducer)?;
            let is_decided = !is_inconclusive(&outcome.judgements, &self.property);
            (outcome.violates(&plan, &self.property)).filter(|_| is_decided)
        };
        for node in self.sweep.images.iter().rev().take(MAX_NODES_TRIED) {
            let mut fewer = minimized.difference.clone();
            fewer.left_out.insert(0, node.node.clone());
            // What fails even so does since the node is missing, which is another failure.
            let undisturbed = Reproducer {
                faults: Some(Vec::new()),
                decisions: Vec::new(),
                redraws: Vec::new(),
                ..fewer.clone()
            };
            if !interrupt::is_set()
                && fails(&fewer) == Some(true)
                && fails(&undisturbed) == Some(false)
            {
                say(&format!(
                    "chaosrun: `{}` does not need {}: it also fails without that node",
                    short_line(&self.property),
                    node.node
                ));
                minimized.difference = fewer;
            }
        }
        if minimized.complete && !minimized.difference.left_out.is_empty() {
            // The removals so far were tried on the whole cluster.
            let Ok(()) = minimized.confirm::<Infallible>(|candidates| {
                let mut in_doubt = false;
                let found = candidates.iter().position(|candidate| {
                    let result = (!interrupt::is_set()).then(|| fails(candidate)).flatten();
                    in_doubt |= result.is_none();
                    result == Some(true)
                });
                Ok((
                    found.map_or(BatchOutcome::None, BatchOutcome::Shows),
                    in_doubt,
                ))
            });
        }
    }

    /// Whether images for fewer nodes can be made. A recording has those of the whole cluster only, so that
    /// takes the project, and kernels that need not be fetched.
    fn can_build_images(&self) -> bool {
        let selected = self.sweep.selected;
        let has_kernels = |store: ArtifactStore| {
            let mut kernels = selected.compiled.plan.nodes.iter().map(|node| &node.kernel);
            kernels.all(|kernel| {
                let cached = store.cached_kernel(&kernel.artifact(), kernel.image.hash());
                kernel.name == KernelName::File || cached.is_some()
            })
        };
        selected.recorded.is_none() || !is_copy(selected) && open_store().is_ok_and(has_kernels)
    }

    /// Its plan, and what comes of a run of that from power-on; none if its scenario has mistakes.
    fn outcome(&self, dir: &Path, reproducer: &Reproducer) -> Option<(Plan, RunOutcome)> {
        let text = self.text(dir, reproducer, None);
        let compiled = compile_derived(&self.sweep.selected.compiled, dir, &text)?;
        let (images, mut plan) = (self.images(&compiled).ok()?, compiled.plan);
        plan.run.stop_on_failure = true;
        let tape = crate::run::tape(&plan, reproducer.seed);
        let task = RunTask {
            plan: &plan,
            images: &images,
            tape: &tape,
            engine_options: self.sweep.engine_options,
            captures: None,
            boots: self.sweep.boots,
            jumps: None,
            leg: RunRange::Whole,
        };
        let outcomes = run_batch(&[task], self.sweep.jobs, &SilentObserver, &|_, outcome| {
            outcome
        });
        let outcome = outcomes.into_iter().next()??.ok()?;
        Some((plan, outcome))
    }

    fn run_passes(
        &self,
        dir: &Path,
        from: Reproducer,
        at_ns: u64,
        tail_ns: Option<u64>,
        burst: Option<CrashBurst>,
    ) -> Result<Option<Minimized>, ExecutorError> {
        let Some(first) = self.trial(dir, &from, tail_ns) else {
            self.say_left("the scenario or what its nodes boot has changed meanwhile");
            return Ok(None);
        };
        let source = ClusterSpec {
            plan: &first.plan,
            images: self.sweep.images,
            tape: &first.tape,
            engine_options: self.sweep.engine_options,
            boots: self.sweep.boots,
            ready: self.sweep.ready,
        };
        let stop = || interrupt::is_set().then(|| "interrupted".to_owned());
        let Ok(mut trials) = TrialExecutor::new(source, self.sweep.jobs, &stop)? else {
            self.say_left("a run that ends at its first failure ends before all nodes are ready");
            return Ok(None);
        };
        let reducing = MinimizeProgress::new(&self.property);
        let (mut spent, mut tried, mut budget) = (0, 0, 0);
        let mut reproduces =
            |batch: &[Reproducer], tail_ns, budgets: u64| -> Result<_, ExecutorError> {
                if spent > budgets * budget {
                    return Ok((BatchOutcome::Unknown, false));
                }
                reducing.try_with(batch[0].faults.as_ref().map_or(0, Vec::len), tried);
                let trials_of = batch.iter().map(|one| self.trial(dir, one, tail_ns));
                let first = trials.first(&trials_of.collect::<Vec<_>>(), &self.property, &stop)?;
                if tried == 0 {
                    // This one has all of the faults.
                    budget = INSTRUCTION_BUDGET.max(BUDGET_RUNS * first.instructions);
                }
                spent += first.instructions;
                tried += batch.len();
                Ok((
                    first.found.map_or(BatchOutcome::None, BatchOutcome::Shows),
                    first.in_doubt,
                ))
            };
        let mut minimized = minimize(from, tail_ns.is_some(), &mut |batch| {
            Ok::<_, ExecutorError>(reproduces(batch, tail_ns, 1)?.0)
        })?;
        if let (Some(minimized), Some(burst)) = (&mut minimized, burst) {
            let tail_ns = Some((at_ns - burst.last_ns()) * 3 / 2 + EXTRA_TIME_NS / 10);
            // It has as much again as what was tried so far.
            burst.reduce(&self.drawn(), minimized, &mut |batch| {
                Ok::<_, ExecutorError>(reproduces(batch, tail_ns, 2)?.0)
            })?;
        }
        if let Some(minimized) = &mut minimized {
            // These runs are not cut short, and have a budget of their own.
            minimized.confirm(|batch| reproduces(batch, None, 3))?;
        }
        drop(reducing);
        if minimized.is_none() && !interrupt::is_set() {
            self.say_left("one run with only these faults, at fixed times, did not fail");
        }
        Ok(minimized)
    }

    /// A scenario with a difference; none if it can't be run like the others.
    fn trial(
        &self,
        dir: &Path,
        reproducer: &Reproducer,
        tail_ns: Option<u64>,
    ) -> Option<TrialRequest> {
        let own = &self.sweep.selected.compiled.plan;
        let text = self.text(dir, reproducer, None);
        let mut plan = compile_derived(&self.sweep.selected.compiled, dir, &text)?.plan;
        // They boot the same, so that nothing has to be built.
        if plan.nodes != own.nodes || plan.guests != own.guests {
            return None;
        }
        plan.run.stop_on_failure = true;
        let last = reproducer.faults.as_ref().and_then(|steps| steps.last());
        // A cue may come later than it is expected.
        let last_ns = last.map_or(0, |step| {
            step.at_ns + step.cue.as_ref().map_or(0, |_| step.at_ns / 2)
        });
        Some(TrialRequest {
            tape: crate::run::tape(&plan, reproducer.seed),
            plan,
            most_ns: tail_ns.map_or(u64::MAX, |tail_ns| tail_ns + last_ns),
        })
    }
}

/// What is seen while faults are taken away.
struct MinimizeProgress(Option<ProgressBar>);

impl MinimizeProgress {
    fn new(property: &str) -> Self {
        let title = format!("minimizing the faults of `{}`", short_line(property));
        let bar = std::io::stderr().is_terminal().then(|| {
            let screen = MultiProgress::new();
            let bar = screen.add(ProgressBar::new_spinner());
            show(Some(screen));
            if let Ok(style) = ProgressStyle::with_template("{spinner} {prefix}, {msg}") {
                bar.set_style(style);
            }
            bar.set_prefix(title.clone());
            bar.enable_steady_tick(Duration::from_millis(100));
            bar
        });
        if bar.is_none() {
            say(&format!("chaosrun: {title}"));
        }
        Self(bar)
    }

    /// Runs with so many faults begin, after so many others.
    fn try_with(&self, faults: usize, tried: usize) {
        if let Some(bar) = &self.0 {
            bar.set_message(format!(
                "{} now ({} tried)",
                counted(faults as u64, "fault", "faults"),
                counted(tried as u64, "run", "runs"),
            ));
        }
    }
}

impl Drop for MinimizeProgress {
    fn drop(&mut self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
            show(None);
        }
    }
}
