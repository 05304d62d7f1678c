//! The frontier of the linearizability search for a register: the configurations (a value, and the
//! pending operations that have taken effect) that are still possible, pruned by dominance.

use std::collections::BTreeMap;

use super::instances::{EventIndex, ValueInstance};

/// Maximum number of concurrently pending operations with a known outcome.
pub const MAX_OPEN: usize = 256;

const WORDS: usize = MAX_OPEN / 64;

/// A bit set of slots. Each pending operation occupies one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotSet([u64; WORDS]);

impl SlotSet {
    /// Whether `slot` is in the set.
    #[must_use]
    pub const fn contains(&self, slot: usize) -> bool {
        self.0[slot / 64] >> (slot % 64) & 1 == 1
    }

    /// The set with `slot` added.
    #[must_use]
    pub const fn with(mut self, slot: usize) -> Self {
        self.0[slot / 64] |= 1 << (slot % 64);
        self
    }

    /// The set with `slot` removed.
    #[must_use]
    pub const fn without(mut self, slot: usize) -> Self {
        self.0[slot / 64] &= !(1 << (slot % 64));
        self
    }

    /// Set difference.
    #[must_use]
    pub fn minus(mut self, other: &Self) -> Self {
        for (word, other) in self.0.iter_mut().zip(other.0) {
            *word &= !other;
        }
        self
    }

    /// Set union.
    #[must_use]
    pub fn plus(mut self, other: &Self) -> Self {
        for (word, other) in self.0.iter_mut().zip(other.0) {
            *word |= other;
        }
        self
    }

    /// The number of slots in the set.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    /// Iterates over the slots in ascending order.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().enumerate().flat_map(|(at, mut word)| {
            std::iter::from_fn(move || {
                let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
                word &= word - 1;
                Some(at * 64 + bit)
            })
        })
    }
}

/// The number of optional operations used from each class, as sorted (class, count) pairs. Unused
/// classes are omitted.
pub type OptionalUses = Vec<(u32, u32)>;

/// One possible state of the register and its pending operations.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegisterConfig {
    /// The register's value.
    pub value: ValueInstance,
    /// The time at which the last unconditional write took effect, or 0. An operation that was
    /// pending then and has not taken effect can still be linearized before that write.
    pub since: EventIndex,
    /// The pending operations that have taken effect.
    pub done: SlotSet,
    /// The optional operations that have taken effect.
    pub used: OptionalUses,
}

/// The part of the dominance test between two configurations that depends on the pending
/// operations.
pub trait DominanceOrder {
    /// Whether the operations in `slots` can all be linearized before `since` without any
    /// observable effect.
    fn are_free(&self, slots: SlotSet, since: EventIndex) -> bool;
    /// Whether nothing could be gained by delaying the operations in `slots`, given that those in
    /// `done` have taken effect.
    fn are_useless(&self, slots: SlotSet, done: &SlotSet) -> bool;
}

/// A set of configurations, grouped by value, in which none dominates another.
#[derive(Debug, Clone, Default)]
pub struct ConfigFrontier {
    by_value: BTreeMap<ValueInstance, Vec<RegisterConfig>>,
    count: usize,
}

impl ConfigFrontier {
    /// Adds a configuration unless an existing one dominates it. Returns whether it was added, and
    /// adds the cost to `work`.
    pub fn insert(
        &mut self,
        new: RegisterConfig,
        order: &impl DominanceOrder,
        work: &mut u64,
    ) -> bool {
        let same = self.by_value.entry(new.value).or_default();
        *work += same.len() as u64 / 8 + 1;
        if same.iter().any(|old| dominates(old, &new, order)) {
            return false;
        }
        let before = same.len();
        same.retain(|old| !dominates(&new, old, order));
        self.count = self.count + 1 + same.len() - before;
        same.push(new);
        true
    }

    /// The number of configurations.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Whether no configuration is left.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The distinct values, in ascending order.
    pub fn values(&self) -> impl Iterator<Item = ValueInstance> {
        self.by_value.keys().copied()
    }

    /// All configurations, in a deterministic order.
    pub fn into_configs(self) -> impl Iterator<Item = RegisterConfig> {
        self.by_value.into_values().flatten()
    }

    /// Keeps about `keep` configurations, the same number for each value. Prefers those that have
    /// applied the fewest optional and pending operations.
    pub fn truncate(&mut self, keep: usize) {
        let each = (keep / self.by_value.len().max(1)).max(1);
        self.count = 0;
        for configs in self.by_value.values_mut() {
            configs.sort_by_cached_key(|config| {
                let used: u32 = config.used.iter().map(|(_, count)| count).sum();
                (used, config.done.count(), std::cmp::Reverse(config.since))
            });
            configs.truncate(each);
            self.count += configs.len();
        }
    }
}

/// Whether every continuation of `second` is also possible from `first`.
fn dominates(first: &RegisterConfig, second: &RegisterConfig, order: &impl DominanceOrder) -> bool {
    first.since >= second.since
        && is_at_most(&first.used, &second.used)
        && order.are_free(second.done.minus(&first.done), first.since)
        && order.are_useless(first.done.minus(&second.done), &first.done)
}

/// Whether `first` uses no more operations of any class than `second`.
fn is_at_most(first: &OptionalUses, second: &OptionalUses) -> bool {
    first.iter().all(|(class, count)| {
        let at = second.binary_search_by_key(class, |(class, _)| *class);
        at.is_ok_and(|at| *count <= second[at].1)
    })
}
