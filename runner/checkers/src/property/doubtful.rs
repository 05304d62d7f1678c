//! Keeps a console pattern that draws a warning from making its property pass.

use std::sync::Arc;

use chaosrun_language::plan::property::{PropertyCheck, PropertySubject};
use chaosrun_language::plan::{PatternDoubt, pattern_doubt};

use super::amended::AmendedChecker;
use super::check_result::CheckResult;
use super::checker::Checker;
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
            let amend = Arc::new(move |results: &mut Vec<CheckResult>| {
                for result in results.iter_mut().filter(|it| it.verdict == Verdict::Pass) {
                    (result.verdict, result.reason) = (Verdict::Inconclusive, warning.clone());
                }
            });
            Box::new(AmendedChecker { inner, amend })
        }
        _ => inner,
    }
}
