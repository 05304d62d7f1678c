//! Reproducers: the seeds, faults and decisions that turn a scenario into a failing run, and their
//! rendering as a scenario file that includes the original.

use std::path::{Component, Path, PathBuf};

use chaosrun_faults::{ARM_AHEAD_NS, FaultCall};
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::{FaultBudget, FaultVariations};
use chaosrun_language::plan::model::{DecisionSpec, ForkSpec, RedrawSpec, RunSpec, StartSpec};
use chaosrun_language::scenario::scalar::duration_range;
use chaosrun_language::scenario::units::duration;
use chaosrun_outcome::outcome::RunEvent;
use chaosrun_outcome::outcome::event::{InjectedFault, RunEventKind};
use chaosrun_policies::released::{ENVIRONMENT, SEQUENCE};
use chaosrun_simulator::fault_text::{call_trigger, scenario_call};
use chaosrun_simulator::kdl_writer::{self, NodeBuilder};
use chaosrun_simulator::run::RunOutcome;
use chaosrun_vmm::trace::TRAP_STOP_NS;
use kdl::KdlEntry;

/// The default `wall-limit` of a run, in nanoseconds. A shorter limit is not copied to a
/// reproducer, where it could only cut the failure short.
const WALL_LIMIT_NS: u64 = 600_000_000_000;

/// An explicit fault with a fixed start time or trigger.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduledFault {
    /// The start time, in nanoseconds after the cluster is ready. A fault at a system call waits for its
    /// call from this time on.
    pub at_ns: u64,
    /// The fault, with all random parameters resolved.
    pub fault: InjectedFault,
    /// A trigger that replaces the start time. `at_ns` is then only the expected time.
    pub trigger: Option<ReproducerTrigger>,
}

/// Output of a node that starts a fault.
#[derive(Debug, Clone, PartialEq)]
pub struct ReproducerTrigger {
    /// The event or console pattern, in the syntax of the scenario language's `after`.
    pub pattern: String,
    /// The node that produces the output.
    pub node: String,
    /// The delay between the output and the fault, in nanoseconds.
    pub delay_ns: u64,
}

impl ScheduledFault {
    /// A fault that starts `at_ns` nanoseconds after the cluster is ready.
    #[must_use]
    pub const fn at(at_ns: u64, fault: InjectedFault) -> Self {
        Self {
            at_ns,
            fault,
            trigger: None,
        }
    }

    /// The fault inside its trigger, as an entry of a `faults` block.
    pub(super) fn to_kdl(&self) -> NodeBuilder {
        let trigger = match (&self.trigger, scenario_call(&self.fault)) {
            (None, Some(call)) => {
                call_trigger(&call).prop("start", (self.at_ns > 0).then(|| duration(self.at_ns)))
            }
            (None, None) => NodeBuilder::new("at").arg(duration(self.at_ns)),
            (Some(cue), _) => {
                let signal = KdlEntry::parse(&cue.pattern);
                NodeBuilder::new("after")
                    .entry(signal.unwrap_or_else(|_| KdlEntry::new(cue.pattern.as_str())))
                    .prop("on", cue.node.as_str())
                    .prop("delay", duration(cue.delay_ns))
            }
        };
        trigger.child(kdl_writer::fault(&self.fault)).inline()
    }

    /// The faults that a run injected, in order.
    #[must_use]
    pub fn from_outcome(outcome: &RunOutcome) -> Vec<Self> {
        Self::from_events(&outcome.events, outcome.ready_ns.unwrap_or(0))
    }

    /// Like [`Self::from_outcome`], for a run that was ready at `ready_ns`.
    pub fn from_events(events: &[RunEvent], ready_ns: u64) -> Vec<Self> {
        let mut faults: Vec<Self> = Vec::new();
        for event in events {
            let RunEventKind::Fault(record) = &event.kind else {
                continue;
            };
            // A crash in the first start stays in the `start` block.
            if event.vtime_ns < ready_ns {
                continue;
            }
            let fault = &record.fault;
            let at_ns = event.vtime_ns.saturating_sub(ready_ns);
            let may_end_early = |fault: &InjectedFault| match fault.name.as_str() {
                "throttle" if has_source(fault, ENVIRONMENT) => true,
                _ => has_source(fault, SEQUENCE) && !fault.details.named.contains_key("writes"),
            };
            let is_same = |begun: &InjectedFault| {
                may_end_early(begun)
                    && (begun.max_duration_ns.is_some() || has_source(begun, ENVIRONMENT))
                    && (&begun.name, &begun.affected_nodes) == (&fault.name, &fault.affected_nodes)
            };
            let has = |detail: &str| fault.details.named.contains_key(detail);
            if fault.is_start() && has("fault") {
                // Explicit faults have no names, so this `heal` becomes the duration of the one it ends.
            } else if has("healed") {
                let lasted_ns = fault
                    .details
                    .named
                    .get("lasted_ns")
                    .and_then(|ns| ns.as_u64())
                    .unwrap_or(0);
                let is_ended = |it: &&mut Self| {
                    (&it.fault.name, &it.fault.affected_nodes)
                        == (&fault.name, &fault.affected_nodes)
                        && it.at_ns <= at_ns.saturating_sub(lasted_ns)
                };
                if let Some(step) = faults.iter_mut().rfind(is_ended) {
                    step.fault = step.fault.clone().lasting(lasted_ns);
                }
            } else if fault.is_start() {
                let ahead_ns = FaultCall::of(fault).map_or(0, |call| {
                    call.elapsed_ns
                        .unwrap_or(0)
                        .saturating_add(TRAP_STOP_NS + ARM_AHEAD_NS)
                });
                faults.push(Self::at(at_ns.saturating_sub(ahead_ns), fault.clone()));
            } else if may_end_early(fault)
                && let Some(ns) = fault
                    .details
                    .named
                    .get("lasted_ns")
                    .and_then(|ns| ns.as_u64())
                && let Some(step) = faults.iter_mut().rfind(|begun| {
                    // Partitions among the same nodes can overlap.
                    is_same(&begun.fault) && begun.at_ns <= at_ns.saturating_sub(ns)
                })
            {
                // The next step, a successful write, or a crash of the slow node may have ended it early.
                step.fault = step.fault.clone().lasting(ns);
            }
        }
        faults
    }

    /// Rounds the start time and all durations down to multiples of `to_ns`. A duration that would
    /// become zero is left unchanged.
    #[must_use]
    pub fn rounded(&self, to_ns: u64) -> Self {
        let down = |ns: u64| ns / to_ns * to_ns;
        let mut fault = self.fault.clone();
        if let Some(ns) = fault.max_duration_ns.map(down).filter(|ns| *ns > 0) {
            fault = fault.lasting(ns);
        }
        for value in fault.details.named.values_mut() {
            let times = value.as_str().and_then(|text| duration_range(text).ok());
            let Some((min, max)) = times.map(|(min, max)| (down(min), down(max))) else {
                continue;
            };
            if min > 0 {
                *value = match min == max {
                    true => duration(min),
                    false => format!("{}..{}", duration(min), duration(max)),
                }
                .into();
            }
        }
        Self {
            at_ns: down(self.at_ns),
            fault,
            trigger: self.trigger.clone(),
        }
    }
}

pub(super) fn has_source(fault: &InjectedFault, source: &str) -> bool {
    fault
        .details
        .named
        .get("source")
        .is_some_and(|own| own == source)
}

/// The changes to a scenario that select one specific run of it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Reproducer {
    /// Explicit faults that replace the scenario's. With `None`, the scenario's faults are drawn as
    /// usual.
    pub faults: Option<Vec<ScheduledFault>>,
    /// Nodes that are removed from the cluster.
    pub left_out: Vec<String>,
    /// The run's seed.
    pub seed: u64,
    /// The times at which seeds change, with the new seeds.
    pub forks: Vec<ForkSpec>,
    /// Individual decisions with fixed values.
    pub decisions: Vec<DecisionSpec>,
    /// Individual decisions that are redrawn with other seeds.
    pub redraws: Vec<RedrawSpec>,
    /// The run's duration, in nanoseconds after the cluster is ready.
    pub duration_ns: u64,
}

impl Reproducer {
    /// The reproducer of a timeline as the search ran it: the plan's own random faults, with a
    /// seed, forks and redraws.
    #[must_use]
    pub fn drawn(plan: &Plan, seed: u64, forks: &[ForkSpec], redraws: &[RedrawSpec]) -> Self {
        Self {
            faults: None,
            left_out: Vec::new(),
            seed,
            forks: forks.to_vec(),
            redraws: redraws.to_vec(),
            decisions: plan.run.decisions.clone(),
            duration_ns: plan.run.duration_ns,
        }
    }

    /// Whether its load comes in bursts from the start, if a fork says so.
    pub(super) fn bursts(&self) -> Option<bool> {
        self.forks.first().filter(|fork| fork.at_ns == 0)?.bursts
    }

    /// Whether the timeline has dense faults.
    pub fn is_dense(&self, plan: &Plan) -> bool {
        plan.faults.dense || self.forks.iter().any(|fork| fork.dense == Some(true))
    }

    /// When its forks begin the quiet period of a run of `plan`, at the latest.
    pub fn latest_quiet_ns(&self, plan: &Plan) -> u64 {
        let dense = self.forks.iter().filter(|fork| fork.starts_dense_faults());
        let moved = dense.filter_map(|fork| Some(fork.at_ns.saturating_add(fork.quiet_after_ns?)));
        moved.fold(plan.faults.quiet_from_ns, u64::max)
    }

    /// Replaces the settings of a search with the faults that they produced. The length of the run changes so
    /// that its quiet period begins at `quiet_ns`.
    pub fn with_explicit_faults(
        mut self,
        plan: &Plan,
        faults: Vec<ScheduledFault>,
        quiet_ns: u64,
    ) -> Self {
        self.faults = Some(faults);
        if plan.faults.dense {
            if self.forks.first().is_none_or(|fork| fork.at_ns > 0) {
                self.forks.insert(0, ForkSpec::default());
            }
            self.forks[0].bursts = Some(true);
        }
        self.duration_ns = self
            .duration_ns
            .saturating_add(quiet_ns)
            .saturating_sub(plan.faults.quiet_from_ns);
        for fork in &mut self.forks {
            (fork.storms, fork.ambushes, fork.vary, fork.sequences) = Default::default();
            (fork.lag, fork.trial) = Default::default();
            (fork.calm, fork.dense, fork.probe, fork.quiet_after_ns) = Default::default();
        }
        self
    }
}

/// Renders a scenario called `name` that includes the file `original`, whose plan is `plan`, and
/// applies `reproducer`. The include path is relative to `dir`. `comment` becomes the file's
/// header.
#[must_use]
pub fn scenario_text(
    name: &str,
    comment: &str,
    plan: &Plan,
    original: &Path,
    dir: &Path,
    reproducer: &Reproducer,
) -> String {
    regression_text(name, comment, plan, (original, dir), reproducer, None)
}

/// Like [`scenario_text`], with further seeds for the given number of `variations`.
pub fn regression_text(
    name: &str,
    comment: &str,
    plan: &Plan,
    (original, dir): (&Path, &Path),
    reproducer: &Reproducer,
    variations: Option<(&FaultVariations, u64)>,
) -> String {
    let without = match reproducer.faults {
        Some(_) => "explore,faults,run",
        None => "explore,run",
    };
    let include = NodeBuilder::new("include")
        .arg(relative_path(original, dir).to_string_lossy())
        .prop(
            "variant",
            Some(plan.matrix_variant()).filter(|name| !name.is_empty()),
        )
        .prop("without", without);
    let left_out =
        (reproducer.left_out.iter()).map(|node| NodeBuilder::new("leave-out").arg(node.as_str()));
    let settings = plan.settings.drawn.iter();
    let settings = settings.map(|(name, value)| NodeBuilder::new("setting").args([&**name, value]));
    let quiet_ns = (plan.run.duration_ns).saturating_sub(plan.faults.quiet_from_ns);
    let faults = reproducer.faults.as_ref().map(|steps| {
        NodeBuilder::new("faults")
            .children(steps.iter().map(ScheduledFault::to_kdl))
            .children(
                (!plan.faults.actions.is_empty())
                    .then(|| NodeBuilder::new("random-actions").arg(false)),
            )
            // Its checks must wait as long after an outage.
            .children(
                (plan.faults.deployment.downtime_ns > 0).then(|| NodeBuilder::new("deployment")),
            )
            .children(budget_node(plan, steps))
            .child(NodeBuilder::new("quiet").arg(duration(quiet_ns)))
            .after_blank_line()
    });
    let faults = match variations {
        Some((it, _)) => Some(
            faults.unwrap_or_else(|| NodeBuilder::new("faults")).child(
                NodeBuilder::new("variations")
                    .arg(&*it.property)
                    .prop("seed", it.seed)
                    .prop("failures", it.failures)
                    .prop("after-writes", it.follows_writes.then_some(true))
                    .prop("canary", it.canary.as_deref())
                    .prop("aimed-from", it.aimed_from),
            ),
        ),
        None => faults,
    };
    let further_seeds = variations.map_or(0, |(_, count)| count);
    NodeBuilder::new("scenario")
        .arg(name)
        .prop("schema", 1)
        .child(include)
        .child(NodeBuilder::new("model").arg(plan.model))
        .children(settings)
        .children(left_out)
        .children(start_node(plan, reproducer))
        .children(faults)
        .child(
            run_node(
                &plan.run,
                plan.faults.overtime_ns,
                reproducer,
                further_seeds,
            )
            .after_blank_line(),
        )
        .into_file(comment)
}

/// Adapts a text from [`scenario_text`] to a file in `dir` that is called `name` and includes `original`.
/// Returns `None` if it is not such a text.
pub fn relocate(text: &str, name: &str, original: &Path, dir: &Path) -> Option<String> {
    let set_argument = |node: &mut kdl::KdlNode, value: &str| {
        let text = format!(
            " {}",
            chaosrun_simulator::kdl_writer::entry_text(None, value)
        );
        *node.entry_mut(0)? = KdlEntry::parse(&text).ok()?;
        Some(())
    };
    // The language's parser limits nesting, and the library's does not.
    let mut diags = chaosrun_language::scenario::diag::Diags::default();
    chaosrun_language::scenario::kdl::parse(text, 0, &mut diags);
    if diags.has_errors() {
        return None;
    }
    let mut document = kdl::KdlDocument::parse(text).ok()?;
    let scenario = document.get_mut("scenario")?;
    set_argument(scenario, name)?;
    let include = scenario.children_mut().as_mut()?.get_mut("include")?;
    set_argument(include, &relative_path(original, dir).to_string_lossy())?;
    Some(document.to_string())
}

/// The limits on impaired nodes and damaged disks. Faults that the minimizer or a variation has moved could
/// otherwise exceed them, and so break a correct system.
fn budget_node(plan: &Plan, steps: &[ScheduledFault]) -> Option<NodeBuilder> {
    let FaultBudget { nodes, disks, .. } = plan.faults.budget;
    let is_start_without_peer = |[first, second]: &[ScheduledFault; 2]| {
        first.at_ns == second.at_ns
            && [first, second]
                .iter()
                .all(|it| it.fault.name == "process-kill")
    };
    let needs_two =
        plan.faults.deployment.any_start_order && steps.array_windows().any(is_start_without_peer);
    let nodes = nodes.map(|most| most.max(2 * u64::from(needs_two)));
    let budget = NodeBuilder::new("budget");
    nodes
        .or(disks)
        .map(|_| budget.prop("nodes", nodes).prop("disks", disks))
}

fn start_node(plan: &Plan, reproducer: &Reproducer) -> Option<NodeBuilder> {
    let starts = reproducer
        .forks
        .iter()
        .map(|fork| fork.start)
        .chain([plan.ready.start]);
    let StartSpec { vcpus, crash } = starts
        .into_iter()
        .find(|start| *start != StartSpec::default())?;
    let crash = crash.and_then(|crash| {
        let name = plan.nodes.get(crash.node)?.name.as_str();
        Some(
            NodeBuilder::new("crash")
                .arg(name)
                .prop("after-sync", crash.after_sync),
        )
    });
    Some(
        NodeBuilder::new("start")
            .prop("vcpus", vcpus)
            .children(crash)
            .inline(),
    )
}

fn run_node(
    run: &RunSpec,
    overtime_ns: u64,
    reproducer: &Reproducer,
    further_seeds: u64,
) -> NodeBuilder {
    let Reproducer {
        faults,
        left_out: _,
        seed,
        forks,
        decisions,
        redraws,
        duration_ns,
    } = reproducer;
    let fork = |fork: &ForkSpec| {
        NodeBuilder::new("fork")
            .arg(duration(fork.at_ns))
            .prop("faults", fork.faults)
            .prop("inputs", fork.inputs)
            .prop("schedule", fork.schedule)
            .prop("steps", fork.steps)
            .prop("storms", fork.storms)
            .prop("ambushes", fork.ambushes)
            .prop("vary", fork.vary)
            .prop("sequences", fork.sequences)
            .prop("calm", fork.calm)
            .prop("dense", fork.dense)
            .prop("bursts", fork.bursts)
            .prop("lag", fork.lag)
            .prop("quiet-after", fork.quiet_after_ns.map(duration))
            .children(fork.probe.map(|it| NodeBuilder::new("probe").args(it)))
            .children(
                (!fork.trial.is_empty())
                    .then(|| NodeBuilder::new("trial").args(fork.trial.concat())),
            )
            .inline()
    };
    let decide = |decision: &DecisionSpec| {
        NodeBuilder::new("decide")
            .arg(decision.stream.as_str())
            .prop("number", decision.number)
            .prop("value", decision.value)
    };
    let redraw = |redraw: &RedrawSpec| {
        NodeBuilder::new("redraw")
            .arg(redraw.stream.as_str())
            .prop("number", redraw.number)
            .prop("count", redraw.count)
            .prop("seed", redraw.seed)
    };
    // With the scenario's own `faults` block, its default quiet period adds this time again.
    let overtime_ns = if faults.is_none() { overtime_ns } else { 0 };
    let wall_limit = (run.wall_limit_ns > WALL_LIMIT_NS).then(|| duration(run.wall_limit_ns));
    NodeBuilder::new("run")
        .prop(
            "duration",
            duration(duration_ns.saturating_sub(overtime_ns)),
        )
        .prop("seed", (further_seeds == 0).then_some(*seed))
        .prop(
            "seeds",
            (further_seeds > 0).then(|| format!("{seed}..{}", seed.saturating_add(further_seeds))),
        )
        .prop("hash-every", duration(run.hash_every_ns))
        .prop("stop-on-failure", (!run.stop_on_failure).then_some(false))
        .prop("wall-limit", wall_limit)
        .children(forks.iter().map(fork))
        .children(decisions.iter().map(decide))
        .children(redraws.iter().map(redraw))
}

/// The path of `file` relative to `dir`, or `file` itself if either does not exist.
pub fn relative_path(file: &Path, dir: &Path) -> PathBuf {
    let whole = |path: &Path| path.canonicalize().ok();
    let (Some(file), Some(dir)) = (whole(file), whole(dir)) else {
        return file.to_owned();
    };
    let both = file.components().zip(dir.components());
    let shared = both.take_while(|(a, b)| a == b).count();
    let up = dir.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(file.components().skip(shared)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scenarios_own_decisions_are_preserved() {
        let run = RunSpec {
            duration_ns: 1_000_000_000,
            seed_first: 1,
            seed_last: 1,
            hash_every_ns: 100_000_000,
            stop_on_failure: true,
            wall_limit_ns: 0,
            forks: Vec::new(),
            decisions: Vec::new(),
            redraws: Vec::new(),
        };
        let reproducer = Reproducer {
            decisions: vec![DecisionSpec {
                stream: "n1/sdk/".to_owned(),
                number: 3,
                value: 7,
            }],
            ..Reproducer::default()
        };
        let text = super::run_node(&run, 0, &reproducer, 0).to_string();
        assert!(
            text.contains(r#"decide "n1/sdk/" number=3 value=7"#),
            "{text}"
        );
        assert_eq!(text.matches('{').count(), text.matches('}').count());
    }

    #[test]
    fn explicit_faults_keep_to_the_promised_nodes_and_disks() {
        let text = |promises: &str| {
            let plan = chaosrun_language::plan::sample_plan(&format!(
                "scenario s schema=1 {{
                    guest db binary=db
                    node n replicas=3 {{ guest db; disk data size=\"1MiB\" }}
                    tolerates {promises}
                }}"
            ));
            let reproducer = Reproducer {
                faults: Some(Vec::new()),
                ..Reproducer::default()
            };
            scenario_text(
                "f",
                "",
                &plan,
                Path::new("s.kdl"),
                Path::new("."),
                &reproducer,
            )
        };
        assert!(text("down=minority").contains("budget nodes=1\n"));
        assert!(text("down=1 disks=lost").contains("budget nodes=1 disks=1\n"));
        assert!(!text("").contains("budget"));
    }

    #[test]
    fn all_times_of_a_fault_are_rounded_unless_they_would_become_zero() {
        let fault = InjectedFault::new("disk-slow", "disk", &["n1"])
            .with("by", "10526473ns..42105894ns")
            .with("chance", "37%")
            .with("jitter", "37315us")
            .lasting(1_414_000_001);
        let at_ns = 16_237_000_123;
        let rounded = |to_ns| ScheduledFault::at(at_ns, fault.clone()).rounded(to_ns);
        let few = rounded(10_000_000);
        assert_eq!(few.at_ns, 16_230_000_000);
        assert_eq!(
            kdl_writer::fault(&few.fault).to_string(),
            r#"disk-slow target="n1" by="10ms..40ms" chance="37%" jitter="30ms" for="1410ms""#
        );
        // A duration of zero would be a different fault.
        let by = &rounded(100_000_000).fault.details.named["by"];
        assert_eq!(by, "10526473ns..42105894ns");
    }

    #[test]
    fn relative_paths_go_up_and_down() {
        let place = tempfile::tempdir().unwrap();
        let dir = place.path().join("out/findings/001");
        std::fs::create_dir_all(&dir).unwrap();
        let file = place.path().join("a.kdl");
        std::fs::write(&file, "").unwrap();
        assert_eq!(relative_path(&file, &dir), Path::new("../../../a.kdl"));
        assert_eq!(relative_path(&file, place.path()), Path::new("a.kdl"));
        let missing = place.path().join("b.kdl");
        assert_eq!(relative_path(&missing, &dir), missing);
    }
}
