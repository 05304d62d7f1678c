//! Symptoms: the part of a failure's signature that does not depend on its faults.

mod released;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use super::check_result::CheckResult;
use super::checker::ConsoleLine;
use super::observation::{InitObservation, NodeChange, Observation, ObservationKind, RunPhase};
use super::pattern::without_colors;
use crate::outcome::cause::{FailureCause, ProgramEnd, ProgramFate};
use crate::outcome::excerpt::is_boot_noise;
use crate::outcome::finding::ANOMALY;
use crate::outcome::signature::{other_symptoms, short_template};
use crate::outcome::text::clip;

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
            end.error = Some((line.time_ns, text.clone()));
            end.next_error = None;
        } else if end.next_error.is_none() && is_error(&text) {
            end.next_error = Some(text.clone());
        }
        end.last = text;
    }

    /// Adds the last words of the result's node to a failure that is about a program's end.
    pub fn attach_to(&self, mut result: CheckResult) -> CheckResult {
        let node = result.at.as_ref().and_then(|moment| moment.node.as_ref());
        let (
            Some(end),
            Some(FailureCause::Program {
                fate, last_words, ..
            }),
        ) = (node.and_then(|node| self.0.get(node)), &mut result.cause)
        else {
            return result;
        };
        let (words, next) = match &end.error {
            Some((_, error)) => (error, end.next_error.as_deref()),
            // A program that is killed or stuck did not choose its last line.
            None if matches!(fate, ProgramFate::Ended(ProgramEnd::Code(_))) => (&end.last, None),
            None => return result,
        };
        *last_words = Some(words.clone());
        result
            .evidence(LAST_WORDS, words)
            .evidence("next error", next.unwrap_or_default())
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

    /// Makes the console line in the evidence, if there is one, the cause of a failure.
    pub(super) fn because_of_line(self) -> Self {
        match self
            .evidence_text("console")
            .map(|line| without_colors(line).into_owned())
        {
            Some(line) => self.because(FailureCause::ConsoleLine(line)),
            None => self,
        }
    }

    /// The symptoms of the property's other failures in this run.
    pub fn other_symptoms(&self) -> impl Iterator<Item = &str> {
        other_symptoms(&self.evidence).map(|(symptom, _)| symptom)
    }

    /// How the property failed, in words that are equal whenever the same bug shows in the same way.
    pub fn symptom(&self) -> String {
        match (&self.cause, self.evidence_text(ANOMALY)) {
            // A user's own checker names its anomalies in the evidence.
            (Some(FailureCause::Sole(_)) | None, Some(anomaly)) => anomaly.to_owned(),
            (Some(cause), _) => cause.symptom(),
            (None, None) => released::symptom(self),
        }
    }
}

/// The cause of a command's failure: its `error`, the first error that it printed, and its last line. The
/// first error alone may be one that every recovery logs, and the last line alone one that ends every
/// failure. Also returns the reason.
pub(super) fn command_failure(error: String, output: &str) -> (String, FailureCause) {
    let lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let mut from_panic = lines
        .clone()
        .skip_while(|line| !line.contains(" panicked at "));
    let last = lines.clone().next_back();
    // A traceback ends with its error, and a panic's message follows its location.
    let (cause, ending) = match from_panic.nth(1) {
        Some(message) => (Some(message), None),
        None if output.contains("Traceback (most recent call last)") => (last, None),
        None => (lines.clone().find(|line| is_error(line)).or(last), last),
    };
    let reason = cause.map_or(error.clone(), |line| format!("{error}: {line}"));
    let symptom = short_template(&reason);
    // An indented line belongs to a stack trace or a listing, which vary for one cause.
    let is_indented = output
        .trim_end()
        .lines()
        .next_back()
        .is_some_and(|line| line.starts_with([' ', '\t']));
    match ending
        .filter(|line| !is_indented && Some(short_template(line)) != cause.map(short_template))
    {
        Some(line) => (
            format!("{reason} … {line}"),
            FailureCause::Command(format!("{symptom} … {}", short_template(line))),
        ),
        None => (reason, FailureCause::Command(symptom)),
    }
}

#[cfg(test)]
mod tests {

    use chaosrun_language::plan::sample_plan;

    use super::*;
    use crate::property::observation::ProcessExitStatus;
    use crate::property::{Checkers, RunEnd};

    /// The symptom of `property` after `node` prints `before`, exits, and prints something else.
    fn symptom(property: &str, node: &str, before: &[(u64, &str)]) -> String {
        let result = violation(property, node, before);
        // Stored suppressions have the symptoms that eecdd3a2 took from the reason.
        assert_eq!(result.symptom(), released::symptom(&result));
        result.symptom()
    }

    fn violation(property: &str, node: &str, before: &[(u64, &str)]) -> CheckResult {
        let text = format!(
            r#"scenario s schema=1 {{ guest db binary=db; node n replicas=2 {{ guest db }}
            properties {{ {property} }}; run duration="9s" }}"#
        );
        let mut checkers = Checkers::new(&sample_plan(&text));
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
        assert_eq!(
            others("no-panic", &panics),
            ["panic at index.rs:3:5", "panic at poisoned.rs:2:5"]
        );
        let flood = Vec::from_iter(('a'..='z').map(|letter| format!("BUG {letter}"))).join("\n");
        assert_eq!(others("never bug console=BUG", &[(1, &flood)]).len(), 17);
    }

    #[test]
    fn a_service_that_stays_down_does_not_hide_another() {
        let text = r#"scenario s schema=1 { guest db binary=db { ready port=1 }
            node n replicas=3 { guest db }; properties { service-checks }; run duration="20s" }"#;
        let mut checkers = Checkers::new(&sample_plan(text));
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
    fn a_panic_hides_no_other_that_follows_at_once() {
        let lines = [
            (1, "thread 'a' panicked at src/metrics.rs:10:5:"),
            (
                2,
                "thread 'a' panicked at library/core/src/panicking.rs:221:5:",
            ),
            (50, "thread 'b' panicked at src/ledger.rs:77:9:"),
        ];
        let result = violation("no-panic", "n1", &lines);
        assert_eq!(
            Vec::from_iter(result.other_symptoms()),
            ["panic at src/ledger.rs:77:9"]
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
