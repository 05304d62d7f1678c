//! The checkers of `custom` properties, which a program registers before it runs scenarios.
//!
//! A plan names its custom checkers, so they apply to searches, minimization and replays too, and a program
//! that lacks one gets an inconclusive result.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use super::check_result::CheckResult;
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::Observation;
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
    Some(Box::new(CustomChecker {
        property: property.to_owned(),
        inner: factories.get(name)?(property),
    }))
}

/// Ensures that a user's checker has a result, so that its property cannot vanish from a passing report.
#[derive(Clone)]
struct CustomChecker {
    property: String,
    inner: Box<dyn Checker>,
}

impl Checker for CustomChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        self.inner.observe(observation);
    }

    fn line(&mut self, line: &ConsoleLine<'_>) {
        self.inner.line(line);
    }

    fn advance(&mut self, now_ns: u64) {
        self.inner.advance(now_ns);
    }

    fn has_failed(&self) -> bool {
        self.inner.has_failed()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let mut results = self.inner.finish(end);
        if results.is_empty() {
            let reason = "the checker returned no result";
            results.push(CheckResult::inconclusive(
                &self.property,
                PropertyKind::Always,
                reason,
            ));
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Verdict;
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
