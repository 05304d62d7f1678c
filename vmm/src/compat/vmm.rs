//! Deprecated `Tape` methods for the search policy, which belongs to the `chaosrun` crate.

use crate::tape::{StreamTopic, Tape, TapeHints};

impl Tape {
    #[doc(hidden)]
    #[deprecated(note = "use `Tape::reseed` and `Tape::set_hints`")]
    pub fn sow(&mut self, topic: StreamTopic, seed: u64) {
        self.reseed(topic, seed);
        if topic == StreamTopic::Schedule {
            self.set_hints(TapeHints {
                steps: None,
                ..self.hints()
            });
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_steps(&mut self, steps: u32) {
        self.set_hints(TapeHints {
            steps: Some(steps),
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::seed_of` and `Tape::hints`")]
    pub fn turns(&self) -> (u64, Option<u32>) {
        (self.seed_of(StreamTopic::Schedule), self.hints().steps)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_storms(&mut self, storms: bool) {
        self.set_hints(TapeHints {
            storms,
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::hints`")]
    pub fn has_storms(&self) -> bool {
        self.hints().storms
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_ambushes(&mut self, ambushes: bool) {
        self.set_hints(TapeHints {
            ambushes,
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::hints`")]
    pub fn has_ambushes(&self) -> bool {
        self.hints().ambushes
    }
}
