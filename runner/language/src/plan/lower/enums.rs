//! Conversion of the keywords that a scenario key accepts into enums, so that the plan compiler can
//! match on them exhaustively.

use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use crate::scenario::block::ScenarioBlock;

/// Returns the enum variant that a vocabulary word names.
///
/// # Panics
/// If the vocabulary has a word that `T` lacks. User input can't cause this, because loading
/// rejects unknown words and the tests lower every known word.
pub(super) fn variant<T: DeserializeOwned>(word: &str) -> T {
    T::deserialize(StrDeserializer::<Error>::new(word))
        .unwrap_or_else(|e| panic!("the vocabulary and the plan disagree: {e}"))
}

/// Returns the enum variant for a key's value or default. Returns `None` if it has neither, or if
/// the value is invalid and has been reported.
pub(super) fn choice<T: DeserializeOwned>(block: &ScenarioBlock, key: &str) -> Option<T> {
    block.text(key).map(variant)
}
