//! A minimizer pass for failures that need a few precisely timed crashes.
//!
//! Removing any earlier fault shifts the window that such crashes must hit, so every fault appears
//! necessary. This pass instead injects only the last crashes, with their original spacing, at the
//! start of a run. Such runs are short enough to try hundreds of times. The vulnerable window moves
//! from run to run, so in half of the candidates the later crashes are triggered by an event or
//! console line that originally appeared near them.

use std::collections::BTreeSet;

use chaosrun_faults::FaultCall;
use chaosrun_language::plan::model::ForkSpec;
use chaosrun_language::scenario::vocab::FaultKind;
use chaosrun_outcome::outcome::event::{RunEvent, RunEventKind};
use chaosrun_policies::is_crash;
use chaosrun_simulator::kdl_writer::entry_text;
use chaosrun_simulator::run::BUILT_IN_EVENTS;
use chaosrun_vmm::tape::Tape;

use super::minimize::{BATCH_SIZE, BatchOutcome, CandidateTester, Minimized};
use super::reproducer::{Reproducer, ReproducerTrigger, ScheduledFault};

/// The maximum number of crashes in a burst.
const MAX_CRASHES: usize = 3;
/// The maximum number of candidates to run.
const MAX_CANDIDATES: usize = 1024;
/// Only crashes this close before the failure belong to the burst, in nanoseconds.
const LOOKBACK_NS: u64 = 3_000_000_000;
/// The latest time of a candidate's first crash, in microseconds after the cluster is ready.
const MAX_START_US: u64 = 300_000;
/// The maximum distance between a crash and the output that may trigger it, in nanoseconds.
const TRIGGER_WINDOW_NS: u64 = 10_000_000;
/// The maximum number of triggers to try. The latest ones are used.
const MAX_TRIGGERS: usize = 4;

/// The last crashes before a failure.
pub struct CrashBurst {
    crashes: Vec<ScheduledFault>,
    /// Every node that crashed in the run. At the start of a run, any of them may have another's
    /// role, such as leader.
    nodes: Vec<String>,
    /// Output of those nodes that first appeared after the first crash and shortly before the last
    /// one.
    triggers: Vec<TriggerCandidate>,
}

/// An event or console line that can serve as a [`ReproducerTrigger`].
struct TriggerCandidate {
    at_ns: u64,
    node: String,
    signal: String,
}

impl TriggerCandidate {
    fn from_event(event: &RunEvent, ready_ns: u64) -> Option<Self> {
        let signal = match &event.kind {
            RunEventKind::Guest { name, .. } if BUILT_IN_EVENTS.contains(&name.as_str()) => {
                return None;
            }
            RunEventKind::Guest { name, .. } if is_readable(name) => entry_text(None, name),
            RunEventKind::Console { line } if is_readable(line) => {
                // Numbers in the line will differ in another run, so match any digits.
                let parts = line.split(|letter: char| letter.is_ascii_digit());
                let parts: Vec<_> = parts
                    .filter(|part| !part.is_empty())
                    .map(regex::escape)
                    .collect();
                entry_text(Some("console"), &format!("/{}/", parts.join(r"\d+")))
            }
            _ => return None,
        };
        Some(Self {
            at_ns: event.vtime_ns.checked_sub(ready_ns)?,
            node: event.node.clone()?,
            signal,
        })
    }
}

/// Whether a guest's text is short and printable enough to appear in a scenario.
fn is_readable(text: &str) -> bool {
    text.len() <= 200
        && text
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic())
        && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

impl CrashBurst {
    /// Selects the last crashes among `faults` before a failure at `at_ns` after the cluster was
    /// ready. Returns `None` if no crash was recent.
    #[must_use]
    pub fn before_failure(faults: &[ScheduledFault], at_ns: u64) -> Option<Self> {
        let all = faults
            .iter()
            .filter(|scheduled| FaultKind::from_name(&scheduled.fault.name).is_some_and(is_crash));
        let nodes: BTreeSet<_> = all
            .clone()
            .flat_map(|scheduled| scheduled.fault.affected_nodes.clone())
            .collect();
        let mut crashes: Vec<ScheduledFault> = all
            .filter(|scheduled| scheduled.at_ns + LOOKBACK_NS >= at_ns)
            .cloned()
            .collect();
        crashes.drain(..crashes.len().saturating_sub(MAX_CRASHES));
        let nodes = nodes.into_iter().collect();
        (!crashes.is_empty()).then_some(Self {
            crashes,
            nodes,
            triggers: Vec::new(),
        })
    }

    /// Collects possible triggers from the run's events. `ready_ns` is when the cluster was ready,
    /// in nanoseconds since power-on.
    #[must_use]
    pub fn with_events(mut self, events: &[RunEvent], ready_ns: u64) -> Self {
        let (first_ns, last_ns) = (self.crashes[0].at_ns, self.last_ns());
        let span = ready_ns + first_ns.saturating_sub(MAX_START_US * 1_000)..=ready_ns + last_ns;
        let recent = events.iter().filter(|event| span.contains(&event.vtime_ns));
        // A trigger fires on the first match, which would be too early for output that repeats.
        let mut known = BTreeSet::new();
        let triggers = recent.filter_map(|event| TriggerCandidate::from_event(event, ready_ns));
        let new =
            triggers.filter(|trigger| known.insert((trigger.node.clone(), trigger.signal.clone())));
        let near = new.filter(|trigger| {
            trigger.at_ns > first_ns && trigger.at_ns + TRIGGER_WINDOW_NS >= last_ns
        });
        self.triggers = near
            .filter(|trigger| self.nodes.contains(&trigger.node))
            .collect();
        self.triggers
            .drain(..self.triggers.len().saturating_sub(MAX_TRIGGERS));
        self
    }

    /// The time of the last crash, in nanoseconds after the cluster was ready.
    #[must_use]
    pub fn last_ns(&self) -> u64 {
        self.crashes.last().map_or(0, |scheduled| scheduled.at_ns)
    }

    /// Replaces `minimized` with a burst that reproduces the failure, if there is one and
    /// `minimized` has more faults than a burst can have. Candidates take their seed and duration
    /// from `template`.
    ///
    /// # Errors
    /// Returns the tester's error.
    pub fn reduce<E>(
        &self,
        template: &Reproducer,
        minimized: &mut Minimized,
        reproduces: CandidateTester<'_, E>,
    ) -> Result<(), E> {
        if !Self::may_reduce(minimized) {
            return Ok(());
        }
        let candidates: Vec<Reproducer> = self.candidates(template).take(MAX_CANDIDATES).collect();
        for batch in candidates.chunks(BATCH_SIZE) {
            match reproduces(batch)? {
                BatchOutcome::None => minimized.tried.runs += batch.len(),
                BatchOutcome::Unknown => {
                    minimized.tried.out_of_budget = true;
                    break;
                }
                BatchOutcome::Reproduces(found) => {
                    minimized.tried.runs += found + 1;
                    minimized.difference = batch[found].clone();
                    minimized.complete = false;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Whether a result has more faults than a burst.
    pub fn may_reduce(minimized: &Minimized) -> bool {
        minimized.difference.faults.iter().flatten().count() > MAX_CRASHES
    }

    /// An endless sequence of candidates with only the burst's crashes, and the seed and duration
    /// of `template`.
    fn candidates(&self, template: &Reproducer) -> impl Iterator<Item = Reproducer> {
        let mut draws = Tape::new(0).stream("burst");
        std::iter::repeat_with(move || {
            let first_ns = draws.range(1, MAX_START_US) * 1_000;
            let mut roles = self.nodes.clone();
            for last in 1..roles.len() {
                roles.swap(last, draws.range(0, last as u64) as usize);
            }
            let mut faults = self.crashes.clone();
            let choice = draws.below(2 * self.triggers.len() as u64) as usize;
            if let Some(trigger) = self.triggers.get(choice) {
                let near = |scheduled: &&mut ScheduledFault| {
                    scheduled.at_ns.abs_diff(trigger.at_ns) <= TRIGGER_WINDOW_NS
                };
                for scheduled in faults.iter_mut().skip(1).filter(near) {
                    // A crash that is too early hits the window more often than one that is too
                    // late.
                    let delay_ns = draws
                        .range(0, scheduled.at_ns.saturating_sub(trigger.at_ns) / 1_000)
                        * 1_000;
                    let pattern = trigger.signal.clone();
                    let node = trigger.node.clone();
                    scheduled.trigger = Some(ReproducerTrigger {
                        pattern,
                        node,
                        delay_ns,
                    });
                }
            }
            for scheduled in &mut faults {
                scheduled.at_ns = scheduled.at_ns.saturating_sub(self.crashes[0].at_ns) + first_ns;
                let trigger_node = scheduled.trigger.as_mut().map(|cue| &mut cue.node);
                for node in scheduled
                    .fault
                    .affected_nodes
                    .iter_mut()
                    .chain(trigger_node)
                {
                    node.clone_from(
                        &roles[self
                            .nodes
                            .binary_search(node)
                            .expect("the node is among those that crashed")],
                    );
                }
                if let Some(call) = FaultCall::of(&scheduled.fault) {
                    let node = scheduled.fault.affected_nodes[0].clone();
                    FaultCall { node, ..call }.store_in(&mut scheduled.fault);
                }
            }
            // The fault seed also decides which writes a power loss tears.
            let fork = ForkSpec {
                faults: Some(draws.below(1_000)),
                ..ForkSpec::default()
            };
            Reproducer {
                faults: Some(faults),
                seed: template.seed,
                forks: vec![fork],
                duration_ns: template.duration_ns,
                ..Reproducer::default()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_language::plan::fault::{FaultTrigger, TriggerSignal};
    use chaosrun_language::plan::model::ConsolePattern;
    use chaosrun_language::plan::sample_plan;
    use chaosrun_outcome::outcome::event::InjectedFault;

    use super::*;

    #[test]
    fn a_burst_that_hits_a_narrow_window_replaces_many_faults() {
        let kill = |second: u64| {
            ScheduledFault::at(
                second * 1_000_000_000,
                InjectedFault::new("kill", "node", &["a"]),
            )
        };
        let faults = [1, 2, 3, 9].map(kill).to_vec();
        let burst = CrashBurst::before_failure(&faults, faults[3].at_ns).unwrap();
        let left = |window: std::ops::Range<u64>| {
            let reproducer = Reproducer {
                faults: Some(faults.clone()),
                ..Reproducer::default()
            };
            let mut minimized = Minimized {
                difference: reproducer,
                faults_before: 4,
                tried: Default::default(),
                complete: true,
            };
            let hits = |one: &Reproducer| {
                one.faults
                    .iter()
                    .flatten()
                    .any(|scheduled| window.contains(&scheduled.at_ns))
            };
            let mut reproduces = |batch: &[Reproducer]| {
                Ok(batch
                    .iter()
                    .position(hits)
                    .map_or(BatchOutcome::None, BatchOutcome::Reproduces))
            };
            burst
                .reduce::<()>(&Reproducer::default(), &mut minimized, &mut reproduces)
                .unwrap();
            minimized.difference.faults.unwrap().len()
        };
        assert_eq!((left(50_000_000..53_000_000), left(0..0)), (1, 4));
    }

    #[test]
    fn candidates_keep_the_spacing_and_permute_the_nodes() {
        const MS: u64 = 1_000_000;
        let faults = [
            (1, "kill", "a"),
            (9_000, "kill", "b"),
            (9_004, "pause", "d"),
            (9_007, "power-loss", "c"),
        ];
        let faults = faults.map(|(ms, kind, node)| {
            ScheduledFault::at(ms * MS, InjectedFault::new(kind, "node", &[node]))
        });
        assert!(CrashBurst::before_failure(&faults, 20_000 * MS).is_none());
        let burst = CrashBurst::before_failure(&faults, 9_500 * MS).unwrap();
        let mut pairs = BTreeSet::new();
        for candidate in burst.candidates(&Reproducer::default()).take(100) {
            let [first, second] =
                <[ScheduledFault; 2]>::try_from(candidate.faults.unwrap()).unwrap();
            assert!(first.at_ns < 1_000 * MS && second.at_ns - first.at_ns == 7 * MS);
            pairs.insert(
                [first, second]
                    .map(|scheduled| scheduled.fault.affected_nodes.concat())
                    .concat(),
            );
        }
        assert_eq!(Vec::from_iter(pairs), ["ab", "ac", "ba", "bc", "ca", "cb"]);
    }

    #[test]
    fn later_crashes_are_triggered_by_nearby_output_of_the_permuted_node() {
        const MS: u64 = 1_000_000;
        let faults = [(100, "a"), (297, "b"), (303, "c")];
        let faults = faults.map(|(ms, node)| {
            ScheduledFault::at(ms * MS, InjectedFault::new("kill", "node", &[node]))
        });
        let console_event = |(ms, node, line): (u64, &str, &str)| {
            let line = line.to_owned();
            RunEvent::new(
                0,
                (1_000 + ms) * MS,
                Some(node),
                RunEventKind::Console { line },
            )
        };
        let events = [
            (50, "b", "tick 1"),
            (200, "c", "long before"),
            (299, "b", "tick 2"),
            (300, "c", r#"n3 leads ("a/b\#", term 16)"#),
            (300, "c", "\x1b[0m"),
            (301, "client", "never crashed"),
            (304, "c", "too late"),
        ];
        let burst = CrashBurst::before_failure(&faults, 500 * MS)
            .unwrap()
            .with_events(&events.map(console_event), 1_000 * MS);
        let mut triggered = 0;
        for candidate in burst.candidates(&Reproducer::default()).take(100) {
            let [first, second, third] =
                <[ScheduledFault; 3]>::try_from(candidate.faults.unwrap()).unwrap();
            assert_eq!(first.trigger, None);
            if let (Some(early), Some(late)) = (&second.trigger, &third.trigger) {
                assert!(
                    is_triggered_by(&third, r#"n1 leads ("a/b\#", term 2)"#)
                        && !is_triggered_by(&third, "n1 leads")
                );
                assert_eq!([&*late.node], *third.fault.affected_nodes);
                assert!(early.delay_ns == 0 && late.delay_ns <= 3 * MS);
                triggered += 1;
            }
        }
        assert!((30..70).contains(&triggered), "{triggered}");
    }

    /// Whether the console line `line` triggers the fault, after compiling it as part of a
    /// scenario.
    fn is_triggered_by(scheduled: &ScheduledFault, line: &str) -> bool {
        let text = format!(
            r#"scenario "s" schema=1 {{
                guest "g" binary="g"; node "a" "b" "c" {{ guest "g" }}
                faults {{ {} }}
            }}"#,
            scheduled.to_kdl()
        );
        let plan = sample_plan(&text);
        match &plan.faults.schedule[0].trigger {
            FaultTrigger::After {
                signal:
                    TriggerSignal::Console {
                        pattern: ConsolePattern::Regex(pattern),
                    },
                ..
            } => regex::Regex::new(pattern).unwrap().is_match(line),
            other => panic!("{other:?}"),
        }
    }
}
