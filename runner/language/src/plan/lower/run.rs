//! Lowering of the `ready`, `run`, `explore` and `shard` blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Lowerer;
use super::enums::{choice, variant};
use crate::plan::container::ImageFacts;
use crate::plan::explore::SiteFilter;
use crate::plan::model::{
    CoverageSource, DecisionSpec, ExploreMode, ExploreSpec, ForkSpec, GoalDirection,
    InterleaveSpec, IslandSpec, MAX_TRIAL_STEPS, NodeSpec, ReadySignal, ReadySpec, RedrawSpec,
    RunSpec, SearchGoal, ShardBy, ShardSpec, StartCrash, StartSpec,
};
use crate::plan::{ModelRule, compat};
use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::{codes, vocab};

/// Images that were not made for Antithesis rarely call `setup_complete`, even if tests are added to them.
const SETUP_GRACE_NS: u64 = 30_000_000_000;
/// Set-up jobs often begin with `sleep 30`.
const JOB_GRACE_NS: u64 = 60_000_000_000;

fn trial_steps(numbers: &[i64]) -> Option<Vec<[u32; 4]>> {
    let (steps, rest) = numbers.as_chunks::<4>();
    (rest.is_empty() && (1..=MAX_TRIAL_STEPS).contains(&steps.len()))
        .then(|| Vec::from_iter(steps.iter().map(|step| step.map(|number| number as u32))))
}

impl Lowerer<'_> {
    /// The facts of the images that expect Antithesis's protocol.
    pub(super) fn antithesis_images(&self) -> impl Iterator<Item = &ImageFacts> {
        let is_used = |name: &String| {
            !self.has(ModelRule::AntithesisDetection)
                || self.nodes.iter().any(|node| node.guests.contains(name))
        };
        let used = self.guests.iter().filter(move |(name, _)| is_used(name));
        used.map(|(_, (guest, _))| &guest.container.facts)
            .filter(|facts| facts.is_for_antithesis)
    }

    /// Lowers the scenario's `ready` block.
    pub(super) fn ready(&mut self, body: &ScenarioBlock) -> ReadySpec {
        let empty = ScenarioBlock::empty(&vocab::READY, body.span);
        let block = body.block("ready").cloned();
        let block = block.as_deref().unwrap_or(&empty);
        let signals: Vec<&str> = ["console", "event", "after"]
            .into_iter()
            .filter(|k| block.has(k))
            .collect();
        if let [first, second, ..] = signals.as_slice() {
            self.push(
                Diag::error(
                    codes::CONFLICTING_KEYS,
                    format!("`ready` can't have both `{first}` and `{second}`"),
                )
                .label(block.span_of(second), "this key")
                .label(block.span_of(first), "conflicts with this key")
                .help("choose one readiness condition"),
            );
        }
        if let Some(signal) = signals.first() {
            self.reject_guest_probes(body, signal, block.span_of(signal));
        }
        let within_ns = block.amount("within").unwrap_or(0);
        let signal = if let Some(pattern) = self.pattern(block, "console") {
            ReadySignal::Console { pattern }
        } else if let Some(name) = block.text("event") {
            ReadySignal::Event {
                name: name.to_owned(),
            }
        } else if let Some(after_ns) = block.amount("after") {
            if after_ns > within_ns {
                self.push(
                    Diag::error(codes::OUT_OF_RANGE, "`after` is longer than `within`")
                        .label(block.span_of("after"), "too long")
                        .label(block.span_of("within"), "startup timeout set here")
                        .help("make `within` longer"),
                );
            }
            ReadySignal::After { after_ns }
        } else {
            ReadySignal::SetupComplete
        };
        let first_setup = match block.text("on") {
            Some("first-setup") => true,
            Some("auto") => self.antithesis_images().next().is_some(),
            _ => false,
        };
        let may_go_on = first_setup
            && block.text("on") == Some("auto")
            && self
                .antithesis_images()
                .all(|facts| facts.has_only_added_tests);
        let wait_for_jobs = block.amount("wait-for-jobs");
        let waits_by_default = self.has(ModelRule::AwaitedJobs) && block.text("on") == Some("auto");
        ReadySpec {
            setup_grace_ns: may_go_on.then_some(SETUP_GRACE_NS),
            job_grace_ns: wait_for_jobs.or(waits_by_default.then_some(JOB_GRACE_NS)),
            jobs_have_any_name: wait_for_jobs.is_some()
                || waits_by_default && self.has(ModelRule::JobsOfAnyName),
            first_setup,
            within_ns,
            signal,
            seed: block.unsigned("seed"),
            start: StartSpec::default(),
        }
    }

    /// Lowers the scenario's `start` block.
    pub(super) fn start(&mut self, body: &ScenarioBlock) -> StartSpec {
        let Some(block) = body.block("start") else {
            return StartSpec::default();
        };
        StartSpec {
            vcpus: block.unsigned("vcpus").map(|vcpus| vcpus as u32),
            crash: block
                .block("crash")
                .and_then(|crash| self.start_crash(crash)),
        }
    }

    fn start_crash(&mut self, crash: &ScenarioBlock) -> Option<StartCrash> {
        let set = self.nodes_of(crash, "node")?;
        let set = self.without_workload_node(set, crash.span_of("node"))?;
        let &[node] = self.members(&set) else {
            let diag = Diag::error(codes::OUT_OF_RANGE, "`crash` needs exactly one node");
            self.push(
                diag.label(crash.span_of("node"), "several nodes")
                    .help("name one of them"),
            );
            return None;
        };
        Some(StartCrash {
            node,
            after_sync: crash.unsigned("after-sync")?,
        })
    }

    /// Reports a guest's readiness probe if the scenario also sets a readiness condition for all
    /// nodes.
    fn reject_guest_probes(&mut self, body: &ScenarioBlock, signal: &str, span: Span) {
        let own = body.blocks("guest").find(|guest| guest.has("ready"));
        if let Some(own) = own.map(|guest| guest.span_of("ready")) {
            let title =
                format!("a guest's `ready` conflicts with `{signal}` in the scenario's `ready`");
            let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                .label(own, "applies to this guest's nodes")
                .label(span, "applies to all nodes");
            self.push(diag.help(
                "remove one of them; guests without a probe report readiness through the SDK",
            ));
        }
    }

    /// Lowers the `run` block.
    pub(super) fn run(&mut self, body: &ScenarioBlock, nodes: &[NodeSpec]) -> RunSpec {
        let empty = ScenarioBlock::empty(&vocab::RUN, body.span);
        let block = body.block("run").cloned();
        let block = block.as_deref().unwrap_or(&empty);
        if block.has("seed") && block.has("seeds") {
            self.push(
                Diag::error(
                    codes::CONFLICTING_KEYS,
                    "`run` can't have both `seed` and `seeds`",
                )
                .label(block.span_of("seeds"), "this key")
                .label(block.span_of("seed"), "conflicts with this key")
                .help("remove one of them"),
            );
        }
        for key in ["duration", "hash-every", "wall-limit"] {
            if block.amount(key) == Some(0) {
                self.push(
                    Diag::error(codes::OUT_OF_RANGE, format!("`{key}` is zero"))
                        .label(block.span_of(key), "must be greater than zero")
                        .help("write a positive duration, e.g. \"1s\""),
                );
            }
        }
        let (seed_first, seed_last) = self.seeds(block);
        let mut forks: Vec<ForkSpec> = block
            .blocks("fork")
            .map(|fork| self.fork(fork, nodes))
            .collect();
        forks.sort_by_key(|fork| fork.at_ns);
        let decision = |decision: &Arc<ScenarioBlock>| DecisionSpec {
            stream: decision.text("stream").unwrap_or_default().to_owned(),
            number: decision.unsigned("number").unwrap_or(0),
            value: decision.unsigned("value").unwrap_or(0),
        };
        let redraw = |redraw: &Arc<ScenarioBlock>| RedrawSpec {
            stream: redraw.text("stream").unwrap_or_default().to_owned(),
            number: redraw.unsigned("number").unwrap_or(0),
            count: redraw.unsigned("count").unwrap_or(1),
            seed: redraw.unsigned("seed").unwrap_or(0),
        };
        RunSpec {
            forks,
            redraws: block.blocks("redraw").map(redraw).collect(),
            decisions: block.blocks("decide").map(decision).collect(),
            // An invalid duration has been reported already; the default prevents follow-up errors.
            duration_ns: block.amount("duration").unwrap_or(30_000_000_000),
            seed_first,
            seed_last,
            hash_every_ns: block.amount("hash-every").unwrap_or(0),
            stop_on_failure: block.bool("stop-on-failure"),
            wall_limit_ns: block.amount("wall-limit").unwrap_or(0),
        }
    }

    /// Returns the first and the last seed, inclusive.
    fn seeds(&mut self, run: &ScenarioBlock) -> (u64, u64) {
        let Some(&FieldValue::Range(first, last)) = run.field("seeds").map(|f| &f.value.value)
        else {
            let seed = run.unsigned("seed").unwrap_or(1);
            return (seed, seed);
        };
        let span = run.span_of("seeds");
        if first == last && last > 1 && !self.sources.text(span).contains("..") {
            let title = format!("`seeds` selects the single seed {last}, not {last} seeds");
            let help = format!("write \"1..{last}\" for {last} runs, or use `seed` for one");
            self.push(
                Diag::warning(codes::SINGLE_SEED, title)
                    .label(span, "one run")
                    .help(help),
            );
        }
        (first, last)
    }

    fn fork(&mut self, fork: &ScenarioBlock, nodes: &[NodeSpec]) -> ForkSpec {
        let has_steps = |node: &NodeSpec| {
            node.vcpus > 1
                && matches!(
                    node.interleave,
                    InterleaveSpec::Races { .. } | InterleaveSpec::Pct { .. }
                )
        };
        if fork.has("steps") && !nodes.iter().any(has_steps) {
            self.push(
                Diag::warning(
                    codes::UNUSED,
                    "`steps` is set, but no node schedules its vCPUs by priority",
                )
                .label(fork.span_of("steps"), "has no effect")
                .help("give a node `vcpus 2` or more and `interleave \"races\"`"),
            );
        }
        if fork.has("steps") && !fork.has("schedule") {
            self.push(
                Diag::error(codes::MISSING_KEY, "`fork` has `steps` but no `schedule`")
                    .label(fork.span_of("steps"), "needs a seed")
                    .help(
                        "add a seed such as `schedule=1`, which determines the priorities and \
                     when they change",
                    ),
            );
        }
        let probe = <[i64; 4]>::try_from(fork.ints("probe")).ok();
        if probe.is_none() || !fork.has("faults") {
            self.reject_keys(
                fork,
                &["probe"],
                "needs four numbers, and a seed in `faults`",
            );
        }
        let trial = trial_steps(&fork.ints("trial"));
        if trial.is_none() || !fork.has("faults") {
            let needs = format!(
                "needs four numbers for each of up to {MAX_TRIAL_STEPS} steps, and a seed in `faults`"
            );
            self.reject_keys(fork, &["trial"], &needs);
        }
        if !fork.has("faults") {
            self.reject_keys(fork, &["quiet-after", "calm"], "needs a seed in `faults`");
        }
        ForkSpec {
            at_ns: fork.amount("time").unwrap_or(0),
            faults: fork.unsigned("faults"),
            inputs: fork.unsigned("inputs"),
            schedule: fork.unsigned("schedule"),
            steps: fork.unsigned("steps").map(|steps| steps as u32),
            storms: fork.field("storms").map(|_| fork.bool("storms")),
            ambushes: fork.field("ambushes").map(|_| fork.bool("ambushes")),
            vary: fork.field("vary").map(|_| fork.bool("vary")),
            sequences: fork.field("sequences").map(|_| fork.bool("sequences")),
            calm: fork.field("calm").map(|_| fork.bool("calm")),
            dense: fork.field("dense").map(|_| fork.bool("dense")),
            bursts: fork.field("bursts").map(|_| fork.bool("bursts")),
            lag: fork.field("lag").map(|_| fork.bool("lag")),
            probe: probe.map(|numbers| numbers.map(|number| number as u32)),
            trial: trial.unwrap_or_default(),
            quiet_after_ns: fork.amount("quiet-after"),
            start: StartSpec::default(),
        }
    }

    /// Lowers the `explore` block, if there is one.
    pub(super) fn explore(&mut self, body: &ScenarioBlock) -> Option<ExploreSpec> {
        let block = body.block("explore")?;
        let mut explore = explore_settings(block);
        if block.has("coverage-on") {
            explore.coverage_on = self.nodes_of(block, "coverage-on");
        }
        for sites in block.blocks("sites") {
            if sites.has("file") {
                self.reject_keys(
                    sites,
                    &["port"],
                    "can't be combined with `file`; write two `sites` blocks",
                );
            }
            explore.sites.push(SiteFilter {
                program: self.glob(sites, "program", &[""]),
                file: self.glob(sites, "file", &["/", "*"]),
                port: sites.unsigned("port").map(|port| port as u16),
            });
        }
        for log in block.blocks("log") {
            if let (Some(name), Some(pattern)) = (log.text("name"), self.pattern(log, "console"))
                && explore.logs.insert(name.to_owned(), pattern).is_some()
            {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!("the log value `{name}` has two patterns"),
                    )
                    .label(log.span, "second pattern")
                    .help("rename one of them, or combine both patterns with `|`"),
                );
            }
        }
        Some(explore)
    }
}

/// Returns the search settings of a scenario that has no `explore` block.
#[must_use]
pub fn default_explore() -> ExploreSpec {
    explore_settings(&ScenarioBlock::empty(&vocab::EXPLORE, Span::new(0, 0, 0)))
}

fn explore_settings(block: &ScenarioBlock) -> ExploreSpec {
    ExploreSpec {
        mode: choice(block, "mode").unwrap_or(ExploreMode::Hybrid),
        techniques: block
            .texts("techniques")
            .iter()
            .map(|word| variant(&word.value))
            .collect(),
        rounds: block.unsigned("rounds").unwrap_or(0),
        branches: block.unsigned("branches").unwrap_or(0),
        depth: block.unsigned("depth").unwrap_or(0),
        coverage: coverage(block),
        coverage_on: None,
        sites: Vec::new(),
        logs: BTreeMap::new(),
        plateau: block.unsigned("plateau"),
        goals: [
            ("highest", GoalDirection::Highest),
            ("lowest", GoalDirection::Lowest),
        ]
        .into_iter()
        .flat_map(|(key, direction)| {
            let values = block.texts(key).into_iter().map(|text| text.value);
            values.map(move |value| SearchGoal { value, direction })
        })
        .collect(),
        seed: block.unsigned("seed").unwrap_or(1),
        checkpoint_every_ns: block.amount("checkpoint-every").unwrap_or(0),
        stop_after: block.unsigned("stop-after").unwrap_or(0),
        minimize: block.bool("minimize"),
        islands: IslandSpec {
            count: block.unsigned("islands").unwrap_or(1),
            epoch_instructions: block.unsigned("epoch-instructions").unwrap_or(1),
            exchange: block.bool("exchange"),
        },
        wall_limit_ns: block.amount("wall-limit").unwrap_or(0),
    }
}

/// Lowers the `shard` block.
pub(super) fn shard(body: &ScenarioBlock) -> ShardSpec {
    let block = body.block("shard");
    ShardSpec {
        count: block.and_then(|b| b.unsigned("count")).unwrap_or(1),
        by: block.and_then(|b| choice(b, "by")).unwrap_or(ShardBy::Seed),
    }
}

fn coverage(block: &ScenarioBlock) -> CoverageSource {
    let words = block.texts("coverage");
    let kinds: Vec<CoverageSource> = words.iter().map(|word| variant(&word.value)).collect();
    compat::union(&kinds)
}
