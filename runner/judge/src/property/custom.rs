//! The checkers of `custom` properties, which a program registers before it runs scenarios.
//!
//! A plan names its custom checkers, so they apply to searches, minimization and replays too, and a program
//! that lacks one gets an inconclusive result.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use super::checker::Checker;

type CheckerFactory = Box<dyn Fn(&str) -> Box<dyn Checker> + Send + Sync>;

static FACTORIES: RwLock<BTreeMap<String, CheckerFactory>> = RwLock::new(BTreeMap::new());

/// Defines the property `custom "name"` for this process, replacing any earlier definition. `create` is
/// called for each run, with the name under which the checker should report its result.
pub fn register_checker<C: Checker + 'static>(
    name: &str,
    create: impl Fn(&str) -> C + Send + Sync + 'static,
) {
    let mut factories = FACTORIES.write().unwrap_or_else(PoisonError::into_inner);
    factories.insert(
        name.to_owned(),
        Box::new(move |property| Box::new(create(property))),
    );
}

pub(super) fn create(name: &str, property: &str) -> Option<Box<dyn Checker>> {
    let factories = FACTORIES.read().unwrap_or_else(PoisonError::into_inner);
    factories.get(name).map(|create| create(property))
}
