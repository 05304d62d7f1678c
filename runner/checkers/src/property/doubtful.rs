//! Keeps a console pattern that draws a warning from making its property pass.

use chaosrun_language::plan::property::{PropertyCheck, PropertySubject};
use chaosrun_language::plan::{PatternDoubt, pattern_doubt};

use super::check_result::CheckResult;
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::Observation;
use crate::outcome::Verdict;

/// Returns `inner`, or a checker that never passes if the mistake in the pattern would explain a pass.
pub(super) fn distrust(
    inner: Box<dyn Checker>,
    check: &PropertyCheck,
    subject: &PropertySubject,
) -> Box<dyn Checker> {
    let PropertySubject::Console { pattern, .. } = subject else {
        return inner;
    };
    match (
        pattern_doubt(pattern),
        matches!(check, PropertyCheck::Never { .. }),
    ) {
        (Some(PatternDoubt::MatchesTooLittle(warning)), true)
        | (Some(PatternDoubt::MatchesTooMuch(warning)), false) => {
            Box::new(DoubtfulChecker { inner, warning })
        }
        _ => inner,
    }
}

#[derive(Clone)]
struct DoubtfulChecker {
    inner: Box<dyn Checker>,
    warning: String,
}

impl Checker for DoubtfulChecker {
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
        for result in results.iter_mut().filter(|it| it.verdict == Verdict::Pass) {
            (result.verdict, result.reason) = (Verdict::Inconclusive, self.warning.clone());
        }
        results
    }
}
