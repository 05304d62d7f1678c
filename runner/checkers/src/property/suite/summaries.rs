//! The totals that test runners print. They reveal failures that a pipeline hides from the exit code, and
//! runs without a test.

use std::sync::LazyLock;

use regex::Regex;

use super::cases::regex;

/// How a test runner's output begins and ends.
struct RunnerFormat {
    name: &'static str,
    /// A line that promises totals.
    start: Option<Regex>,
    totals: Regex,
    /// Whether it also prints its cases in a form that is read.
    prints_cases: bool,
}

impl RunnerFormat {
    fn new(name: &'static str, totals: &str) -> Self {
        Self {
            name,
            start: None,
            totals: regex(&format!("(?mR)^(?:{totals})")),
            prints_cases: false,
        }
    }

    fn starting(self, line: &str) -> Self {
        Self {
            start: Some(regex(&format!("(?mR)^(?:{line})$"))),
            ..self
        }
    }

    fn with_cases(self) -> Self {
        Self {
            prints_cases: true,
            ..self
        }
    }
}

const PYTEST_TOTALS: &str = concat!(
    r"(?:=+ )?(?:no tests ran|[0-9]+ (?:passed|failed|errors?|skipped|deselected|",
    r"x(?:failed|passed)|warnings?)\b.*) in [0-9.]+ ?s.*"
);
const JEST_TOTALS: &str = concat!(
    r" *(?:Tests:? +[0-9].*(?:total|\))|",
    r"(?:Test Suites:|Test Files) +[0-9]+ failed|No tests found, exiting.*)"
);
const JSON_TOTALS: &str = concat!(
    r#"\{\s*"numFailedTestSuites":\s*[0-9]+,\s*"numFailedTests":\s*[0-9]+,"#,
    r#"\s*"numPassedTestSuites":\s*[0-9]+,\s*"numPassedTests":\s*[0-9]+|"#,
    r#"(?: *|\["end",\{.*)"passes":\s*[0-9]+,\s*"pending":\s*[0-9]+,\s*"failures":\s*[0-9]+"#
);

static RUNNERS: LazyLock<Vec<RunnerFormat>> = LazyLock::new(|| {
    let runner = RunnerFormat::new;
    vec![
        runner("pytest", PYTEST_TOTALS).starting("=+ test session starts =+"),
        runner(
            "unittest",
            r"Ran [0-9]+ tests? in [0-9.]+s\r?\n\s*(?:OK|FAILED|NO TESTS RAN).*",
        ),
        runner("Jest or Vitest", JEST_TOTALS).starting(r"(?:PASS|FAIL) +\S+\.[cm]?[jt]sx?(?: .*)?"),
        runner("Mocha", r"  [0-9]+ (?:passing \(.*\)|failing)")
            .starting(r"    +✔ [^(\r\n]*(?:\([0-9]+ms\))?"),
        runner("Jest or Mocha", JSON_TOTALS),
        runner(
            "node --test",
            "ℹ (?:pass|fail|cancelled) [0-9]+|Failed tests:$",
        ),
        runner(
            "bats or RSpec",
            "[0-9]+ (?:tests?|examples?), [0-9]+ failures?.*",
        ),
        runner(
            "prove",
            r"Files=[0-9]+, Tests=[0-9]+, .*\r?\nResult: [A-Z]+",
        )
        .with_cases(),
        runner("go test", r"(?:ok  |FAIL|\?   )\t\S+\s.*").with_cases(),
        runner("cargo test", r"test result: (?:ok|FAILED)\. .*")
            .starting("running [0-9]+ tests?")
            .with_cases(),
        runner("nextest", r" +Summary \[.*\] [0-9/]+ tests? run: .*")
            .starting(" +Starting [0-9]+ tests? across .*")
            .with_cases(),
    ]
});
static FAILURE: LazyLock<Regex> = LazyLock::new(|| {
    regex(concat!(
        r"\b[1-9][0-9]* (?:failed|failing|failures?|errors?|timed out)\b|(?:fail|cancelled) [1-9]|",
        r#"\bFAIL(?:ED)?\b|^Failed tests|"(?:numFailed\w+|failures)":\s*[1-9]"#
    ))
});
static PASSED: LazyLock<Regex> = LazyLock::new(|| {
    regex(r#"\b([0-9]+) (?:passed|passing)|(?:ℹ pass |"numPassedTests":|"passes":)\s*([0-9]+)"#)
});
/// Some runners count only all tests and the skipped ones.
static ALL: LazyLock<Regex> =
    LazyLock::new(|| regex("^([0-9]+) (?:test|example)|(?:Ran |Tests=)([0-9]+)"));
static SKIPPED: LazyLock<Regex> = LazyLock::new(|| {
    regex("([0-9]+) (?:skipped|pending|not run)|(?:skipped|expected failures)=([0-9]+)")
});
/// pytest prints this, and totals of the tests so far, if it does not run all of them.
static ABORTED: LazyLock<Regex> = LazyLock::new(|| regex("(?mR)^!{3,} (.+) !{3,}$"));

fn sum(pattern: &Regex, text: &str) -> u64 {
    let numbers = pattern
        .captures_iter(text)
        .filter_map(|it| it.get(1).or(it.get(2)));
    numbers
        .map(|number| number.as_str().parse().unwrap_or(1))
        .fold(0, u64::saturating_add)
}

/// What the totals in an output say.
#[derive(Default)]
pub(super) struct PrintedTotals {
    /// The number of passed tests, if any runner has printed its totals.
    pub passed: Option<u64>,
    /// The first totals that have a failure.
    pub failure: Option<String>,
    /// The first of those whose failed cases only a report can name.
    pub unlisted_failure: Option<String>,
    /// Why tests may be missing from them.
    pub doubt: Option<String>,
}

impl PrintedTotals {
    pub fn read(output: &str) -> Self {
        let mut all = Self::default();
        for runner in &*RUNNERS {
            let last_start = runner
                .start
                .as_ref()
                .and_then(|start| start.find_iter(output).last());
            if last_start.is_some_and(|start| runner.totals.find_at(output, start.end()).is_none())
            {
                all.doubt = Some(format!(
                    "{} ended before it printed its totals",
                    runner.name
                ));
            }
            for totals in runner.totals.find_iter(output) {
                all.add(runner, totals.as_str());
            }
        }
        if let Some(why) = ABORTED.captures(output)
            && all.passed.is_some()
        {
            all.doubt = Some(format!("its runner stopped early: {}", &why[1]));
        }
        all
    }

    fn add(&mut self, runner: &RunnerFormat, totals: &str) {
        let passed = match PASSED.is_match(totals) {
            true => sum(&PASSED, totals),
            false => sum(&ALL, totals).saturating_sub(sum(&SKIPPED, totals)),
        };
        self.passed = Some(self.passed.unwrap_or(0).saturating_add(passed));
        if FAILURE.is_match(totals) {
            let line = totals
                .lines()
                .next_back()
                .unwrap_or_default()
                .trim_matches([' ', '=']);
            let failure = format!("{} printed `{}`", runner.name, line.replace('\t', " "));
            if !runner.prints_cases {
                self.unlisted_failure.get_or_insert(failure.clone());
            }
            self.failure.get_or_insert(failure);
        } else if totals.contains("\t(cached)") {
            self.doubt = Some(format!(
                "{} repeated a result from its cache; pass `-count=1`",
                runner.name
            ));
        }
    }
}
