//! Compiled code that a world leaves to the next one, which mostly runs the same guests. It has no effect on
//! results.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_x86::CodeStore;

/// Worlds that run side by side each have their own code, so that they need not wait for each other, as
/// long as they are no more than these: memory for code has an end.
const APART: usize = 8;

/// The code of worlds that there are or were.
#[derive(Default)]
pub(super) struct Stores(Mutex<Vec<Arc<CodeStore>>>);

/// Where the exact engine keeps the compiled code of a world.
#[derive(Default)]
pub(super) struct Code {
    store: CodeStore,
    /// The same among [`Stores`], which counts who uses it.
    _lent: Option<Arc<CodeStore>>,
}

impl Code {
    /// Code that is made as that of `new` is: that of the world `beside` it, one of `stores`, or else `new`.
    pub fn like(new: CodeStore, beside: Option<&CodeStore>, stores: Option<&Stores>) -> Self {
        let making = |store: &CodeStore| (store.covered(), store.has_pauses());
        let fits = |store: &CodeStore| making(store) == making(&new);
        let beside = beside.filter(|beside| fits(beside));
        let lent = stores.filter(|_| beside.is_none()).map(|stores| {
            let mut all = stores.0.lock().unwrap_or_else(PoisonError::into_inner);
            let fitting = all.iter().filter(|store| fits(store));
            match fitting.min_by_key(|store| Arc::strong_count(store)) {
                Some(store) if Arc::strong_count(store) == 1 || all.len() >= APART => {
                    Arc::clone(store)
                }
                _ => Arc::clone(all.push_mut(Arc::new(new.clone()))),
            }
        });
        let store = beside
            .or(lent.as_deref())
            .map_or(new, CodeStore::for_others);
        Self { store, _lent: lent }
    }
}

impl Deref for Code {
    type Target = CodeStore;

    fn deref(&self) -> &CodeStore {
        &self.store
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_x86::CodeCache;
    use chaosrun_x86::Covered::{Nothing, Programs};

    use super::*;

    #[test]
    fn code_goes_to_the_next_world_that_makes_it_alike_once_its_own_is_gone() {
        let left = Stores::default();
        let code = |coverage| Code::like(CodeStore::new(coverage, false), None, Some(&left));
        let (first, mut cache) = (code(Nothing), CodeCache::new());
        cache.share(&first);
        assert!(!cache.is_of(&code(Nothing)));
        drop(first);
        assert!(!cache.is_of(&code(Programs)));
        assert!(cache.is_of(&code(Nothing)));
        let many: Vec<Code> = (0..3 * APART).map(|_| code(Nothing)).collect();
        assert!(many.iter().filter(|code| cache.is_of(code)).count() >= 3);
    }
}
