//! The differences between machine models, as one table of named rules.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! A machine model is a numbered version of all behavior that affects a run and is not in its plan. A
//! released model never changes, so a change of behavior is a new [`ModelRule`] of the newest model. Code
//! asks whether a model has a rule, and never compares model numbers.

mod rules;

pub use rules::{GUEST_PROGRAM_CHANGES, ModelRule};

/// The model of a stored file that names none.
pub const FIRST_MODEL: u32 = 1;

/// The model of new runs. `.ci/release --open-model` raises it.
pub const NEWEST_MODEL: u32 = 5;

/// The model of the latest release. A later model may differ between two builds. `.ci/release` raises it.
pub const LAST_RELEASED_MODEL: u32 = 4;

impl ModelRule {
    /// Whether the model with this number has the rule.
    #[inline]
    #[must_use]
    pub const fn applies_to(self, model: u32) -> bool {
        model >= self.since()
    }
}
