//! The tape: the deterministic source of every choice that a guest does not make itself.
//!
//! Choices (*decisions*) are drawn from **named streams** of one seeded generator, and are numbered
//! within their stream. A [`Tape`] is the seed plus overrides of the form "decision K of stream S
//! is V". A stream's key depends only on the seed and the stream's name, so adding a stream does
//! not disturb the others. Decision K depends only on the key, K and the requested range, so an
//! override does not shift later decisions.
//!
//! Each [`StreamTopic`] can have its own seed. A branch from a snapshot can thus try other faults,
//! for example, while guests draw the same random numbers as before.
//!
//! The generator is ChaCha8. Decision K uses the 64 bits at word `2 K` of the key's ChaCha
//! stream 0. If those are rejected (see [`Stream::below`]), it uses the same position of ChaCha
//! stream 1, 2 and so on.

use std::collections::BTreeMap;
use std::ops::Range;

use chaosrun_chance::Chance;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::invariant::invariant;
use crate::model::MachineModel;

/// The BLAKE3 domain-separation string for stream keys.
const KEY_CONTEXT: &str = "chaosrun 2026 decision tape: stream key";

/// A group of streams that can be reseeded together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StreamTopic {
    /// Injected faults, and random network and disk behavior.
    Faults,
    /// The guests' random numbers.
    Inputs,
    /// vCPU scheduling.
    Schedule,
}

impl StreamTopic {
    /// All topics.
    pub const ALL: [Self; 3] = [Self::Faults, Self::Inputs, Self::Schedule];

    /// The topic of a stream, by its name.
    ///
    /// This crate names its streams `net/...` and `NODE/PART...`, where the part determines the topic.
    /// Callers get their names from [`fault_stream`] and [`sdk_stream`]. Unknown names belong to
    /// [`Self::Faults`].
    pub fn of(stream: &str) -> Self {
        let mut parts = stream.split('/');
        match (parts.next(), parts.next()) {
            (Some(FAULT_NAMESPACE | "net"), _) => Self::Faults,
            (_, Some("sched")) => Self::Schedule,
            (_, Some("sdk" | "rdrand" | "entropy" | "boot-seed")) => Self::Inputs,
            _ => Self::Faults,
        }
    }
}

/// The first component of the stream names that are reserved for the caller's fault injector.
const FAULT_NAMESPACE: &str = "fault";

/// The full name of a stream for the caller's fault injector. Whatever `name` is, the stream belongs
/// to [`StreamTopic::Faults`].
pub fn fault_stream(name: &str) -> String {
    format!("{FAULT_NAMESPACE}/{name}")
}

/// The name of the default SDK stream of `owner`, which is a node or a caller's own source of guest
/// input. The stream belongs to [`StreamTopic::Inputs`], unless `owner` is `fault` or `net`.
pub fn sdk_stream(owner: &str) -> String {
    format!("{owner}/sdk")
}

/// The policies that a search has turned on for a run. The VMM stores them, and never interprets them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapeHints {
    /// Faults come in bursts instead of independently.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub storms: bool,
    /// Crashes with a random time wait for guest activity instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ambushes: bool,
    /// The steps of the PCT pass that starts when the scheduler's seed takes effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
    /// Latencies, CPU speeds and the kinds of faults are drawn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub vary: bool,
    /// Each fault waits for the reaction to the previous one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sequences: bool,
    /// Actions run, but no random faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub calm: bool,
    /// Each fault follows as soon as the system has recovered from the previous one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dense: bool,
    /// Workloads send their load in bursts around the faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bursts: bool,
    /// One server is kept behind the others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag: bool,
    /// A fault at one call: its node, site, phase and attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<[u32; 4]>,
    /// The steps of a trial, each with its class, node, aim and moment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trial: Vec<[u32; 4]>,
    /// Moves the start of the quiet period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_after_ns: Option<u64>,
}

/// A seed with overrides, which together determine every random decision of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tape {
    seed: u64,
    overrides: BTreeMap<String, BTreeMap<u64, u64>>,
    /// The seeds of the topics that have their own.
    #[serde(rename = "sown", default, skip_serializing_if = "BTreeMap::is_empty")]
    topic_seeds: BTreeMap<StreamTopic, u64>,
    /// The boot seed, which replaces all other seeds until it is removed.
    #[serde(rename = "first", default, skip_serializing_if = "Option::is_none")]
    boot_seed: Option<u64>,
    /// These affect no stream.
    #[serde(flatten)]
    pub hints: TapeHints,
    /// Ranges of decisions that use another seed. Later entries take precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    redraws: Vec<TapeRedraw>,
    /// The machine model that interprets the decisions.
    #[serde(default, skip_serializing_if = "MachineModel::is_implied")]
    model: MachineModel,
}

/// A range of decisions that are drawn from another seed. Unlike an override, it works without
/// knowing the range of valid values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapeRedraw {
    /// The stream's name.
    pub stream: String,
    /// The zero-based decision numbers.
    pub numbers: Range<u64>,
    /// The replacement seed.
    pub seed: u64,
}

impl Tape {
    /// A tape without overrides, for machine model 1.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// The same decisions for another machine model. Machines and worlds take their model from their tape.
    #[must_use]
    pub fn with_model(self, model: MachineModel) -> Self {
        Self { model, ..self }
    }

    /// The machine model that interprets the decisions.
    pub fn model(&self) -> MachineModel {
        self.model
    }

    /// Sets a boot seed, which decides everything until the caller switches to
    /// [`Self::without_boot_seed`], typically once the cluster is ready.
    pub fn set_boot_seed(&mut self, seed: u64) {
        self.boot_seed = Some(seed);
    }

    /// Whether a boot seed is set.
    pub fn has_boot_seed(&self) -> bool {
        self.boot_seed.is_some()
    }

    /// The tape to use after the boot: this one without its boot seed.
    pub fn without_boot_seed(&self) -> Self {
        Self {
            boot_seed: None,
            ..self.clone()
        }
    }

    /// The tape in effect during the boot, without the settings that only apply later. Runs with
    /// equal boot tapes boot identically.
    pub fn boot_tape(&self) -> Self {
        match self.boot_seed {
            Some(seed) => Self {
                seed,
                overrides: self.overrides.clone(),
                redraws: self.redraws.clone(),
                model: self.model,
                ..Self::default()
            },
            None => self.clone(),
        }
    }

    /// Gives the streams of `topic` their own seed.
    pub fn reseed(&mut self, topic: StreamTopic, seed: u64) {
        self.topic_seeds.insert(topic, seed);
    }

    /// Draws a range of decisions from another seed. Overrides take precedence.
    pub fn redraw(&mut self, redraw: TapeRedraw) {
        self.redraws.push(redraw);
    }

    /// The redrawn ranges, in the order in which they were added.
    pub fn redraws(&self) -> &[TapeRedraw] {
        &self.redraws
    }

    /// The seed currently in effect for `topic`: the boot seed, else the topic's own, else the main
    /// seed.
    pub fn seed_of(&self, topic: StreamTopic) -> u64 {
        let own = self
            .boot_seed
            .or_else(|| self.topic_seeds.get(&topic).copied());
        own.unwrap_or(self.seed)
    }

    /// The main seed, even if a boot seed is set.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Overrides decision number `decision` (from zero) of `stream` with `value`. The value is
    /// clamped to the requested range when it is drawn.
    pub fn set(&mut self, stream: &str, decision: u64, value: u64) {
        self.overrides
            .entry(stream.to_owned())
            .or_default()
            .insert(decision, value);
    }

    /// Removes an override.
    pub fn unset(&mut self, stream: &str, decision: u64) {
        if let Some(decisions) = self.overrides.get_mut(stream) {
            decisions.remove(&decision);
            if decisions.is_empty() {
                self.overrides.remove(stream);
            }
        }
    }

    /// The override of a decision, if any.
    pub fn override_at(&self, stream: &str, decision: u64) -> Option<u64> {
        self.overrides.get(stream)?.get(&decision).copied()
    }

    /// All overrides as (stream, decision, value), ordered.
    pub fn overrides(&self) -> impl Iterator<Item = (&str, u64, u64)> {
        self.overrides.iter().flat_map(|(stream, decisions)| {
            decisions
                .iter()
                .map(move |(&decision, &value)| (stream.as_str(), decision, value))
        })
    }

    /// The stream called `name`, at its first decision.
    pub fn stream(&self, name: &str) -> Stream {
        self.resume(&StreamState {
            name: name.to_owned(),
            next: 0,
        })
    }

    /// Opens a stream at a saved position. Seeds and overrides come from this tape, which may
    /// differ from the one in use when the position was saved; that is how a branch diverges.
    pub fn resume(&self, state: &StreamState) -> Stream {
        let mut rng =
            ChaCha8Rng::from_seed(key(self.seed_of(StreamTopic::of(&state.name)), &state.name));
        rng.set_word_pos(u128::from(state.next) * 2);
        let overrides = self.overrides.get(&state.name).cloned().unwrap_or_default();
        let redraws = self
            .redraws
            .iter()
            .filter(|redraw| redraw.stream == state.name);
        Stream {
            redraws: redraws.cloned().collect(),
            state: state.clone(),
            rng,
            overrides,
        }
    }
}

/// The position of a stream, which is all that a snapshot needs besides the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamState {
    /// The stream's name.
    pub name: String,
    /// The number of the decision to be drawn next.
    pub next: u64,
}

/// One named stream of decisions.
#[derive(Debug, Clone)]
pub struct Stream {
    state: StreamState,
    rng: ChaCha8Rng,
    overrides: BTreeMap<u64, u64>,
    redraws: Vec<TapeRedraw>,
}

impl Stream {
    /// The stream's name and position.
    pub fn state(&self) -> &StreamState {
        &self.state
    }

    /// Draws any 64-bit number.
    pub fn any(&mut self) -> u64 {
        self.draw(Some).unwrap_or_else(|value| value)
    }

    /// Draws a uniform number below `bound`. A bound of zero counts as one.
    ///
    /// This is Lemire's method: the result is the upper half of the 128-bit product of 64 random
    /// bits and `bound`. Products whose lower half is less than `2^64 mod bound` would bias it and
    /// are rejected.
    pub fn below(&mut self, bound: u64) -> u64 {
        let bound = bound.max(1);
        let surplus = bound.wrapping_neg() % bound;
        let drawn = self.draw(|bits| {
            let product = u128::from(bits) * u128::from(bound);
            (product as u64 >= surplus).then_some((product >> 64) as u64)
        });
        drawn.unwrap_or_else(|value| value.min(bound - 1))
    }

    /// Returns `true` with probability `chance`. Consumes a decision even if that is 0 or 1.
    pub fn happens(&mut self, chance: Chance) -> bool {
        self.below(chance.den()) < chance.num()
    }

    /// Draws a number in `low..=high`. An empty range gives `low` and still consumes a decision.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        let high = high.max(low);
        if low == 0 && high == u64::MAX {
            return self.any();
        }
        let fixed = self.overrides.get(&self.state.next).copied();
        let drawn = low + self.below(high - low + 1);
        let value = fixed.map_or(drawn, |value| value.clamp(low, high));
        // Callers use the result as a disk offset or a duration without checking it again.
        invariant!(
            (low..=high).contains(&value),
            "drew {value}, outside {low}..={high}"
        );
        value
    }

    /// Consumes the next decision. Returns `Ok` with the first result that `accept` derives from
    /// its random bits, or `Err` with its override.
    fn draw(&mut self, accept: impl Fn(u64) -> Option<u64>) -> Result<u64, u64> {
        let decision = self.state.next;
        self.state.next = decision.wrapping_add(1);
        let bits = self.rng.next_u64();
        if let Some(&value) = self.overrides.get(&decision) {
            return Err(value);
        }
        let has_it = |redraw: &&TapeRedraw| redraw.numbers.contains(&decision);
        let (mut again, mut attempt) = match (self.redraws.iter().rfind(has_it), accept(bits)) {
            (Some(other), _) => (ChaCha8Rng::from_seed(key(other.seed, &other.stream)), 0),
            (None, Some(value)) => return Ok(value),
            (None, None) => (self.rng.clone(), 1),
        };
        loop {
            again.set_stream(attempt);
            again.set_word_pos(u128::from(decision) * 2);
            if let Some(value) = accept(again.next_u64()) {
                return Ok(value);
            }
            attempt += 1;
        }
    }
}

/// The ChaCha key of a stream.
fn key(seed: u64, name: &str) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(KEY_CONTEXT);
    hasher.update(&seed.to_le_bytes());
    hasher.update(name.as_bytes());
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(tape: &Tape, name: &str, count: usize) -> Vec<u64> {
        let mut stream = tape.stream(name);
        (0..count).map(|_| stream.any()).collect()
    }

    #[test]
    fn decisions_that_are_redrawn_are_those_of_the_other_seed_and_all_others_stay() {
        let mut tape = Tape::new(1);
        let mut expected = first(&tape, "a", 9);
        for (numbers, seed) in [(2..6, 7), (5..7, 8)] {
            let others = first(&Tape::new(seed), "a", 9);
            numbers
                .clone()
                .for_each(|n| expected[n as usize] = others[n as usize]);
            let stream = "a".to_owned();
            tape.redraw(TapeRedraw {
                stream,
                numbers,
                seed,
            });
        }
        tape.set("a", 3, 42);
        expected[3] = 42;
        assert_eq!(first(&tape, "a", 9), expected);
        assert_eq!(first(&tape, "b", 9), first(&Tape::new(1), "b", 9));
    }

    #[test]
    fn fault_streams_belong_to_the_fault_topic_whatever_their_name() {
        for name in ["sched", "sdk/moves", "storm/gusts"] {
            assert_eq!(fault_stream(name), format!("fault/{name}"));
            assert_eq!(StreamTopic::of(&fault_stream(name)), StreamTopic::Faults);
        }
    }

    #[test]
    fn hints_affect_no_stream_and_survive_reseeding() {
        let mut tape = Tape::new(1);
        (tape.hints.dense, tape.hints.steps) = (true, Some(7));
        let hints = tape.hints.clone();
        assert_eq!(first(&tape, "a", 4), first(&Tape::new(1), "a", 4));
        tape.reseed(StreamTopic::Schedule, 2);
        assert_eq!(tape.hints, hints);
    }

    #[test]
    fn streams_differ_by_name_and_by_seed() {
        let tape = Tape::new(1);
        assert_ne!(first(&tape, "a", 8), first(&tape, "b", 8));
        assert_ne!(first(&tape, "a", 8), first(&Tape::new(2), "a", 8));
    }

    #[test]
    fn reseeding_a_topic_leaves_the_others_alone() {
        let streams = [
            ("fault/every 4s kill", StreamTopic::Faults),
            ("net/sched/n1->n2/loss", StreamTopic::Faults),
            ("n1/disk0/faults", StreamTopic::Faults),
            ("n1/power-loss", StreamTopic::Faults),
            ("n1#2/rdrand", StreamTopic::Inputs),
            ("n1/entropy", StreamTopic::Inputs),
            ("n1/boot-seed", StreamTopic::Inputs),
            ("n1/sdk/moves", StreamTopic::Inputs),
            ("n1/sched/pick", StreamTopic::Schedule),
        ];
        let plain = Tape::new(4);
        for topic in StreamTopic::ALL {
            let mut other = plain.clone();
            other.reseed(topic, 5);
            for (name, own) in streams {
                let changed = first(&plain, name, 4) != first(&other, name, 4);
                assert_eq!(changed, own == topic, "{name} with other {topic:?}");
            }
        }
    }

    #[test]
    fn the_boot_seed_applies_until_it_is_removed() {
        let mut tape = Tape::new(4);
        tape.set_boot_seed(9);
        tape.reseed(StreamTopic::Inputs, 5);
        tape.set("n1/disk0/faults", 2, 1);
        let later = tape.without_boot_seed();
        let names = ["n1/disk0/faults", "n1/sdk/moves", "n1/sched/pick"];
        let drawn = |tape: &Tape| names.map(|name| first(tape, name, 4));
        let mut plain = Tape::new(9);
        plain.set("n1/disk0/faults", 2, 1);
        assert_eq!((drawn(&tape), &tape.boot_tape()), (drawn(&plain), &plain));
        let mut plain = Tape::new(4);
        plain.reseed(StreamTopic::Inputs, 5);
        plain.set("n1/disk0/faults", 2, 1);
        assert_eq!(later, plain);
        assert!(tape.has_boot_seed() && !later.has_boot_seed());
        assert_eq!((tape.seed(), later.seed()), (4, 4));
    }

    #[test]
    fn drawing_from_one_stream_does_not_shift_another() {
        let tape = Tape::new(7);
        let alone = first(&tape, "a", 16);
        let (mut a, mut b) = (tape.stream("a"), tape.stream("b"));
        let interleaved: Vec<u64> = (0..16)
            .map(|round| {
                (0..round).map(|_| b.any()).for_each(drop);
                a.any()
            })
            .collect();
        assert_eq!(alone, interleaved);
    }

    #[test]
    fn the_sequence_is_pinned() {
        let mut stream = Tape::new(42).stream("pin");
        let drawn: Vec<u64> = (0..4).map(|_| stream.range(1, 1000)).collect();
        assert_eq!(
            drawn, PINNED,
            "recordings of older versions would no longer replay"
        );
    }

    const PINNED: [u64; 4] = [393, 469, 760, 93];

    #[test]
    fn an_override_changes_its_decision_and_no_other() {
        let mut tape = Tape::new(3);
        let plain = first(&tape, "s", 100);
        tape.set("s", 17, 5);
        let edited = first(&tape, "s", 100);
        assert_eq!(edited[17], 5);
        for (index, (a, b)) in plain.iter().zip(&edited).enumerate() {
            assert!(a == b || index == 17, "decision {index} was shifted");
        }
        tape.unset("s", 17);
        assert_eq!(tape, Tape::new(3));
    }

    #[test]
    fn an_override_is_the_value_itself_and_is_kept_inside_the_range() {
        let mut tape = Tape::new(3);
        tape.set("s", 0, 150);
        tape.set("s", 1, 9);
        tape.set("s", 2, 1_000_000);
        let mut stream = tape.stream("s");
        assert_eq!(stream.range(100, 200), 150);
        assert_eq!(stream.range(100, 200), 100);
        assert_eq!(stream.range(100, 200), 200);
    }

    #[test]
    fn a_decision_does_not_depend_on_the_ranges_of_earlier_ones() {
        // About half of all draws below this bound are rejected at least once.
        let awkward = (1 << 63) + 1;
        let tape = Tape::new(11);
        let (mut plain, mut rejecting) = (tape.stream("s"), tape.stream("s"));
        for _ in 0..64 {
            plain.any();
            assert!(rejecting.below(awkward) < awkward);
        }
        assert_eq!(plain.any(), rejecting.any());
    }

    #[test]
    fn small_ranges_are_even() {
        let mut stream = Tape::new(5).stream("dice");
        let mut counts = [0u32; 6];
        for _ in 0..60_000 {
            counts[stream.below(6) as usize] += 1;
        }
        assert!(
            counts.iter().all(|count| (9_500..10_500).contains(count)),
            "{counts:?}"
        );
    }

    #[test]
    fn resume_continues_at_the_saved_position() {
        let tape = Tape::new(9);
        let mut stream = tape.stream("s");
        (0..37).map(|_| stream.below(1000)).for_each(drop);
        let saved = stream.state().clone();
        let rest: Vec<u64> = (0..50).map(|_| stream.any()).collect();
        let mut resumed = tape.resume(&saved);
        assert_eq!(rest, (0..50).map(|_| resumed.any()).collect::<Vec<_>>());
    }

    #[test]
    fn degenerate_ranges_give_their_only_number() {
        let mut stream = Tape::new(0).stream("s");
        assert_eq!(stream.below(0), 0);
        assert_eq!(stream.range(8, 8), 8);
        assert_eq!(stream.range(8, 3), 8);
        assert_eq!(stream.state().next, 3);
    }
}
