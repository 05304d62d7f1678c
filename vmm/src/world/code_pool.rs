//! A pool of JIT code stores, so that a simulated cluster (a *world*) reuses the code compiled by
//! earlier ones, which usually ran the same guests. It affects speed only.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_x86::CodeStore;

/// Concurrent worlds get separate stores, to avoid lock contention, until there are this many.
/// Beyond that they share, because code memory is limited.
const STORES_MAX: usize = 8;

/// The code stores of current and dropped worlds.
#[derive(Default)]
pub(super) struct CodeStorePool(Mutex<Vec<Arc<CodeStore>>>);

/// A world's handle on a JIT code store.
#[derive(Default)]
pub(super) struct CodeLease {
    store: CodeStore,
    /// The store's entry in the [`CodeStorePool`], whose reference count is the number of users.
    _lent: Option<Arc<CodeStore>>,
}

impl CodeLease {
    /// Leases a store with the same coverage and preemption settings as `new`: the `parent` world's
    /// if it matches, else one from the pool, else `new` itself.
    pub fn acquire(
        new: CodeStore,
        parent: Option<&CodeStore>,
        pool: Option<&CodeStorePool>,
    ) -> Self {
        let fits = |store: &CodeStore| store.suits(&new);
        let parent = parent.filter(|parent| fits(parent));
        let lent = pool.filter(|_| parent.is_none()).map(|pool| {
            let mut all = pool.0.lock().unwrap_or_else(PoisonError::into_inner);
            let constraints = all.iter().filter(|store| fits(store));
            match constraints.min_by_key(|store| Arc::strong_count(store)) {
                Some(store) if Arc::strong_count(store) == 1 || all.len() >= STORES_MAX => {
                    Arc::clone(store)
                }
                _ => Arc::clone(all.push_mut(Arc::new(new.clone()))),
            }
        });
        let store = parent
            .or(lent.as_deref())
            .map(|store| store.in_place_of(&new));
        let store = store.unwrap_or(new);
        Self { store, _lent: lent }
    }
}

impl Deref for CodeLease {
    type Target = CodeStore;

    fn deref(&self) -> &CodeStore {
        &self.store
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_x86::CodeCache;
    use chaosrun_x86::CoverageScope::{Nothing, Programs};

    use super::*;

    #[test]
    fn a_released_store_goes_to_the_next_compatible_world() {
        let left = CodeStorePool::default();
        let code =
            |coverage| CodeLease::acquire(CodeStore::new(coverage, false), None, Some(&left));
        let (first, mut cache) = (code(Nothing), CodeCache::new());
        cache.share(&first);
        assert!(!cache.is_backed_by(&code(Nothing)));
        drop(first);
        assert!(!cache.is_backed_by(&code(Programs)));
        assert!(cache.is_backed_by(&code(Nothing)));
        let many: Vec<CodeLease> = (0..3 * STORES_MAX).map(|_| code(Nothing)).collect();
        assert!(many.iter().filter(|code| cache.is_backed_by(code)).count() >= 3);
    }
}
