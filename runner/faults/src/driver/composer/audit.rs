//! Built-in properties that check whether the test commands ran to completion, so that a skipped or
//! unfinished command is always reported.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::control::Role;

use super::{TestComposer, TestStage, TestStep, file_name};
use crate::driver::commands::OneShotCommand;
use crate::driver::{TestDriver, completeness_result};
use chaosrun_checkers::property::CheckResult;
use chaosrun_language::scenario::suggest::nearest;
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::time::{counted, human_duration};

/// The name of the property that covers all commands except the final one.
const PROPERTY: &str = "test commands run";
/// The limit on names in one note.
const MAX_NAMED: usize = 12;

/// The outcomes of the test commands so far.
#[derive(Debug, Clone, Default)]
pub(super) struct TestAudit {
    /// For each command that was started, how often it finished without being killed.
    finished: BTreeMap<String, u64>,
    /// The first driver that was killed.
    pub killed_driver: Option<String>,
    /// The `first_` command, if it was killed.
    killed_setup: Option<String>,
    /// Whether the set-up was still running when the quiet period began.
    pub setup_overran: bool,
    /// The `eventually_` or `finally_` command that was started.
    pub last: Option<TestStep>,
}

impl TestAudit {
    fn has_finished(&self, name: &str) -> bool {
        self.finished.get(name).is_some_and(|count| *count > 0)
    }
}

impl TestComposer {
    pub(super) fn count_start(&mut self, step: &TestStep) {
        self.audit
            .finished
            .entry(step.name().to_owned())
            .or_default();
    }

    /// Records that a command finished or was killed.
    pub(crate) fn count_end(&mut self, command: &OneShotCommand, finished: bool) {
        let (audit, name) = (&mut self.audit, command.process.clone());
        match command.role {
            None => {}
            Some(_) if finished => *audit.finished.entry(name).or_default() += 1,
            Some(Role::First) => audit.killed_setup = Some(name),
            Some(Role::Parallel | Role::Serial | Role::Singleton) => {
                audit.killed_driver.get_or_insert(name);
            }
            Some(Role::Anytime | Role::Eventually | Role::Finally) => {}
        }
    }

    /// Whether the command at `path` was never started.
    fn is_unused(&self, path: &str) -> bool {
        !self.audit.finished.contains_key(file_name(path))
    }
}

impl TestDriver<'_> {
    /// The results of the built-in properties about test commands, for a complete run.
    pub fn check_tests(&self) -> Vec<CheckResult> {
        if self.index.guests_with_tests().next().is_none() {
            return Vec::new();
        }
        std::iter::once(self.check_commands())
            .chain(self.check_last_command())
            .collect()
    }

    fn check_commands(&self) -> CheckResult {
        let mut problems = self.listing_problems();
        problems.extend(self.progress_problems());
        if !problems.is_empty() {
            return completeness_result(
                PROPERTY,
                Verdict::Inconclusive,
                &Vec::from_iter(problems).join("; "),
            );
        }
        let audit = &self.composer.audit;
        let repeated = self.running(&[Role::Parallel, Role::Serial, Role::Anytime]);
        let unfinished = join_names(repeated.filter(|name| !audit.has_finished(name)));
        if !unfinished.is_empty() {
            let reason = format!("still running at the end, and never finished: {unfinished}");
            return inconclusive_for_this_run(PROPERTY, &reason);
        }
        match audit.finished.values().sum() {
            0 => inconclusive_for_this_run(PROPERTY, "no test command finished"),
            runs => {
                let commands = audit.finished.values().filter(|count| **count > 0).count() as u64;
                let runs = counted(runs, "run", "runs");
                let checked = format!("{runs} of {}", counted(commands, "command", "commands"));
                completeness_result(PROPERTY, Verdict::Pass, &format!("{checked} finished"))
                    .checked(checked)
            }
        }
    }

    /// Problems with the contents of the test directories.
    fn listing_problems(&self) -> BTreeSet<String> {
        let mut problems = BTreeSet::new();
        for (node, guest) in self.unlisted_guests() {
            let node = &self.plan.nodes[node].name;
            problems.insert(format!(
                "{guest} on {node} did not list its test commands: it never started, or has too many"
            ));
        }
        for listing in self.composer.listings.values() {
            problems.extend(listing.error.clone());
            // If such a command was started, it has already failed with this cause.
            let unusable = listing
                .not_executable
                .iter()
                .filter(|path| self.composer.is_unused(path));
            problems.extend(unusable.map(|path| format!("{path} is not executable")));
            problems.extend(listing.unrecognized.iter().filter_map(|path| {
                let prefix = intended_prefix(file_name(path))?;
                Some(format!(
                    "{path} never runs: start its name with `{prefix}`, or with `helper_`"
                ))
            }));
        }
        problems
    }

    /// Problems that kept a `first_` or singleton command from completing.
    fn progress_problems(&self) -> Vec<String> {
        let (audit, faults) = (&self.composer.audit, &self.plan.faults);
        let running = self.running(&[Role::First, Role::Singleton]);
        let mut problems: Vec<String> = running
            .map(|name| format!("{name} was still running at the end; make the run longer"))
            .collect();
        problems.extend(
            audit
                .killed_setup
                .iter()
                .map(|name| format!("{name} was killed")),
        );
        if audit.setup_overran && !(faults.schedule.is_empty() && faults.random.is_empty()) {
            let reason =
                "no fault was injected, because the test's set-up lasted the whole fault period";
            problems.push(reason.to_owned());
        }
        problems
    }

    /// Checks that an `eventually_` or `finally_` command ran to completion, if the test has one.
    fn check_last_command(&self) -> Option<CheckResult> {
        let TestComposer {
            audit, stage, test, ..
        } = &self.composer;
        let candidates = self.composer.steps(&[Role::Eventually, Role::Finally]);
        if candidates.is_empty() {
            return None;
        }
        let all = join_names(candidates.iter().map(TestStep::name));
        let property = match test.as_str() {
            "" => "a final check runs".to_owned(),
            test => format!("a final check of {test} runs"),
        };
        let reason = match (&audit.last, stage, &audit.killed_driver) {
            _ if !self.index.has_quiet_period() => format!(
                "{all} did not run, because there is no quiet period; add one, as in \
                 `faults {{ quiet \"5s\" }}`"
            ),
            (Some(step), ..) if audit.has_finished(step.name()) => {
                let reason = format!("{} finished", step.name());
                return Some(
                    completeness_result(&property, Verdict::Pass, &reason).checked("1 command"),
                );
            }
            (Some(step), ..) if self.running(&[step.role]).next().is_some() => {
                format!(
                    "{} was still running at the end; it hangs, or `quiet` is too short",
                    step.name()
                )
            }
            (Some(step), ..) => format!("{} was lost when its node went down", step.name()),
            (None, TestStage::Last(step), _) => self.why_waiting(step),
            (None, TestStage::Done, Some(driver)) => {
                let reason = format!("{all} did not run, because {driver} was killed");
                return Some(inconclusive_for_this_run(&property, &reason));
            }
            (None, ..) => {
                format!("{all} did not run, because the test's set-up lasted into the quiet period")
            }
        };
        Some(completeness_result(
            &property,
            Verdict::Inconclusive,
            &reason,
        ))
    }

    fn why_waiting(&self, step: &TestStep) -> String {
        let running = self
            .commands
            .iter()
            .filter(|command| command.role.is_some());
        let cause = match join_names(running.map(|command| &*command.process)) {
            none if none.is_empty() => format!("{} was down", self.plan.nodes[step.node].name),
            running => {
                format!("it still waited for {running} at the end; `quiet` may be too short")
            }
        };
        format!("{} did not run, because {cause}", step.name())
    }

    /// The names of the commands with these roles that are running.
    fn running(&self, roles: &[Role]) -> impl Iterator<Item = &str> {
        let running = self
            .commands
            .iter()
            .filter(|e| e.role.is_some_and(|role| roles.contains(&role)));
        running.map(|command| &*command.process)
    }

    /// Notes about the commands that the scheduling rules skipped, killed or left running in a run
    /// that ends at `now`.
    pub fn test_notes(&self, now: u64) -> Vec<String> {
        let composer = &self.composer;
        let listings = || composer.listings.values();
        let tests = || listings().flat_map(|listing| &listing.commands.tests);
        let is_own = |test: &str| test.is_empty() || test == composer.test;
        let own = tests()
            .filter(|(test, _)| is_own(test))
            .flat_map(|(_, paths)| paths);
        let unused = join_names(
            own.filter(|path| composer.is_unused(path))
                .map(|path| file_name(path)),
        );
        let others = join_names(
            tests()
                .map(|(test, _)| &**test)
                .filter(|test| !is_own(test)),
        );
        let programs = listings()
            .flat_map(|listing| &listing.unrecognized)
            .map(|path| &**path);
        let ignored =
            join_names(programs.filter(|path| intended_prefix(file_name(path)).is_none()));
        let is_running = |name: &str| self.commands.iter().any(|command| command.process == name);
        let started = composer.audit.finished.keys().map(|name| &**name);
        let killed = join_names(
            started.filter(|name| !composer.audit.has_finished(name) && !is_running(name)),
        );
        let ages = self
            .commands
            .iter()
            .filter(|command| command.suite.is_none())
            .filter_map(|command| {
                let age = human_duration(now.saturating_sub(command.started_ns?));
                Some(format!("{} (for {age})", command.process))
            });
        let running = join_names(ages.collect::<Vec<_>>().iter().map(|text| &**text));
        let lists = [
            ("test commands that did not run with this seed", unused),
            ("tests that did not run, since each seed picks one", others),
            (
                "programs ignored because their names have no test command prefix",
                ignored,
            ),
            ("test commands that were killed and never finished", killed),
            ("commands that were still running at the end", running),
        ];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        lists
            .map(|(what, names)| format!("{what}: {names}"))
            .collect()
    }
}

/// An inconclusive result that becomes a pass if another seed or branch passes the property.
fn inconclusive_for_this_run(property: &str, reason: &str) -> CheckResult {
    let mut result = completeness_result(property, Verdict::Inconclusive, reason);
    result.unreached = true;
    result
}

/// Joins names in sorted order, without duplicates, and abbreviates a long list.
fn join_names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: BTreeSet<&str> = names.collect();
    let listed = names
        .iter()
        .copied()
        .take(MAX_NAMED)
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// The test command prefix that a program's name appears to misspell.
fn intended_prefix(name: &str) -> Option<&'static str> {
    let stem = name
        .rsplit_once('.')
        .map_or(name, |(stem, _)| stem)
        .to_lowercase();
    let words: Vec<&str> = stem
        .split(|c: char| !c.is_alphabetic())
        .filter(|w| !w.is_empty())
        .collect();
    let (first, joined) = (*words.first()?, words.concat());
    let resembles = |prefix: &&str| {
        let role = prefix.split('_').next().unwrap_or_default();
        joined.starts_with(&prefix.replace('_', ""))
            || first.len() <= role.len() + 2 && nearest(first, [role]).is_some()
            || role.strip_suffix("ly") == Some(first)
    };
    let is_driver = matches!(words[..], ["driver", _, ..] | [_, "driver", _, ..]);
    Role::prefixes()
        .find(resembles)
        .or(is_driver.then_some("parallel_driver_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_commands_are_distinguished_from_helpers() {
        for (name, prefix) in [
            ("evenutally_check", "eventually_"),
            ("Eventually_check.py", "eventually_"),
            ("eventually-check", "eventually_"),
            ("01_first_schema", "first_"),
            ("frist_schema", "first_"),
            ("final_sum.sh", "finally_"),
            ("paralel_driver_put", "parallel_driver_"),
            ("serial_put", "serial_driver_"),
            ("driver_put", "parallel_driver_"),
            ("any_time_look", "anytime_"),
        ] {
            assert_eq!(intended_prefix(name), Some(prefix), "{name}");
        }
        for name in [
            "common.sh",
            "client",
            "serialize.py",
            "db_driver.py",
            "event_source",
            "7",
        ] {
            assert_eq!(intended_prefix(name), None, "{name}");
        }
    }
}
