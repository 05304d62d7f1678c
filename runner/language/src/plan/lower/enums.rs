//! From the words of the vocabulary to enums, so that lowering can match exhaustively.

use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use crate::scenario::block::ScenarioBlock;

/// The variant that a word of the vocabulary names.
///
/// # Panics
/// The vocabulary has a word that `T` lacks. Input can't cause this, since all other words are refused when
/// a scenario is loaded, and the tests lower every word.
pub(super) fn variant<T: DeserializeOwned>(word: &str) -> T {
    T::deserialize(StrDeserializer::<Error>::new(word))
        .unwrap_or_else(|e| panic!("the vocabulary and the plan disagree: {e}"))
}

/// The variant that a key chooses, or its default. `None` if it has neither, or if its value is invalid,
/// which has been reported.
pub(super) fn choice<T: DeserializeOwned>(block: &ScenarioBlock, key: &str) -> Option<T> {
    block.text(key).map(variant)
}
