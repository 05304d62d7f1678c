//! Compares what a scenario asked for with what its runs exercised. Runs, sweeps, searches and merges all get
//! their verdict on that from here. docs/VERDICTS.md has the rules.

mod promises;

use std::collections::BTreeSet;

use chaosrun_language::plan::fault::{
    FaultGenerator, FaultTrigger, FaultVariations, ScheduledFaults,
};
use chaosrun_language::plan::property::{ConsistencyLevel, PropertyCheck};
use chaosrun_language::plan::workload::{WORKLOAD_NODE, WorkloadClient, WorkloadSpec};
use chaosrun_language::plan::{Plan, PlanOrigins, ScenarioLocation};
use chaosrun_language::scenario::annotation::repository_path;
use chaosrun_language::scenario::vocab::Family;
use chaosrun_outcome::outcome::exercise::{ExerciseAccount, FaultCounts};
use chaosrun_outcome::outcome::model::{
    PropertyKind, PropertyOrigin, PropertyResult, RunReport, Verdict,
};
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_outcome::outcome::time::{counted, thousands};
use chaosrun_policies::FaultInjector;
use chaosrun_policies::released::{is_search_source, suits_dense_timelines};

use super::scenario::{SelectedScenario, location};
use crate::explore::search::Search;

/// A `random` block that drew this many faults and injected none was not just unlucky with its seed.
const MIN_DRAWS: u64 = 5;
/// An operation almost never succeeded if it was invoked this often, succeeded less often than this in each
/// timeline, and succeeded less than once in `INVOCATIONS_PER_SUCCESS`.
const FEW_OPERATIONS: u64 = 10;
const INVOCATIONS_PER_SUCCESS: u64 = 20;
/// A search of fewer branches has not finished even one round of the default size.
const FEW_BRANCHES: u64 = 8;
/// The most shortfalls that a report lists.
const MAX_LISTED: usize = 20;
const NO_FAULTS: &str = "this scenario injects no faults; the standard ones are \
                         `faults { random rate=\"1/s\"; quiet \"10s\" }`, or those of a `tolerates` block";

#[derive(Clone, Copy, PartialEq, Eq)]
enum ShortfallWeight {
    /// It makes the result inconclusive.
    Gap,
    /// The same, and no `optional` excuses it.
    Omission,
    /// It is noted once for all runs.
    Remark,
    /// It is noted for the seed, even if others make up for it.
    SeedRemark,
}

impl ShortfallWeight {
    const fn is_decisive(self) -> bool {
        matches!(self, Self::Gap | Self::Omission)
    }
}

/// Something that the scenario asked for and its runs did not exercise.
struct Shortfall<'a> {
    weight: ShortfallWeight,
    /// The name of the block in the plan.
    block: String,
    location: Option<&'a ScenarioLocation>,
    text: String,
}

impl Shortfall<'_> {
    fn note(&self) -> String {
        match self.location {
            Some(at) => format!("{}:{}: {}", repository_path(&at.file), at.line, self.text),
            None => self.text.clone(),
        }
    }

    fn property(&self) -> PropertyResult {
        let name = format!("exercised: {}", self.block.trim_start_matches("trigger "));
        let reason = match self.weight {
            ShortfallWeight::Gap => {
                format!("{}; add `optional=#true` if that is intended", self.note())
            }
            _ => self.note(),
        };
        PropertyResult {
            declared_at: self.location.map(location),
            ..undecided(&name, reason)
        }
    }
}

/// A property that keeps a result from passing, because evidence is missing.
pub(super) fn undecided(name: &str, reason: String) -> PropertyResult {
    PropertyResult {
        origin: PropertyOrigin::BuiltIn,
        reason,
        ..PropertyResult::new(name, PropertyKind::Reachable, Verdict::Inconclusive)
    }
}

/// The comparison of a plan with an account.
struct ExerciseAudit<'a> {
    plan: &'a Plan,
    origins: &'a PlanOrigins,
    account: &'a ExerciseAccount,
    found: Vec<Shortfall<'a>>,
}

/// Why faults had no effect, as a predicate.
fn failure_to_act(counts: &FaultCounts) -> String {
    match (counts.injected, counts.effects.keys().next()) {
        (0, _) => {
            "was never injected: it had no target or call, or the budget or a guest forbade it"
                .to_owned()
        }
        (_, Some(unit)) => format!("had no effect: no {unit}"),
        (_, None) => "had no effect: no node applied it".to_owned(),
    }
}

impl<'a> ExerciseAudit<'a> {
    fn shortfalls(
        plan: &'a Plan,
        origins: &'a PlanOrigins,
        account: &'a ExerciseAccount,
    ) -> Vec<Shortfall<'a>> {
        let mut audit = Self {
            plan,
            origins,
            account,
            found: Vec::new(),
        };
        if account.complete > 0 {
            plan.faults
                .schedule
                .iter()
                .for_each(|trigger| audit.trigger(trigger));
            plan.faults
                .random
                .iter()
                .for_each(|generator| audit.generator(generator));
            plan.workloads()
                .for_each(|workload| audit.workload(workload));
            plan.faults
                .actions
                .keys()
                .for_each(|name| audit.action(name));
            audit.histories();
            audit.promises();
            audit.lags();
            audit.remarks();
        }
        audit
            .found
            .retain(|shortfall| !plan.optional.contains(&shortfall.block));
        audit
            .found
            .sort_by_key(|shortfall| !shortfall.weight.is_decisive());
        audit.found.truncate(MAX_LISTED);
        audit.found
    }

    fn add(&mut self, weight: ShortfallWeight, block: &str, text: String) {
        let location = match block.strip_prefix("workload ") {
            Some(name) if !self.origins.faults.contains_key(block) => {
                self.origins.properties.get(&format!("history: {name}"))
            }
            _ => self.origins.faults.get(block),
        };
        self.found.push(Shortfall {
            weight,
            block: block.to_owned(),
            location,
            text,
        });
    }

    fn has_search_faults(&self) -> bool {
        let sources = self.account.faults.keys().map(String::as_str);
        self.account
            .faults_of(sources.filter(|name| is_search_source(name)))
            .effective
            > 0
    }

    /// The weight of a block without effect. A search's own faults stand in for the blocks that `repeat`.
    fn weight_of_block(&self, repeats: bool) -> ShortfallWeight {
        // A scenario that fixes single decisions has chosen which of its faults happen.
        match repeats && self.has_search_faults() || !self.plan.run.decisions.is_empty() {
            true => ShortfallWeight::Remark,
            false => ShortfallWeight::Gap,
        }
    }

    fn trigger(&mut self, trigger: &ScheduledFaults) {
        let repeats = match trigger.trigger {
            FaultTrigger::Every { .. } | FaultTrigger::Between { .. } => true,
            FaultTrigger::At { .. } => {
                let mut forks = self.plan.run.forks.iter();
                self.plan.faults.dense || forks.any(|fork| fork.dense == Some(true))
            }
            _ => false,
        };
        let counts = |name: &str| self.account.faults_of([name].into_iter());
        let all = trigger
            .faults
            .iter()
            .map(|fault| (&fault.name, counts(&fault.name)));
        let idle: Vec<_> = all.filter(|(_, counts)| counts.effective == 0).collect();
        let Some((name, counts)) = idle.first() else {
            return;
        };
        // A finding often needs an action that another fault interrupts.
        if idle.iter().all(|(_, counts)| counts.interrupted > 0) {
            return;
        }
        let weight = match idle.len() == trigger.faults.len() {
            true => self.weight_of_block(repeats),
            false => ShortfallWeight::Remark,
        };
        let text = match self.account.fired.contains_key(&trigger.name) {
            true if counts.injected > 0
                && trigger
                    .faults
                    .iter()
                    .any(|it| it.name == **name && it.action.kind().family() == Family::Action) =>
            {
                format!("`{name}` could not start, or failed by itself; see the consoles")
            }
            true => format!("`{name}` {}", failure_to_act(counts)),
            false if matches!(&trigger.trigger, FaultTrigger::Call(call) if call.file.is_some()) => {
                format!(
                    "the trigger never fired, so `{name}` was never injected (`file` is the path with \
                     which a file was opened; `strace` in `chaosrun debug` lists the calls)"
                )
            }
            false => format!("the trigger never fired, so `{name}` was never injected"),
        };
        self.add(weight, &trigger.name, text);
    }

    fn generator(&mut self, generator: &FaultGenerator) {
        let account = self.account;
        let name = generator.name.as_str();
        let counts = account.faults_of([name].into_iter());
        let draws = account.fired.get(name).copied().unwrap_or(0);
        if generator
            .kinds
            .iter()
            .all(|kind| kind.family() == Family::Action)
        {
            // Each action is judged by itself.
            return;
        }
        if promises::is_upgrade(generator) {
            return;
        }
        let mut kinds = generator.kinds.iter();
        let is_dense = kinds.any(|kind| suits_dense_timelines(self.plan, *kind));
        if draws == 0 && counts.effective == 0 && is_dense && self.has_search_faults() {
            // A dense timeline draws the block's kinds of faults under its own name.
            return;
        }
        if counts.effective == 0 {
            let was_blocked = counts.injected == 0 && (counts.skipped > 1 || draws >= MIN_DRAWS);
            let is_chance = account.timelines == 1 && !was_blocked;
            let weight = if is_chance {
                ShortfallWeight::SeedRemark
            } else {
                self.weight_of_block(true)
            };
            let text = match draws {
                0 => format!("`{name}` drew no fault"),
                _ if counts.injected == 0 => format!("`{name}` {}", failure_to_act(&counts)),
                _ => format!(
                    "`{name}` injected {}, all without effect",
                    counted(counts.injected, "fault", "faults")
                ),
            };
            return self.add(weight, name, text);
        }
        let kinds = account.faults[name]
            .iter()
            .filter(|(_, counts)| counts.effective == 0);
        let idle: Vec<&str> = kinds.map(|(kind, _)| kind.as_str()).collect();
        if !idle.is_empty() {
            let text = format!("these kinds of `{name}` had no effect: {}", idle.join(", "));
            self.add(ShortfallWeight::Remark, name, text);
        }
    }

    fn action(&mut self, name: &str) {
        let block = format!("action {name}");
        let counts = self
            .account
            .faults_by_kind()
            .remove(&block)
            .unwrap_or_default();
        let mut kinds = self
            .plan
            .faults
            .random
            .iter()
            .flat_map(|generator| &generator.kinds);
        if counts.effective == 0 && kinds.any(|kind| kind.family() == Family::Action) {
            // A healthy server may refuse a few times, as while it recovers from a fault.
            let mut kinds = self.account.faults.values().flat_map(|kinds| kinds.keys());
            let had_faults = kinds.any(|kind| !kind.starts_with("action"));
            let is_excused = counts.injected == 0 || had_faults && counts.unstarted == 0;
            let weight = match counts.injected < FEW_OPERATIONS && is_excused {
                true => ShortfallWeight::Remark,
                false => ShortfallWeight::Gap,
            };
            let attempts = counted(counts.injected, "attempt", "attempts");
            let text = match counts.injected {
                0 => format!("the action `{name}` was never started"),
                _ => format!("the action `{name}` never succeeded in {attempts}; see the consoles"),
            };
            self.add(weight, &block, text);
        }
    }

    fn workload(&mut self, workload: &WorkloadSpec) {
        let account = self.account;
        let block = format!("workload {}", workload.name);
        let mut problems = Vec::new();
        for (name, counts) in account.operations.get(&workload.name).into_iter().flatten() {
            let [invoked, ok] =
                [counts.invoked, counts.ok].map(|count| count.saturating_sub(counts.before_writes));
            // Final reads are repeated until they succeed.
            if !["final-read", "drain"].contains(&name.as_str())
                && invoked >= FEW_OPERATIONS
                && ok < FEW_OPERATIONS.saturating_mul(account.timelines)
                && ok.saturating_mul(INVOCATIONS_PER_SUCCESS) < invoked
            {
                problems.push(format!(
                    "`{name}` succeeded in {} of {} attempts",
                    thousands(ok),
                    thousands(invoked)
                ));
            }
        }
        let servers = account.servers.get(&workload.name).into_iter().flatten();
        let silent = servers.filter(|(_, has_answered)| !**has_answered);
        problems.extend(
            silent.map(|(node, _)| format!("the workload never reached {node} with any success")),
        );
        if !problems.is_empty() {
            let text = format!(
                "{} (the console of `{WORKLOAD_NODE}` has the errors)",
                problems.join("; ")
            );
            return self.add(ShortfallWeight::Gap, &block, text);
        }
        let all = account.operations.get(&workload.name).into_iter().flatten();
        let (invoked, unknown) = all.fold((0_u64, 0_u64), |(invoked, unknown), (_, counts)| {
            let own = counts
                .invoked
                .saturating_sub(counts.ok)
                .saturating_sub(counts.failed);
            (
                invoked.saturating_add(counts.invoked),
                unknown.saturating_add(own),
            )
        });
        // Each connection may have an operation in flight at the end.
        let is_stalled = unknown > workload.concurrency.saturating_mul(account.timelines)
            && unknown > invoked / INVOCATIONS_PER_SUCCESS;
        if is_stalled && account.faults.is_empty() {
            let unknown = thousands(unknown);
            let invoked = thousands(invoked);
            let text = format!(
                "without any fault, {unknown} of {invoked} operations timed out or had an error"
            );
            self.add(ShortfallWeight::Remark, &block, text);
        }
    }

    /// The histories that clients recorded, and that nothing checks.
    fn histories(&mut self) {
        let checks = self.plan.properties.iter().map(|it| &it.check);
        let account = self.account;
        for name in account
            .operations
            .keys()
            .filter(|name| !account.checked_histories.contains(*name))
        {
            let may_check = |check: &PropertyCheck| {
                check.history() == Some(name) || matches!(check, PropertyCheck::Custom { .. })
            };
            if !checks.clone().any(may_check) {
                let name = short_line(name);
                let text = format!(
                    "nothing checks the history `{name}`; add `history \"{name}\"` with its `model` \
                     to `properties`"
                );
                self.add(ShortfallWeight::Omission, &format!("history {name}"), text);
            }
        }
    }

    /// What passing properties let go, and I/O that faults at system calls cannot reach.
    fn remarks(&mut self) {
        let plan = self.plan;
        let account = self.account;
        for (property, excuses) in &account.excuses {
            for (what, count) in excuses {
                let text = format!("`{property}` excused {what}: {}", thousands(*count));
                self.add(ShortfallWeight::Remark, "", text);
            }
        }
        let scheduled = plan.faults.schedule.iter();
        let mut kinds = (scheduled
            .clone()
            .flat_map(|trigger| &trigger.faults)
            .map(|fault| fault.action.kind()))
        .chain(
            plan.faults
                .random
                .iter()
                .flat_map(|generator| generator.kinds.iter().copied()),
        );
        let relies_on_calls = plan.explore.is_some()
            || scheduled
                .clone()
                .any(|trigger| matches!(trigger.trigger, FaultTrigger::Call(_)))
            || kinds.any(|kind| kind.family() == Family::Operation);
        if relies_on_calls && !account.untraced_io.is_empty() {
            let programs =
                Vec::from_iter(account.untraced_io.iter().map(String::as_str)).join(", ");
            let text = format!("faults at system calls cannot reach the I/O of {programs}");
            self.add(ShortfallWeight::Remark, "", text);
        }
        if let Some(file) = account.files_in_memory.first()
            && plan.faults.exhaustive.is_empty()
        {
            let text = format!(
                "`{}` is on no disk, so a reboot clears it",
                short_line(file)
            );
            self.add(ShortfallWeight::Remark, "", text);
        }
    }
}

/// Says which level stands for `repeatable-read`, where that may not be the one that the server promises.
fn isolation_note(plan: &Plan, workload: &WorkloadSpec, report: &RunReport) -> Option<String> {
    let name = format!("history: {}", workload.name);
    let property = plan
        .properties
        .iter()
        .find(|property| property.name == name)?;
    let PropertyCheck::History { check, .. } = &property.check else {
        return None;
    };
    let has_failed = report
        .findings
        .iter()
        .any(|finding| finding.property == name);
    let text = match (workload.isolation?, workload.client, check.level?) {
        (
            ConsistencyLevel::RepeatableRead,
            WorkloadClient::Mysql,
            ConsistencyLevel::ReadCommitted,
        ) => {
            "was checked as read-committed, because InnoDB documents that writes see later commits; for a \
             server that promises more, set `level=\"snapshot-isolation\"`"
        }
        (ConsistencyLevel::RepeatableRead, _, ConsistencyLevel::SnapshotIsolation)
            if has_failed =>
        {
            "was checked as snapshot-isolation, which PostgreSQL documents; for a server that promises less, \
             set `level=\"read-committed\"`"
        }
        _ => return None,
    };
    Some(format!("`repeatable-read` of `{}` {text}", workload.name))
}

/// Adds the notes about what one run did not exercise.
pub(super) fn add_run_notes(plan: &Plan, origins: &PlanOrigins, report: &mut RunReport) {
    let shortfalls = ExerciseAudit::shortfalls(plan, origins, &report.exercised);
    let mut notes: Vec<String> = shortfalls.iter().map(Shortfall::note).collect();
    notes.extend(
        plan.workloads()
            .filter_map(|workload| isolation_note(plan, workload, report)),
    );
    report.notes.extend(notes);
}

/// The gaps in what the clients of one run have done, whatever its faults were.
pub(super) fn client_gaps(
    scenario: &SelectedScenario,
    account: &ExerciseAccount,
) -> Vec<PropertyResult> {
    let plan = scenario.plan();
    let origins = &scenario.compiled.origins;
    let mut audit = ExerciseAudit {
        plan,
        origins,
        account,
        found: Vec::new(),
    };
    plan.workloads()
        .for_each(|workload| audit.workload(workload));
    audit.histories();
    let is_gap =
        |it: &&Shortfall<'_>| it.weight.is_decisive() && !plan.optional.contains(&it.block);
    audit
        .found
        .iter()
        .filter(is_gap)
        .map(Shortfall::property)
        .collect()
}

/// Whether a trigger has injected a fault with an effect.
pub(super) fn has_struck(trigger: &ScheduledFaults, account: &ExerciseAccount) -> bool {
    let counts = account.faults_of(trigger.faults.iter().map(|fault| &*fault.name));
    counts.effective > 0 || counts.interrupted > 0
}

/// Whether a run of a regression test could have shown the bug: it has checked the property, and its triggers
/// have struck.
fn has_tested(plan: &Plan, account: &ExerciseAccount, verdict: Option<Verdict>) -> bool {
    // Of many faults that were never minimized, some have no effect in any run.
    let due = plan
        .faults
        .schedule
        .iter()
        .filter(|trigger| !plan.optional.contains(&trigger.name));
    verdict == Some(Verdict::Pass)
        && 4 * due.clone().filter(|it| has_struck(it, account)).count() >= 3 * due.count()
}

/// Why the passing runs of a regression test do not show that its bug is gone.
fn unproven_regression(plan: &Plan, reports: &[RunReport]) -> Option<PropertyResult> {
    let FaultVariations {
        property,
        failures,
        follows_writes,
        ..
    } = plan.faults.variations.as_ref()?;
    let tested = reports.iter().filter(|report| {
        let own = report.properties.iter().find(|it| it.name == *property);
        has_tested(plan, &report.exercised, own.map(|it| it.verdict))
    });
    let tested = tested.count();
    let all = reports.len();
    let after_writes = reports
        .iter()
        .filter(|it| it.exercised.faults_after_writes > 0)
        .count();
    let reason = if *failures < FaultVariations::NEEDED_FAILURES {
        "its variations rarely showed the bug, so a change that fixes nothing could pass too; remove \
         `variations` to accept that".to_owned()
    } else if *follows_writes && 2 * after_writes < all.min(*failures as usize) {
        format!(
            "the faults came after a write in only {after_writes} of {all} runs, and the bug needs one"
        )
    } else if 2 * tested < all {
        format!(
            "only {tested} of {all} runs injected the faults and checked `{}`",
            short_line(property)
        )
    } else {
        return None;
    };
    Some(undecided("exercised: variations", reason))
}

/// A note for a search that ended so early that its pass says little.
fn describe_short_search(search: &Search) -> Option<String> {
    (search.branches < FEW_BRANCHES && !search.is_exhausted()).then(|| {
        format!(
            "the search ran only {}, which can miss even a frequent bug; give it more time, or make the \
             scenario cheaper",
            counted(search.branches, "branch", "branches")
        )
    })
}

/// The runs that are judged together.
pub(super) struct ExerciseScope<'a> {
    pub scenario: &'a SelectedScenario,
    pub first_seed: Option<u64>,
    /// Whether other shards have further runs.
    pub is_partial: bool,
}

/// Replaces the notes of single runs with the judgement of all runs and branches of a scenario together.
pub(super) fn judge(scope: &ExerciseScope<'_>, reports: &mut [RunReport], search: Option<&Search>) {
    // Other shards may fill a gap, and a search of an older release has no account of its earlier branches.
    let is_whole = !scope.is_partial
        && search.is_none_or(|search| search.tally.exercised.timelines >= search.branches);
    let short_search = search.and_then(describe_short_search);
    let search = search.map(|search| &search.tally.exercised);
    let plan = scope.scenario.plan();
    let origins = &scope.scenario.compiled.origins;
    let mut total = search.cloned().unwrap_or_default();
    for report in reports.iter_mut() {
        let own = ExerciseAudit::shortfalls(plan, origins, &report.exercised).into_iter();
        let replaced =
            own.filter(|it| search.is_some() || it.weight != ShortfallWeight::SeedRemark);
        let replaced: BTreeSet<String> = replaced.map(|it| it.note()).collect();
        report.notes.retain(|note| !replaced.contains(note));
        total.merge(&report.exercised);
    }
    let is_decisive = is_whole
        && reports
            .iter()
            .all(|report| report.totals.failed == 0 && report.errors.is_empty());
    let shortfalls = ExerciseAudit::shortfalls(plan, origins, &total).into_iter();
    let (gaps, remarks): (Vec<_>, Vec<_>) =
        shortfalls.partition(|it| is_decisive && it.weight.is_decisive());
    let mut gaps = Vec::from_iter(gaps.iter().map(Shortfall::property));
    if is_decisive {
        gaps.extend(unproven_regression(plan, reports));
    }
    if !gaps.is_empty() {
        for report in reports.iter_mut() {
            report.properties.extend(gaps.iter().cloned());
            *report = report.clone().finish();
        }
    }
    let Some(first) = reports.first_mut() else {
        return;
    };
    for note in remarks.iter().map(Shortfall::note) {
        if !first.notes.contains(&note) {
            first.notes.push(note);
        }
    }
    let faults = &plan.faults;
    let has_faults =
        !(faults.schedule.is_empty() && faults.random.is_empty() && total.faults.is_empty());
    if is_decisive && !has_faults && faults.variations.is_none() && faults.exhaustive.is_empty() {
        first.notes.push(NO_FAULTS.to_owned());
    }
    if is_decisive {
        first.notes.extend(short_search);
    }
    first.exercised.merge(&search.cloned().unwrap_or_default());
    if let Some(seed) = scope.first_seed
        && (search.is_some() || plan.ready.seed.is_some())
    {
        let mut injector =
            FaultInjector::new(plan, &chaosrun_simulator::run::tape(plan, seed), None);
        let lost = injector.survey(0).map(|survey| survey.lost_generators());
        first.notes.extend(lost.iter().flatten().map(|name| {
            format!(
                "machine model {0} loses all faults of `{name}` after this start-up; remove `model {0}`, or \
                 start a new search",
                plan.model
            )
        }));
    }
}
