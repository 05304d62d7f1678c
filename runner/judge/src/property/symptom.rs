//! Symptoms: the part of a failure's signature that does not depend on its faults.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use super::check_result::CheckResult;
use super::checker::ConsoleLine;
use super::observation::{InitObservation, NodeChange, Observation, ObservationKind, RunPhase};
use super::pattern::without_colors;
use crate::outcome::excerpt::is_boot_noise;
use crate::outcome::signature::{other_symptoms, short_template};
use crate::outcome::text::clip;
use crate::outcome::{FindingKind, PropertyKind, PropertyOrigin};

const LAST_WORDS: &str = "last words";
/// The lines of one error, such as a message and its stack trace, are at most this far apart.
pub(super) const BURST_NS: u64 = 100_000_000;
const MAX_LINE_BYTES: usize = 400;

static ERROR_WORD: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("(?i-u)error|fatal|panic|fail|corrupt|assert|abort|exception|cannot|unable|invalid")
        .expect("the pattern is valid")
});

static LOWER_LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i-u)\b(warn|warning|notice|info|debug)\b").expect("the pattern is valid")
});

/// Whether a line reports an error. A warning that mentions one would give different bugs the same symptom.
pub(super) fn is_error(line: &str) -> bool {
    let word = ERROR_WORD.find(line);
    word.is_some_and(|word| {
        LOWER_LEVEL
            .find(line)
            .is_none_or(|level| word.start() < level.start())
    })
}

/// Whether a line of a console is an error of a program's.
#[doc(hidden)]
pub fn is_error_line(line: &str) -> bool {
    is_error(line) && !is_boot_noise(line)
}

/// The end of one node's console.
#[derive(Debug, Clone, Default)]
struct ConsoleEnd {
    /// The first error line of the last burst of output, with its time.
    error: Option<(u64, String)>,
    /// The next error line of that burst, which often names the exception.
    next_error: Option<String>,
    last: String,
}

/// What each node has printed last since a fault stopped it, which often says why a program gave up.
#[derive(Debug, Clone, Default)]
pub(super) struct LastWords(BTreeMap<String, ConsoleEnd>);

impl LastWords {
    pub fn observe(&mut self, observation: &Observation<'_>) {
        match (&observation.kind, observation.node) {
            (ObservationKind::Phase(RunPhase::Ready), _) => self.0.clear(),
            (
                ObservationKind::Node(NodeChange::Crashed | NodeChange::Restarted)
                | ObservationKind::Init(InitObservation::Ended { by_fault: true, .. }),
                Some(node),
            ) => _ = self.0.remove(node),
            _ => {}
        }
    }

    pub fn line(&mut self, line: &ConsoleLine<'_>) {
        if !line.ended || line.continued || line.text.trim().is_empty() || is_boot_noise(line.text)
        {
            return;
        }
        let text = clip(without_colors(line.text).trim(), MAX_LINE_BYTES);
        let end = self.0.entry(line.node.to_owned()).or_default();
        end.error
            .take_if(|(time_ns, _)| line.time_ns.saturating_sub(*time_ns) > BURST_NS);
        if end.error.is_none() && is_error(&text) {
            (end.error, end.next_error) = (Some((line.time_ns, text.clone())), None);
        } else if end.next_error.is_none() && is_error(&text) {
            end.next_error = Some(text.clone());
        }
        end.last = text;
    }

    /// Adds the last words of the result's node to a failure that is about a program's end.
    pub fn attach_to(&self, result: CheckResult) -> CheckResult {
        let node = result
            .moment
            .as_ref()
            .and_then(|moment| moment.node.as_ref());
        let end = node.and_then(|node| self.0.get(node));
        let Some(end) = end.filter(|_| result.is_violated() && result.is_about_a_program()) else {
            return result;
        };
        match &end.error {
            Some((_, error)) => end
                .next_error
                .iter()
                .fold(result.evidence(LAST_WORDS, error), |result, next| {
                    result.evidence("next error", next)
                }),
            // A program that is killed or stuck did not choose its last line.
            None if result.reason.contains(" ended with exit code") => {
                result.evidence(LAST_WORDS, &end.last)
            }
            None => result,
        }
    }
}

impl CheckResult {
    fn evidence_text(&self, label: &str) -> Option<&str> {
        Some(
            &self
                .evidence
                .iter()
                .find(|evidence| evidence.label == label)?
                .text,
        )
    }

    /// Whether it reports that a program ended or did not come back, without quoting a cause.
    fn is_about_a_program(&self) -> bool {
        match self.kind {
            PropertyKind::ExitCode => true,
            PropertyKind::NoPanic => self.reason.contains(" signal "),
            PropertyKind::Liveness => self.origin == PropertyOrigin::BuiltIn,
            _ => false,
        }
    }

    /// The reason without the node's name, and without what `services-recover` says about time.
    fn general_reason(&self) -> String {
        let reason = self
            .reason
            .split_once(" without faults, ")
            .map_or(&*self.reason, |(_, rest)| rest);
        let reason = reason
            .split_once(": it failed ")
            .map_or(reason, |(start, _)| start);
        match self.moment.as_ref().and_then(|moment| moment.node.as_ref()) {
            Some(node) => reason.replacen(&format!(" on {node}"), "", 1).replacen(
                &format!(" of {node}"),
                "",
                1,
            ),
            None => reason.to_owned(),
        }
    }

    /// The symptoms of the property's other failures in this run.
    #[doc(hidden)]
    pub fn other_symptoms(&self) -> impl Iterator<Item = &str> {
        other_symptoms(&self.evidence).map(|(symptom, _)| symptom)
    }

    /// How the property failed, in words that are equal whenever the same bug shows in the same way.
    #[doc(hidden)]
    pub fn symptom(&self) -> String {
        if let Some(anomaly) = self.evidence_text("anomaly") {
            return anomaly.to_owned();
        }
        if let Some(message) = self.evidence_text(crate::outcome::finding::TEST_MESSAGE) {
            return super::suite::symptom(message);
        }
        if self.failure == Some(FindingKind::Panic)
            && let Some((_, location)) = self.reason.split_once(" panicked at ")
        {
            return format!(
                "panic at {}",
                clip(location.trim_end_matches(':'), MAX_LINE_BYTES)
            );
        }
        if self.is_about_a_program()
            && self
                .moment
                .as_ref()
                .is_some_and(|moment| moment.node.is_some())
        {
            // Exit codes and signals are kept, although they are numbers.
            let reason = clip(&self.general_reason(), MAX_LINE_BYTES);
            return match self.evidence_text(LAST_WORDS) {
                Some(words) => format!("{reason}: {}", short_template(words)),
                None => reason,
            };
        }
        match (self.kind, self.evidence_text("console")) {
            (PropertyKind::NoPanic, _) => short_template(&self.general_reason()),
            (PropertyKind::Never, Some(line)) => short_template(&without_colors(line)),
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use chaosrun_language::plan::{NameOnlyResolver, compile_all};
    use chaosrun_language::scenario::{load_text, source::ScenarioSyntax};

    use super::*;
    use crate::property::observation::ProcessExitStatus;
    use crate::property::{Checkers, RunEnd};

    /// The symptom of `property` after `node` prints `before`, exits, and prints something else.
    fn symptom(property: &str, node: &str, before: &[(u64, &str)]) -> String {
        violation(property, node, before).symptom()
    }

    fn violation(property: &str, node: &str, before: &[(u64, &str)]) -> CheckResult {
        let text = format!(
            r#"scenario s schema=1 {{ guest db binary=db; node n replicas=2 {{ guest db }}
            properties {{ {property} }}; run duration="9s" }}"#
        );
        let mut loaded = load_text(&text, ScenarioSyntax::Kdl, "s.kdl", Path::new("."));
        let mut checkers =
            Checkers::new(&compile_all(&mut loaded, &NameOnlyResolver).remove(0).plan);
        let print = |line: &str| ObservationKind::Console(format!("{line}\n").into_bytes());
        let exit = ObservationKind::Init(InitObservation::Ended {
            process: "db".to_owned(),
            pid: 7,
            status: ProcessExitStatus::Code(3),
            by_fault: false,
        });
        let lines = before.iter().map(|(ms, line)| (*ms, print(line)));
        for (ms, kind) in lines.chain([(5_000, exit), (6_000, print("error: a later one"))]) {
            checkers.observe(&Observation::of_node(ms, ms * 1_000_000, node, kind));
        }
        let results = checkers.finish(&RunEnd::completed(9_000_000_000));
        results.into_iter().find(CheckResult::is_violated).unwrap()
    }

    #[test]
    fn a_failure_lists_the_later_ones_that_have_other_symptoms() {
        let others = |property, lines: &[(u64, &str)]| {
            Vec::from_iter(
                violation(property, "n1", lines)
                    .other_symptoms()
                    .map(str::to_owned),
            )
        };
        let lines = [
            (1, "BUG cold 1\nBUG lost 2"),
            (2, "BUG cold 3"),
            (3, "BUG lost 4"),
        ];
        assert_eq!(others("never bug console=BUG", &lines), ["BUG lost"]);
        let panics = [
            (1, "thread 'a' panicked at wal.rs:1:5:"),
            (2, "thread 'b' panicked at poisoned.rs:2:5:"),
            (900, "thread 'a' panicked at index.rs:3:5:"),
        ];
        assert_eq!(others("no-panic", &panics), ["panic at index.rs:3:5"]);
        let flood = Vec::from_iter(('a'..='z').map(|letter| format!("BUG {letter}"))).join("\n");
        assert_eq!(others("never bug console=BUG", &[(1, &flood)]).len(), 17);
    }

    #[test]
    fn a_service_that_stays_down_does_not_hide_another() {
        let text = r#"scenario s schema=1 { guest db binary=db { ready port=1 }
            node n replicas=3 { guest db }; properties { service-checks }; run duration="20s" }"#;
        let mut loaded = load_text(text, ScenarioSyntax::Kdl, "s.kdl", Path::new("."));
        let mut checkers =
            Checkers::new(&compile_all(&mut loaded, &NameOnlyResolver).remove(0).plan);
        for (seq, node, line) in [
            (1, "n1", "error: no log"),
            (2, "n2", "error: no log"),
            (3, "n3", "bad error"),
        ] {
            let kind = ObservationKind::Console(format!("{line}\n").into_bytes());
            checkers.observe(&Observation::of_node(seq, seq, node, kind));
        }
        let results = checkers.finish(&RunEnd::completed(20_000_000_000));
        let result = results
            .iter()
            .find(|it| it.name == "services-recover")
            .unwrap();
        assert_eq!(result.symptom(), "db has not started again: error no log");
        assert_eq!(
            Vec::from_iter(result.other_symptoms()),
            ["db has not started again: bad error"]
        );
    }

    #[test]
    fn an_exit_is_known_by_the_first_error_of_its_last_output() {
        let expected = "db ended with exit code 3: FATAL page has a bad checksum";
        for (node, page) in [("n1", 7), ("n2", 4096)] {
            let fatal = format!("12:00:0{page} FATAL page {page} has a bad checksum");
            let lines = [
                (1, "error: no peer yet"),
                (4_990, &*fatal),
                (4_991, "  at fail(db.c)"),
            ];
            assert_eq!(symptom("exit", node, &lines), expected);
        }
        let lines = [
            (1, "error: no peer yet"),
            (4_989, "# WARNING a save may fail"),
            (4_990, "short manifest"),
        ];
        assert_eq!(
            symptom("exit", "n1", &lines),
            "db ended with exit code 3: short manifest"
        );
    }

    #[test]
    fn panics_are_known_by_their_location_and_forbidden_lines_by_their_words() {
        let panic = [(1, "thread 'worker-3' panicked at src/wal.rs:12:5:")];
        assert_eq!(
            symptom("no-panic", "n2", &panic),
            "panic at src/wal.rs:12:5"
        );
        let line = [(1, "BUG: slot 0x1f is in use")];
        assert_eq!(
            symptom("never bug console=BUG", "n1", &line),
            "BUG slot is in use"
        );
    }
}
