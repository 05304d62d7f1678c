//! The `unique-ids` and `fencing-tokens` models: a service never hands out a value twice, and tokens also
//! increase.

use std::collections::BTreeMap;

use super::{IndexedOperation, Invariant, ObjectCheck, find_decrease};
use crate::property::history::abbreviate;

pub(crate) static UNIQUE_IDS: Invariant = Invariant {
    operations: &["generate"],
    check: |object| check_unique(object, &object.completed(&["generate"]), "ID"),
    holds: "all IDs were unique",
    untested: "fewer than two IDs were generated",
};

/// A lease can expire while its holder runs, so this model does not check mutual exclusion.
pub(crate) static FENCING_TOKENS: Invariant = Invariant {
    operations: &["acquire", "release"],
    check: check_tokens,
    holds: "the fencing tokens were unique and increasing",
    untested: "no lock was acquired twice",
};

fn check_unique(
    object: &mut ObjectCheck<'_>,
    issued: &[IndexedOperation<'_>],
    noun: &str,
) -> Result<(), String> {
    object.is_tested |= issued.len() > 1;
    let mut seen = BTreeMap::new();
    for one in issued {
        if one.result.is_null() {
            return Err(one.malformed(&format!("`{}` must return the {noun}", one.f)));
        }
        if let Some(first) = seen.insert(&one.result, *one) {
            let why = format!("{noun} {} was issued twice", abbreviate(&one.result));
            object.report("duplicate", why, &[first, *one]);
        }
    }
    Ok(())
}

fn check_tokens(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let acquired = object.completed(&["acquire"]);
    let tokens = acquired
        .iter()
        .map(|one| Ok((*one, one.integer(&one.result, "a token")?)));
    let tokens: Vec<_> = tokens.collect::<Result<_, String>>()?;
    check_unique(object, &acquired, "token")?;
    if let Some([(earlier, high), (later, low)]) = find_decrease(&tokens)
        && low < high
    {
        let why = format!("token {low} was issued after token {high}");
        object.report("nonmonotonic token", why, &[earlier, later]);
    }
    Ok(())
}
