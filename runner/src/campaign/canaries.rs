//! Canaries: runs with faults that no system can survive, to show that a scenario's properties can fail.
//!
//! Each replaces the scenario's faults. docs/VERDICTS.md has the rules.

mod cluster;
mod store;

use std::collections::BTreeSet;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_outcome::outcome::model::{PropertyResult, RunReport, Verdict};

use super::exercise::undecided;
use super::sweep::{Sweep, mark_interrupted};
use super::variations::{TestedBuild, account_in};
pub(super) use store::with_store_canary;

/// Which canaries follow a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CanaryScope {
    /// All of them, and each must be caught.
    All,
    /// As few as it takes to see one caught.
    Cheapest,
}

impl CanaryScope {
    /// The scope for a scenario without `--canaries`.
    pub fn default_for(plan: &Plan, is_search: bool) -> Option<Self> {
        let faults = &plan.faults;
        let has_faults = !faults.schedule.is_empty() || !faults.random.is_empty();
        let applies = match plan.ends_with_workload() {
            true => is_search && plan.has(ModelRule::StoreCanaries),
            false => {
                has_faults && plan.has_checks() || is_search && plan.workloads().next().is_some()
            }
        };
        applies.then_some(Self::Cheapest)
    }
}

/// What became of one canary.
struct CanaryResult {
    name: String,
    /// What a scenario that misses it would not notice.
    harm: String,
    advice: &'static str,
    /// The properties that caught it, or why its run has no verdict.
    catchers: Result<Vec<String>, String>,
}

impl CanaryResult {
    fn is_caught(&self) -> bool {
        self.catchers.as_ref().is_ok_and(|names| !names.is_empty())
    }

    fn is_missed(&self) -> bool {
        self.catchers.as_ref().is_ok_and(Vec::is_empty)
    }

    /// Whether only properties with a suppressed finding have caught it.
    fn may_be_suppressed(&self, sweep: &Sweep<'_>) -> bool {
        let has_suppression = |name: &String| {
            let mut stored = sweep.known.iter().flat_map(|known| known.earlier.values());
            stored.any(|finding| finding.property == *name && finding.suppressed.is_some())
        };
        self.is_caught() && self.catchers.iter().flatten().all(has_suppression)
    }

    fn gap(&self) -> Option<PropertyResult> {
        let reason = match &self.catchers {
            Ok(names) if names.is_empty() => format!(
                "this scenario would not notice {}; {}",
                self.harm, self.advice
            ),
            Ok(_) => return None,
            Err(why) => format!("its run has no verdict: {why}"),
        };
        Some(undecided(&format!("canary: {}", self.name), reason))
    }
}

/// Runs forms of a scenario with its first seed.
struct SideRunner<'a> {
    sweep: &'a Sweep<'a>,
    images: &'a [NodeImage],
    /// The scenario's plan without its faults.
    base: Plan,
}

impl<'a> SideRunner<'a> {
    fn new(sweep: &'a Sweep<'a>, build: TestedBuild<'a>) -> Self {
        let mut base = build.plan.clone();
        base.faults.schedule.clear();
        base.faults.random.clear();
        base.faults.variations = None;
        base.run.forks.clear();
        base.run.decisions.clear();
        base.run.redraws.clear();
        base.run.stop_on_failure = false;
        Self {
            sweep,
            images: build.images,
            base,
        }
    }

    /// Canaries spare the nodes that are known to be `clients`.
    fn try_canaries(
        &self,
        scope: CanaryScope,
        clients: &BTreeSet<String>,
        notes: &mut Vec<String>,
    ) -> Vec<CanaryResult> {
        let is_store = self.base.ends_with_workload() && self.base.has(ModelRule::StoreCanaries);
        self.sweep
            .campaign
            .waiting_for("running canaries", || match scope {
                _ if is_store => store::try_in_turn(self, scope == CanaryScope::All),
                CanaryScope::All => cluster::try_all(self, clients, notes),
                CanaryScope::Cheapest => cluster::try_cheapest(self, clients),
            })
    }

    fn verdicts(&self, plan: &Plan) -> Result<Vec<CheckResult>, String> {
        let seed = self
            .sweep
            .seeds
            .first()
            .copied()
            .unwrap_or(plan.run.seed_first);
        self.sweep
            .run_aside(self.images, &[(plan, seed)], |outcome| outcome.results)
            .remove(0)
    }
}

/// What the results show, such as `would notice damage, but not lost data`.
fn coverage_in_words(results: &[CanaryResult]) -> String {
    let list = |is_listed: fn(&CanaryResult) -> bool, joint| {
        Vec::from_iter(
            results
                .iter()
                .filter(|it| is_listed(it))
                .map(|it| &*it.harm),
        )
        .join(joint)
    };
    match (
        list(CanaryResult::is_caught, " and "),
        list(CanaryResult::is_missed, " or "),
    ) {
        (caught, missed) if caught.is_empty() && missed.is_empty() => String::new(),
        (caught, missed) if missed.is_empty() => format!("would notice {caught}"),
        (caught, missed) if caught.is_empty() => format!("would not notice {missed}"),
        (caught, missed) => format!("would notice {caught}, but not {missed}"),
    }
}

/// The default canary that a regression test catches, if it runs any.
pub(super) fn first_caught(sweep: &Sweep<'_>, build: TestedBuild<'_>) -> Option<String> {
    let scope = CanaryScope::default_for(build.plan, false)?;
    let run = [(build.plan, build.plan.run.seed_first)];
    let mut clients = sweep.run_aside(build.images, &run, |outcome| {
        account_in(&outcome.events).clients
    });
    let results = SideRunner::new(sweep, build).try_canaries(
        scope,
        &clients.remove(0).ok()?,
        &mut Vec::new(),
    );
    Some(results.into_iter().find(CanaryResult::is_caught)?.name)
}

/// The gaps for the canaries that were caught `before` a change, or when a regression test was written.
fn lost_catches(plan: &Plan, before: &[CanaryResult], now: &[CanaryResult]) -> Vec<PropertyResult> {
    let kept = plan.faults.variations.iter().flat_map(|it| &it.canary);
    let caught = before.iter().filter(|it| it.is_caught()).map(|it| &it.name);
    let caught = Vec::from_iter(caught.chain(kept));
    let gaps = now
        .iter()
        .filter(|it| caught.contains(&&it.name))
        .filter_map(CanaryResult::gap);
    gaps.map(|gap| PropertyResult {
        reason: format!("unlike before the change, {}", gap.reason),
        ..gap
    })
    .collect()
}

/// Adds the results of the canaries to the first report, unless the scenario has already failed. After a fix,
/// the test must still catch those that it caught with the `recorded` build.
pub(super) fn run(
    sweep: &Sweep<'_>,
    scope: CanaryScope,
    recorded: Option<TestedBuild<'_>>,
    reports: &mut [RunReport],
) {
    let wants_all = scope == CanaryScope::All;
    let is_sound = reports.iter().all(|report| {
        let is_suppressed = sweep.known.is_some_and(|known| known.is_suppressed(report));
        let is_worthwhile =
            report.verdict == Verdict::Pass || wants_all && report.totals.failed == 0;
        (is_worthwhile || is_suppressed) && report.errors.is_empty()
    });
    let Some(report) = reports.first_mut() else {
        return;
    };
    if !is_sound {
        let note = "the canaries were not run, because the scenario did not pass";
        return report.notes.extend(wants_all.then(|| note.to_owned()));
    }
    let current = TestedBuild {
        plan: sweep.selected.plan(),
        images: sweep.images,
    };
    let results = SideRunner::new(sweep, current).try_canaries(
        scope,
        &report.exercised.clients,
        &mut report.notes,
    );
    let recorded = recorded.filter(|build| {
        !build.plan.ends_with_workload() || build.plan.has(ModelRule::StoreCanaries)
    });
    let before = match recorded {
        Some(build) if !results.iter().all(CanaryResult::is_caught) => {
            Some(SideRunner::new(sweep, build).try_canaries(
                scope,
                &report.exercised.clients,
                &mut report.notes,
            ))
        }
        _ => None,
    };
    if sweep.campaign.is_cancelled() {
        return mark_interrupted(report, "some canaries");
    }
    if results.is_empty() {
        let why = "every node runs a client or tests; move them to a node of their own";
        match wants_all {
            true => report
                .properties
                .push(undecided("canaries", why.to_owned())),
            false => report
                .notes
                .push(format!("no canary shows that this test can fail: {why}")),
        }
    }
    let lost = lost_catches(
        current.plan,
        before.as_deref().unwrap_or_default(),
        &results,
    );
    if before.is_some() || !lost.is_empty() {
        report.properties.extend(lost);
    } else if wants_all || !results.iter().any(CanaryResult::is_caught) {
        report
            .properties
            .extend(results.iter().filter_map(CanaryResult::gap));
    }
    report.exercised.notices = coverage_in_words(&results);
    if results.iter().any(|result| result.may_be_suppressed(sweep)) {
        let note = "what the test would notice is hidden if it looks like a suppressed finding";
        report.notes.push(note.to_owned());
    }
    let decided = results
        .into_iter()
        .filter_map(|result| Some((result.name, result.catchers.ok()?)));
    report.exercised.canaries.extend(decided);
    *report = report.clone().finish();
}
