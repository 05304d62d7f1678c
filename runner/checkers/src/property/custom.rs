//! The checkers of `custom` properties, which a program registers before it runs scenarios.
//!
//! A plan names its custom checkers, so they apply to searches, minimization and replays too, and a program
//! that lacks one gets an inconclusive result.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use super::amended::AmendedChecker;
use super::check_result::CheckResult;
use super::checker::Checker;
use crate::outcome::PropertyKind;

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
    let inner = factories.get(name)?(property);
    // Otherwise the property could vanish from a passing report.
    let reason = "the checker returned no result";
    let silent = CheckResult::inconclusive(property, PropertyKind::Always, reason);
    let amend = Arc::new(move |results: &mut Vec<CheckResult>| {
        results.extend(results.is_empty().then(|| silent.clone()));
    });
    Some(Box::new(AmendedChecker { inner, amend }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Verdict;
    use crate::property::RunEnd;
    use crate::property::replication::ReplicationChecker;

    #[test]
    fn a_checker_without_a_result_is_inconclusive() {
        // This checker has no result until a client names its replicas.
        register_checker("silent", |_| ReplicationChecker::default());
        let results = create("silent", "custom: silent")
            .unwrap()
            .finish(&RunEnd::completed(1));
        assert_eq!(results[0].verdict, Verdict::Inconclusive);
    }
}
