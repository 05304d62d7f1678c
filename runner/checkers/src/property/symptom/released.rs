//! The symptoms of the results that releases up to eecdd3a2 have stored, which have a reason but no cause.

use super::{LAST_WORDS, MAX_LINE_BYTES};
use crate::outcome::cause::exception_class;
use crate::outcome::finding::TEST_MESSAGE;
use crate::outcome::signature::short_template;
use crate::outcome::text::clip;
use crate::outcome::{FindingKind, PropertyKind, PropertyOrigin};
use crate::property::check_result::CheckResult;
use crate::property::pattern::without_colors;

/// Whether it reports that a program ended or did not come back, without quoting a cause.
fn is_about_a_program(result: &CheckResult) -> bool {
    match result.kind {
        PropertyKind::ExitCode => true,
        PropertyKind::NoPanic => result.reason.contains(" signal "),
        PropertyKind::Liveness => result.origin == PropertyOrigin::BuiltIn,
        _ => false,
    }
}

pub(super) fn symptom(result: &CheckResult) -> String {
    if let Some(message) = result.evidence_text(TEST_MESSAGE) {
        return exception_class(message).unwrap_or_default();
    }
    if result.failure == Some(FindingKind::Panic)
        && let Some((_, location)) = result.reason.split_once(" panicked at ")
    {
        return format!(
            "panic at {}",
            clip(location.trim_end_matches(':'), MAX_LINE_BYTES)
        );
    }
    let reason = result
        .reason
        .split_once(" without faults, ")
        .map_or(&*result.reason, |(_, rest)| rest);
    let reason = reason
        .split_once(": it failed ")
        .map_or(reason, |(start, _)| start);
    let node = result.at.as_ref().and_then(|moment| moment.node.as_ref());
    let reason = node.map_or(reason.to_owned(), |node| {
        reason
            .replacen(&format!(" on {node}"), "", 1)
            .replacen(&format!(" of {node}"), "", 1)
    });
    if is_about_a_program(result) && node.is_some() {
        let reason = clip(&reason, MAX_LINE_BYTES);
        return match result.evidence_text(LAST_WORDS) {
            Some(words) => format!("{reason}: {}", short_template(words)),
            None => reason,
        };
    }
    match (result.kind, result.evidence_text("console")) {
        (PropertyKind::NoPanic, _) => short_template(&reason),
        (PropertyKind::Never, Some(line)) => short_template(&without_colors(line)),
        _ => String::new(),
    }
}
