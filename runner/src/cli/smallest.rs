//! The fewest faults that show a finding. Each try is a scenario of its own, which is run from where all
//! nodes are ready.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::artifact::open_store;
use super::findings::Finding;
use super::interrupt;
use super::progress::{say, show};
use super::recompile::{derived, is_copy};
use super::recorded::Quiet;
use crate::artifact::Store;
use crate::explore::burst::Burst;
use crate::explore::ground::{Source, Trouble};
use crate::explore::minimize::{First, Smallest, minimize};
use crate::explore::trials::{Trial, Trials, is_inconclusive};
use crate::explore::written::{Difference, Step};
use crate::outcome::text::short_line;
use crate::outcome::time::counted;
use crate::plan::Plan;
use crate::plan::kernel::KernelName;
use crate::plan::model::Engine;
use crate::property::Judgement;
use crate::run::Outcome;
use crate::run::campaign::{Leg, Task, campaign};

/// A try may go on for so much longer after its last fault than the run in which the property failed, in
/// nanoseconds.
const LONGER_NS: u64 = 1_000_000_000;
/// How many instructions may be executed for trying, so that it ends within a minute. Where one run takes
/// much of that, it is as many as `RUNS` of them take.
const INSTRUCTIONS: u64 = 12_000_000_000;
const RUNS: u64 = 60;
/// Without how many nodes it is tried at most, by up to two whole runs each.
const NODES: usize = 8;

impl Finding<'_> {
    /// The smallest difference that shows it; none if it is not shown by faults that are written out.
    pub(super) fn smallest(&self, folder: &Path, drawn: &Difference) -> Option<Smallest> {
        let plan = &self.sweep.selected.compiled.plan;
        let mut nodes = plan.nodes.iter();
        if nodes.any(|node| node.engine == Engine::Kvm) {
            self.say_left("runs with nodes on the host's KVM can't be forked exactly");
            return None;
        }
        let (_, outcome) = self.outcome(folder, drawn)?;
        let judgement = Judgement::violated(&outcome.judgements, &self.property)?;
        let moment = judgement.moment.as_ref();
        let ready_ns = outcome.ready_ns?;
        let at_ns = moment.map_or(outcome.end_ns, |moment| moment.vtime_ns);
        let at_ns = at_ns.checked_sub(ready_ns)?;
        let mut steps = Step::of(&outcome);
        steps.retain(|step| step.at_ns <= at_ns);
        let last_ns = steps.last().map(|step| step.at_ns);
        // What fails when all is quiet may need all of the time until then, and behind it.
        let behind_ns = last_ns
            .filter(|_| at_ns < plan.faults.quiet_from_ns)
            .map(|last_ns| (at_ns - last_ns) + (at_ns - last_ns) / 4 + LONGER_NS);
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
        let burst = behind_ns.and_then(|_| Burst::of(from.faults.as_ref()?, at_ns));
        let burst = burst.map(|burst| burst.among(&outcome.events, ready_ns));
        let minimized = self.minimize(folder, from, at_ns, behind_ns, burst);
        if interrupt::is_set() {
            // What was cut short shows nothing, and is no reason to believe that a fault is needed.
            return None;
        }
        let smallest = minimized.unwrap_or_else(|trouble| {
            self.say_left(&trouble.to_string());
            None
        })?;
        let changed = |one: &Difference| one.decisions.len() + one.redraws.len();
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
    pub(super) fn leave_nodes_out(&self, folder: &Path, smallest: &mut Smallest) {
        if !self.can_build_images() {
            return;
        }
        let fails = |difference: &Difference| {
            let (plan, outcome) = self.outcome(folder, difference)?;
            let is_decided = !is_inconclusive(&outcome.judgements, &self.property);
            (outcome.violates(&plan, &self.property)).filter(|_| is_decided)
        };
        for node in self.sweep.images.iter().rev().take(NODES) {
            let mut fewer = smallest.difference.clone();
            fewer.left_out.insert(0, node.node.clone());
            // What fails even so does since the node is missing, which is another failure.
            let undisturbed = Difference {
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
                smallest.difference = fewer;
            }
        }
        if smallest.complete && !smallest.difference.left_out.is_empty() {
            // The removals so far were tried on the whole cluster.
            let Ok(()) = smallest.confirm::<Infallible>(|candidates| {
                let mut in_doubt = false;
                let found = candidates.iter().position(|candidate| {
                    let result = (!interrupt::is_set()).then(|| fails(candidate)).flatten();
                    in_doubt |= result.is_none();
                    result == Some(true)
                });
                Ok((found.map_or(First::None, First::Shows), in_doubt))
            });
        }
    }

    /// Whether images for fewer nodes can be made. A recording has those of the whole cluster only, so that
    /// takes the project, and kernels that need not be fetched.
    fn can_build_images(&self) -> bool {
        let selected = self.sweep.selected;
        let has_kernels = |store: Store| {
            let mut kernels = selected.compiled.plan.nodes.iter().map(|node| &node.kernel);
            kernels.all(|kernel| {
                let cached = store.cached_kernel(&kernel.artifact(), kernel.image.hash());
                kernel.name == KernelName::File || cached.is_some()
            })
        };
        selected.recorded.is_none() || !is_copy(selected) && open_store().is_ok_and(has_kernels)
    }

    /// Its plan, and what comes of a run of that from power-on; none if its scenario has mistakes.
    fn outcome(&self, folder: &Path, difference: &Difference) -> Option<(Plan, Outcome)> {
        let text = self.text(folder, difference, None);
        let compiled = derived(&self.sweep.selected.compiled, folder, &text)?;
        let (images, mut plan) = (self.images(&compiled).ok()?, compiled.plan);
        plan.run.stop_on_failure = true;
        let tape = crate::run::tape(&plan, difference.seed);
        let task = Task {
            plan: &plan,
            images: &images,
            tape: &tape,
            engine_options: self.sweep.engine_options,
            captures: None,
            boots: self.sweep.boots,
            jumps: None,
            leg: Leg::Whole,
        };
        let outcomes = campaign(&[task], self.sweep.jobs, &Quiet, &|_, outcome| outcome);
        let outcome = outcomes.into_iter().next()??.ok()?;
        Some((plan, outcome))
    }

    fn minimize(
        &self,
        folder: &Path,
        from: Difference,
        at_ns: u64,
        behind_ns: Option<u64>,
        burst: Option<Burst>,
    ) -> Result<Option<Smallest>, Trouble> {
        let Some(first) = self.trial(folder, &from, behind_ns) else {
            self.say_left("the scenario or what its nodes boot has changed meanwhile");
            return Ok(None);
        };
        let source = Source {
            plan: &first.plan,
            images: self.sweep.images,
            tape: &first.tape,
            engine_options: self.sweep.engine_options,
            boots: self.sweep.boots,
            ready: self.sweep.ready,
        };
        let stop = || interrupt::is_set().then(|| "interrupted".to_owned());
        let Ok(mut trials) = Trials::new(source, self.sweep.jobs, &stop)? else {
            self.say_left("a run that ends at its first failure ends before all nodes are ready");
            return Ok(None);
        };
        let reducing = Reducing::new(&self.property);
        let (mut spent, mut tried, mut most) = (0, 0, 0);
        let mut shows = |some: &[Difference], behind_ns, budgets: u64| -> Result<_, Trouble> {
            if spent > budgets * most {
                return Ok((First::Unknown, false));
            }
            reducing.try_with(some[0].faults.as_ref().map_or(0, Vec::len), tried);
            let trials_of = some.iter().map(|one| self.trial(folder, one, behind_ns));
            let first = trials.first(&trials_of.collect::<Vec<_>>(), &self.property, &stop)?;
            if tried == 0 {
                // This one has all of the faults.
                most = INSTRUCTIONS.max(RUNS * first.instructions);
            }
            spent += first.instructions;
            tried += some.len();
            Ok((
                first.found.map_or(First::None, First::Shows),
                first.in_doubt,
            ))
        };
        let mut smallest = minimize(from, behind_ns.is_some(), &mut |some| {
            Ok::<_, Trouble>(shows(some, behind_ns, 1)?.0)
        })?;
        if let (Some(smallest), Some(burst)) = (&mut smallest, burst) {
            let behind_ns = Some((at_ns - burst.last_ns()) * 3 / 2 + LONGER_NS / 10);
            // It has as much again as what was tried so far.
            burst.reduce(&self.drawn(), smallest, &mut |some| {
                Ok::<_, Trouble>(shows(some, behind_ns, 2)?.0)
            })?;
        }
        if let Some(smallest) = &mut smallest {
            // These runs are not cut short, and have a budget of their own.
            smallest.confirm(|some| shows(some, None, 3))?;
        }
        drop(reducing);
        if smallest.is_none() && !interrupt::is_set() {
            self.say_left("one run with only these faults, at fixed times, did not fail");
        }
        Ok(smallest)
    }

    /// A scenario with a difference; none if it can't be run like the others.
    fn trial(
        &self,
        folder: &Path,
        difference: &Difference,
        behind_ns: Option<u64>,
    ) -> Option<Trial> {
        let own = &self.sweep.selected.compiled.plan;
        let text = self.text(folder, difference, None);
        let mut plan = derived(&self.sweep.selected.compiled, folder, &text)?.plan;
        // They boot the same, so that nothing has to be built.
        if plan.nodes != own.nodes || plan.guests != own.guests {
            return None;
        }
        plan.run.stop_on_failure = true;
        let last = difference.faults.as_ref().and_then(|steps| steps.last());
        // A cue may come later than it is expected.
        let last_ns = last.map_or(0, |step| {
            step.at_ns + step.cue.as_ref().map_or(0, |_| step.at_ns / 2)
        });
        Some(Trial {
            tape: crate::run::tape(&plan, difference.seed),
            plan,
            most_ns: behind_ns.map_or(u64::MAX, |behind_ns| behind_ns + last_ns),
        })
    }
}

/// What is seen while faults are taken away.
struct Reducing(Option<ProgressBar>);

impl Reducing {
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

impl Drop for Reducing {
    fn drop(&mut self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
            show(None);
        }
    }
}
