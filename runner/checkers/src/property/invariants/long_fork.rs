//! The `long-fork` model: each key is written once and read together with the rest of its group. If all
//! clients see the writes in one order, the sets of written keys that they read form a chain.

use std::collections::{BTreeMap, BTreeSet};

use super::{Invariant, ObjectCheck};
use crate::property::transactions::txn::{JsonInterner, TxnModel, parse_as};

pub(crate) static LONG_FORK: Invariant = Invariant {
    operations: &["read", "write", "txn"],
    check,
    holds: "all reads agreed on the order of the writes",
    untested: "no two reads of a group saw a write",
};

fn check(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let mut names = JsonInterner::default();
    let (mut written, mut values) = (BTreeSet::new(), BTreeMap::new());
    let mut groups: BTreeMap<BTreeSet<u32>, Vec<_>> = BTreeMap::new();
    for &operation in object.operations {
        let txn = parse_as(TxnModel::Register, operation.index, &operation, &mut names)?;
        let seen: BTreeMap<u32, u32> = txn
            .reads()
            .filter_map(|(key, list)| Some((key, *list.first()?)))
            .collect();
        if txn.appends().any(|(key, _)| !written.insert(key))
            || seen
                .iter()
                .any(|(key, value)| values.entry(*key).or_insert(*value) != value)
        {
            return Err(operation.malformed("each key must be written only once"));
        }
        // A transaction sees its own writes early, which is no fork.
        if txn.appends().next().is_some() && txn.reads().next().is_some() {
            return Err(operation.malformed("a transaction must either read or write"));
        }
        if operation.is_ok() && !seen.is_empty() {
            let keys = txn.reads().map(|(key, _)| key).collect();
            groups.entry(keys).or_default().push((seen, operation));
        }
    }
    for (keys, reads) in &mut groups {
        object.is_tested |= keys.len() > 1 && reads.len() > 1;
        reads.sort_by_cached_key(|(seen, _)| seen.len());
        for pair in reads.windows(2) {
            let only_in = |at: usize| {
                pair[at]
                    .0
                    .keys()
                    .find(|key| !pair[1 - at].0.contains_key(key))
            };
            if let (Some(first), Some(second)) = (only_in(0), only_in(1)) {
                let why = format!(
                    "one read saw the write to key {} but not to key {}, and another saw the opposite",
                    names.text(*first),
                    names.text(*second)
                );
                object.report("long fork", why, &[pair[0].1, pair[1].1]);
            }
        }
    }
    let mut grouped = BTreeSet::new();
    match groups.keys().flatten().find(|key| !grouped.insert(*key)) {
        Some(key) => Err(format!(
            "key {} is read in more than one group of keys",
            names.text(*key)
        )),
        None => Ok(()),
    }
}
