//! Failures that need a few crashes at just the right moments.
//!
//! Nothing before such crashes can be taken away without moving what they have to hit, so that all faults
//! seem to be needed. But by themselves, as far apart as they were and at the beginning of a run, they take
//! so little time that they can be tried hundreds of times. What they have to hit comes at another moment
//! each time, so that in half of those they wait for what a node told beside them.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::Tape;

use super::minimize::{AT_ONCE, First, Shows, Smallest};
use super::tries::Try;
use super::written::{Cue, Difference, Step};
use crate::kdl_writer::entry_text;
use crate::outcome::event::{Event, EventKind};
use crate::plan::model::Fork;
use crate::run::OWN_EVENTS;
use crate::run::director::is_crash;
use crate::scenario::vocab::FaultKind;

/// The most crashes of a burst.
const CRASHES: usize = 3;
/// In how many ways it is tried at most.
const WAYS: usize = 1024;
/// How long before the failure they are at most, in nanoseconds.
const BEFORE_NS: u64 = 3_000_000_000;
/// The first one is tried up to so many microseconds after all nodes are ready.
const LATEST_US: u64 = 300_000;
/// How far from a crash what it waits for was told at most, in nanoseconds.
const NEAR_NS: u64 = 10_000_000;
/// How many cues are tried at most: the last ones.
const CUES: usize = 4;

/// The last crashes before a failure.
pub struct Burst {
    crashes: Vec<Step>,
    /// All nodes that ever crashed, any of which may have another's role at the beginning of a run.
    nodes: Vec<String>,
    /// What those told between the first crash and the last one, and shortly before that.
    told: Vec<Told>,
}

/// What could be a [`Cue`].
struct Told {
    at_ns: u64,
    node: String,
    what: String,
}

impl Told {
    fn of(event: &Event, ready_ns: u64) -> Option<Self> {
        let what = match &event.kind {
            EventKind::Guest { name, .. } if OWN_EVENTS.contains(&name.as_str()) => return None,
            EventKind::Guest { name, .. } if is_plain(name) => entry_text(None, name),
            EventKind::Console { line } if is_plain(line) => {
                // Its numbers are others in another run.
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
            what,
        })
    }
}

/// Whether a guest's text is fit for a scenario that people read.
fn is_plain(text: &str) -> bool {
    text.len() <= 200
        && text
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic())
        && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

impl Burst {
    /// Of the faults before a failure at `at_ns` since all nodes were ready; none if there were none lately.
    #[must_use]
    pub fn of(steps: &[Step], at_ns: u64) -> Option<Self> {
        let all = steps
            .iter()
            .filter(|step| FaultKind::from_name(&step.fault.name).is_some_and(is_crash));
        let nodes: BTreeSet<_> = all
            .clone()
            .flat_map(|step| step.fault.affected_nodes.clone())
            .collect();
        let mut crashes: Vec<Step> = all
            .filter(|step| step.at_ns + BEFORE_NS >= at_ns)
            .cloned()
            .collect();
        crashes.drain(..crashes.len().saturating_sub(CRASHES));
        let nodes = nodes.into_iter().collect();
        (!crashes.is_empty()).then_some(Self {
            crashes,
            nodes,
            told: Vec::new(),
        })
    }

    /// With the events of its run, in which all nodes were ready at `ready_ns` since power-on.
    #[must_use]
    pub fn among(mut self, events: &[Event], ready_ns: u64) -> Self {
        let (first_ns, last_ns) = (self.crashes[0].at_ns, self.last_ns());
        let span = ready_ns + first_ns.saturating_sub(LATEST_US * 1_000)..=ready_ns + last_ns;
        let lately = events.iter().filter(|event| span.contains(&event.vtime_ns));
        // A fault waits for the first time, which of what is told again and again would be too soon.
        let mut known = BTreeSet::new();
        let told = lately.filter_map(|event| Told::of(event, ready_ns));
        let new = told.filter(|told| known.insert((told.node.clone(), told.what.clone())));
        let near = new.filter(|told| told.at_ns > first_ns && told.at_ns + NEAR_NS >= last_ns);
        self.told = near
            .filter(|told| self.nodes.contains(&told.node))
            .collect();
        self.told.drain(..self.told.len().saturating_sub(CUES));
        self
    }

    /// When the last one was, in nanoseconds since all nodes were ready.
    #[must_use]
    pub fn last_ns(&self) -> u64 {
        self.crashes.last().map_or(0, |step| step.at_ns)
    }

    /// Takes the place of the `smallest` so far if that has more faults than a burst can, and one of many
    /// runs `like` this shows the finding.
    ///
    /// # Errors
    /// As `shows`.
    pub fn reduce<E>(
        &self,
        like: &Difference,
        smallest: &mut Smallest,
        shows: Shows<'_, E>,
    ) -> Result<(), E> {
        if smallest.difference.faults.iter().flatten().count() <= CRASHES {
            return Ok(());
        }
        let ways: Vec<Difference> = self.ways(like).take(WAYS).collect();
        for some in ways.chunks(AT_ONCE) {
            match shows(some)? {
                First::None => smallest.tried.add(Try::Burst, some.len()),
                First::Unknown => {
                    smallest.tried.out_of_budget = true;
                    break;
                }
                First::Shows(found) => {
                    smallest.tried.add(Try::Burst, found + 1);
                    (smallest.difference, smallest.complete) = (some[found].clone(), false);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Endlessly many runs like `of` that have nothing but these crashes.
    fn ways(&self, of: &Difference) -> impl Iterator<Item = Difference> {
        let mut draws = Tape::new(0).stream("burst");
        std::iter::repeat_with(move || {
            let (first_ns, mut roles) = (draws.range(1, LATEST_US) * 1_000, self.nodes.clone());
            for last in 1..roles.len() {
                roles.swap(last, draws.range(0, last as u64) as usize);
            }
            let mut steps = self.crashes.clone();
            let cue = draws.below(2 * self.told.len() as u64) as usize;
            if let Some(told) = self.told.get(cue) {
                let near = |step: &&mut Step| step.at_ns.abs_diff(told.at_ns) <= NEAR_NS;
                for step in steps.iter_mut().skip(1).filter(near) {
                    // Too soon is more often in time than too late.
                    let delay_ns =
                        draws.range(0, step.at_ns.saturating_sub(told.at_ns) / 1_000) * 1_000;
                    let (what, node) = (told.what.clone(), told.node.clone());
                    step.cue = Some(Cue {
                        what,
                        node,
                        delay_ns,
                    });
                }
            }
            for step in &mut steps {
                step.at_ns = step.at_ns - self.crashes[0].at_ns + first_ns;
                let teller = step.cue.as_mut().map(|cue| &mut cue.node);
                for node in step.fault.affected_nodes.iter_mut().chain(teller) {
                    node.clone_from(
                        &roles[self.nodes.binary_search(node).expect("it has crashed")],
                    );
                }
            }
            // What a loss of power tears is drawn, too.
            let fork = Fork {
                faults: Some(draws.below(1_000)),
                ..Fork::default()
            };
            Difference {
                faults: Some(steps),
                seed: of.seed,
                forks: vec![fork],
                duration_ns: of.duration_ns,
                ..Difference::default()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::event::Fault;
    use crate::plan::fault::{Signal, Trigger};
    use crate::plan::model::Pattern;
    use crate::plan::{NamesOnly, compile_all};
    use crate::scenario::load_text;
    use crate::scenario::source::Language;

    #[test]
    fn many_faults_give_way_to_a_burst_that_hits_a_rare_moment() {
        let kill =
            |second: u64| Step::at(second * 1_000_000_000, Fault::new("kill", "node", &["a"]));
        let steps = [1, 2, 3, 9].map(kill).to_vec();
        let burst = Burst::of(&steps, steps[3].at_ns).unwrap();
        let left = |window: std::ops::Range<u64>| {
            let difference = Difference {
                faults: Some(steps.clone()),
                ..Difference::default()
            };
            let mut smallest = Smallest {
                difference,
                faults_before: 4,
                tried: Default::default(),
                complete: true,
            };
            let hits = |one: &Difference| {
                one.faults
                    .iter()
                    .flatten()
                    .any(|step| window.contains(&step.at_ns))
            };
            let mut shows = |some: &[Difference]| {
                Ok(some.iter().position(hits).map_or(First::None, First::Shows))
            };
            burst
                .reduce::<()>(&Difference::default(), &mut smallest, &mut shows)
                .unwrap();
            smallest.difference.faults.unwrap().len()
        };
        assert_eq!((left(50_000_000..53_000_000), left(0..0)), (1, 4));
    }

    #[test]
    fn the_last_crashes_stay_as_far_apart_and_hit_nodes_in_every_role() {
        const MS: u64 = 1_000_000;
        let steps = [
            (1, "kill", "a"),
            (9_000, "kill", "b"),
            (9_004, "pause", "d"),
            (9_007, "power-loss", "c"),
        ];
        let steps =
            steps.map(|(ms, kind, node)| Step::at(ms * MS, Fault::new(kind, "node", &[node])));
        assert!(Burst::of(&steps, 20_000 * MS).is_none());
        let (burst, mut pairs) = (Burst::of(&steps, 9_500 * MS).unwrap(), BTreeSet::new());
        for way in burst.ways(&Difference::default()).take(100) {
            let [first, second] = <[Step; 2]>::try_from(way.faults.unwrap()).unwrap();
            assert!(first.at_ns < 1_000 * MS && second.at_ns - first.at_ns == 7 * MS);
            pairs.insert(
                [first, second]
                    .map(|step| step.fault.affected_nodes.concat())
                    .concat(),
            );
        }
        assert_eq!(Vec::from_iter(pairs), ["ab", "ac", "ba", "bc", "ca", "cb"]);
    }

    #[test]
    fn later_crashes_wait_for_what_was_told_beside_them_by_whoever_has_that_role() {
        const MS: u64 = 1_000_000;
        let steps = [(100, "a"), (297, "b"), (303, "c")];
        let steps = steps.map(|(ms, node)| Step::at(ms * MS, Fault::new("kill", "node", &[node])));
        let shown = |(ms, node, line): (u64, &str, &str)| {
            let line = line.to_owned();
            Event::new(
                0,
                (1_000 + ms) * MS,
                Some(node),
                EventKind::Console { line },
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
        let burst = Burst::of(&steps, 500 * MS)
            .unwrap()
            .among(&events.map(shown), 1_000 * MS);
        let mut cued = 0;
        for way in burst.ways(&Difference::default()).take(100) {
            let [first, second, third] = <[Step; 3]>::try_from(way.faults.unwrap()).unwrap();
            assert_eq!(first.cue, None);
            if let (Some(early), Some(late)) = (&second.cue, &third.cue) {
                assert!(
                    wakes(&third, r#"n1 leads ("a/b\#", term 2)"#) && !wakes(&third, "n1 leads")
                );
                assert_eq!([&*late.node], *third.fault.affected_nodes);
                assert!(early.delay_ns == 0 && late.delay_ns <= 3 * MS);
                cued += 1;
            }
        }
        assert!((30..70).contains(&cued), "{cued}");
    }

    /// Whether a step as it is written happens after a line.
    fn wakes(step: &Step, line: &str) -> bool {
        let text = format!(
            r#"scenario "s" schema=1 {{
                guest "g" binary="g"; node "a" "b" "c" {{ guest "g" }}
                faults {{ {} }}
            }}"#,
            step.to_kdl()
        );
        let mut loaded = load_text(&text, Language::Kdl, "s.kdl", "".as_ref());
        let plan = compile_all(&mut loaded, &NamesOnly).remove(0).plan;
        match &plan.faults.schedule[0].trigger {
            Trigger::After {
                signal:
                    Signal::Console {
                        pattern: Pattern::Regex(pattern),
                    },
                ..
            } => regex::Regex::new(pattern).unwrap().is_match(line),
            other => panic!("{other:?}"),
        }
    }
}
