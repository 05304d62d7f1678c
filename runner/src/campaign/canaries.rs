//! `--canaries`: runs with faults that no system can survive, to show that a scenario's properties can fail.
//!
//! Each canary replaces the scenario's faults, and is compared with a control that has no faults at all.

use std::collections::{BTreeMap, BTreeSet};

use super::exercise::workloads;
use super::monitor::{BatchMonitor, MonitorOptions};
use super::sweep::{Sweep, mark_interrupted};
use crate::executor::{RunTask, TaskError, run_batch};
use crate::outcome::FindingKind;
use crate::outcome::model::{PropertyKind, PropertyOrigin, PropertyResult, RunReport, Verdict};
use crate::outcome::time::counted;
use crate::plan::Plan;
use crate::plan::fault::{Canary, CanaryHarm};
use crate::plan::model::{NodeSpec, ProcessSpec};
use crate::plan::property::PropertyCheck;
use crate::plan::workload::{RecoveryGoal, WORKLOAD_NODE};
use crate::property::CheckResult;
use crate::run::{RunEndReason, RunOutcome};

const ROLLBACK_NS: u64 = 3_000_000_000;
/// Canaries strike as the quiet period begins, if the run lasts this long before and after that.
const MARGIN_NS: u64 = 200_000_000;
/// Canaries strike this long before the quiet period, whose announcement a rollback would undo.
const LEAD_NS: u64 = 1_000_000;

const LOST_DATA: &str = "all servers lose data";
const READ_BACK: &str =
    "add a `workload`, or have a client read its writes back in the quiet period";
const READ_REPLICAS: &str = "read from every replica in the quiet period, or add `converge`";
const PROBE_SERVICE: &str =
    "give it a `ready` probe and add `service-checks`, or check a client's `progress`";

/// The verdicts of a run, or why it has none.
type RunVerdicts = Result<Vec<CheckResult>, String>;

/// A canary, with what to tell the user about it.
struct CanaryTrial {
    name: String,
    /// What a scenario that misses it would not notice, and what to do about that.
    advice: String,
    canary: Canary,
}

/// The indices of the nodes that are not clients. Canaries spare clients, which have to notice them.
fn servers(plan: &Plan, clients: &BTreeSet<String>) -> Vec<usize> {
    let has_tests = |process: &ProcessSpec| {
        plan.guests
            .get(&process.guest)
            .is_some_and(|guest| guest.tests.is_some())
    };
    let is_client = |node: &NodeSpec| {
        node.name == WORKLOAD_NODE
            || node.runs_suite
            || clients.contains(&node.name)
            || node.roles.iter().any(|role| role == "client")
            || node.workloads.iter().any(has_tests)
    };
    (0..plan.nodes.len())
        .filter(|index| !is_client(&plan.nodes[*index]))
        .collect()
}

/// Groups servers by the guests that they run. Jobs and the node of shared volumes are no services.
fn services(plan: &Plan, servers: &[usize]) -> BTreeMap<String, Vec<usize>> {
    let mut services: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for &index in servers
        .iter()
        .filter(|index| **index < plan.selectable_nodes().len())
    {
        let guests = Vec::from_iter(
            plan.nodes[index]
                .workloads
                .iter()
                .map(|process| &*process.guest),
        );
        if guests
            .iter()
            .filter_map(|name| plan.guests.get(*name))
            .any(|guest| !guest.may_complete())
        {
            services
                .entry(guests.join(" and "))
                .or_default()
                .push(index);
        }
    }
    services
}

impl CanaryTrial {
    /// The canaries that apply to a plan.
    fn all(plan: &Plan, clients: &BTreeSet<String>) -> Vec<Self> {
        let (quiet_ns, end_ns) = (plan.faults.quiet_from_ns, plan.run.duration_ns);
        let at_ns = match quiet_ns.min(end_ns.saturating_sub(quiet_ns)) >= MARGIN_NS {
            true => quiet_ns - LEAD_NS,
            false => end_ns / 3 * 2,
        };
        let canary = |nodes: &[usize], harm| Canary {
            at_ns,
            nodes: nodes.to_vec(),
            harm,
        };
        let rollback = |cut_from: &[usize]| CanaryHarm::Rollback {
            to_ns: at_ns.saturating_sub(ROLLBACK_NS),
            cut_from: cut_from.to_vec(),
        };
        let servers = servers(plan, clients);
        let mut trials = Vec::from_iter((!servers.is_empty()).then(|| Self {
            name: LOST_DATA.to_owned(),
            advice: format!("lost data; {READ_BACK}"),
            canary: canary(&servers, rollback(&[])),
        }));
        for (service, nodes) in services(plan, &servers) {
            if let [peers @ .., last] = &nodes[..]
                && !peers.is_empty()
            {
                trials.push(Self {
                    name: format!("{} stays behind", plan.nodes[*last].name),
                    advice: format!("a stale replica of `{service}`; {READ_REPLICAS}"),
                    canary: canary(&[*last], rollback(peers)),
                });
            }
            trials.push(Self {
                name: format!("{service} stays down"),
                advice: format!("that `{service}` is gone; {PROBE_SERVICE}"),
                canary: canary(&nodes, CanaryHarm::Outage),
            });
        }
        trials
    }

    /// The canary with a rollback of the whole run, for clients that write only early on.
    fn deepened(&self) -> Option<Canary> {
        let mut canary = self.canary.clone();
        let CanaryHarm::Rollback { to_ns, .. } = &mut canary.harm else {
            return None;
        };
        (std::mem::take(to_ns) > 0).then_some(canary)
    }

    /// Whether this is a stale replica whose answers a workload checks: against those of its peers, or with
    /// a history that is among the `data_checks`. If none is wrong, it has no data of its own or
    /// refuses to answer.
    fn is_checked(&self, plan: &Plan, data_checks: &[String]) -> bool {
        let checks = |name: &String| {
            plan.properties
                .iter()
                .any(|property| match &property.check {
                    PropertyCheck::Recovery { workload, goal } => {
                        workload == name && *goal == RecoveryGoal::ReplicasAgree
                    }
                    _ => {
                        property.name == format!("history: {name}")
                            && data_checks.contains(&property.name)
                    }
                })
        };
        let mut servers = workloads(plan)
            .filter(|workload| checks(&workload.name))
            .flat_map(|it| &it.servers);
        matches!(&self.canary.harm, CanaryHarm::Rollback { cut_from, .. } if !cut_from.is_empty())
            && servers.any(|server| server.node == plan.nodes[self.canary.nodes[0]].name)
    }

    /// The properties that passed in the control and noticed the canary.
    fn catchers(&self, control: &[CheckResult], results: &[CheckResult]) -> Vec<String> {
        // A rollback breaks connections, so a stall does not show that the data was checked.
        let needs_data_check = match &self.canary.harm {
            CanaryHarm::Rollback { cut_from, .. } => cut_from.is_empty(),
            CanaryHarm::Outage => false,
        };
        let noticed = |result: &&CheckResult| {
            let is_liveness = matches!(
                result.kind,
                PropertyKind::Liveness | PropertyKind::Convergence
            );
            match result.verdict {
                _ if result.unreached => false,
                Verdict::Pass => false,
                Verdict::Inconclusive => is_liveness && !needs_data_check,
                Verdict::Fail => {
                    !(needs_data_check
                        && matches!(
                            result.failure,
                            Some(FindingKind::Liveness | FindingKind::Hang)
                        ))
                }
            }
        };
        let troubled = control
            .iter()
            .filter(|result| result.verdict != Verdict::Pass && !result.unreached);
        let troubled: BTreeSet<String> = troubled.map(CheckResult::identity).collect();
        let catchers = results
            .iter()
            .filter(noticed)
            .filter(|result| !troubled.contains(&result.identity()));
        catchers.map(|result| result.name.clone()).collect()
    }
}

fn verdicts(outcome: Result<RunOutcome, TaskError>) -> RunVerdicts {
    let outcome = outcome.map_err(|error| error.to_string())?;
    match outcome.end {
        RunEndReason::Complete => Ok(outcome.judgements),
        RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) => Err(why),
        _ => Err("its nodes did not start".to_owned()),
    }
}

/// Runs the sweep's first seed with each canary in place of the scenario's faults. `None` is the control.
fn run_with(sweep: &Sweep<'_>, canaries: impl Iterator<Item = Option<Canary>>) -> Vec<RunVerdicts> {
    let mut base = sweep.selected.plan().clone();
    (base.faults.schedule, base.faults.random) = Default::default();
    (base.run.forks, base.run.decisions, base.run.redraws) = Default::default();
    base.run.stop_on_failure = false;
    let with = |canary| {
        let mut plan = base.clone();
        plan.faults.canary = canary;
        plan
    };
    let plans: Vec<Plan> = canaries.map(with).collect();
    if plans.is_empty() {
        return Vec::new();
    }
    let seed = sweep.seeds.first().copied().unwrap_or(base.run.seed_first);
    let tape = crate::run::tape(&base, seed);
    let template = sweep.cluster(&tape).run_task();
    let tasks = Vec::from_iter(plans.iter().map(|plan| RunTask { plan, ..template }));
    // Progress events would announce the failures that canaries are meant to cause.
    let options = MonitorOptions {
        quiet: true,
        ..MonitorOptions::default()
    };
    let monitor = BatchMonitor::start(sweep.campaign, &base, &vec![seed; tasks.len()], options);
    let results = run_batch(&tasks, sweep.jobs, &monitor, &|_, outcome| {
        verdicts(outcome)
    });
    monitor.finish();
    results
        .into_iter()
        .map(|result| result.unwrap_or_else(|| Err("it did not start".to_owned())))
        .collect()
}

fn undecided(name: &str, reason: String) -> PropertyResult {
    PropertyResult {
        origin: PropertyOrigin::BuiltIn,
        reason,
        ..PropertyResult::new(
            name.to_owned(),
            PropertyKind::Reachable,
            Verdict::Inconclusive,
        )
    }
}

/// Runs the canaries, records in `report` what caught each, and returns a property for each that nothing did.
fn try_all(sweep: &Sweep<'_>, report: &mut RunReport) -> Result<Vec<PropertyResult>, String> {
    let trials = CanaryTrial::all(sweep.selected.plan(), &report.exercised.clients);
    if trials.is_empty() {
        return Err(
            "every node runs a client or tests; move them to a node of their own".to_owned(),
        );
    }
    sweep.campaign.note(&format!(
        "running {}",
        counted(trials.len() as u64, "canary", "canaries")
    ));
    let canaries = trials.iter().map(|trial| Some(trial.canary.clone()));
    let mut results = run_with(sweep, [None].into_iter().chain(canaries));
    let control = results
        .remove(0)
        .map_err(|why| format!("the run without faults has no verdict: {why}"))?;
    let judge = |trial: &CanaryTrial, result: RunVerdicts| {
        result.map(|results| trial.catchers(&control, &results))
    };
    let mut caught: Vec<_> = trials
        .iter()
        .zip(results)
        .map(|(trial, result)| (trial, judge(trial, result)))
        .collect();
    let missed = caught
        .iter_mut()
        .filter(|(_, catchers)| catchers.as_ref().is_ok_and(Vec::is_empty));
    let (missed, deeper): (Vec<_>, Vec<_>) = missed
        .filter_map(|entry| entry.0.deepened().map(|canary| (entry, Some(canary))))
        .unzip();
    for ((trial, catchers), result) in missed.into_iter().zip(run_with(sweep, deeper.into_iter())) {
        *catchers = judge(trial, result);
        if catchers.as_ref().is_ok_and(|names| !names.is_empty()) {
            let name = &trial.name;
            report.notes.push(format!(
                "the canary \"{name}\" was caught only when it undid the whole run"
            ));
        }
    }
    let mut gaps = Vec::new();
    for (trial, catchers) in caught {
        let property = format!("canary: {}", trial.name);
        let data_checks = report
            .exercised
            .canaries
            .get(LOST_DATA)
            .map_or(&[][..], Vec::as_slice);
        match catchers {
            Ok(catchers)
                if catchers.is_empty() && trial.is_checked(sweep.selected.plan(), data_checks) =>
            {
                let why = "the workload checks that server's answers, and it gave no wrong one";
                report.notes.push(format!(
                    "the canary \"{}\" does not apply: {why}",
                    trial.name
                ));
            }
            Ok(catchers) => {
                let advice = format!("this scenario would not notice {}", trial.advice);
                gaps.extend(catchers.is_empty().then(|| undecided(&property, advice)));
                report
                    .exercised
                    .canaries
                    .insert(trial.name.clone(), catchers);
            }
            Err(why) => gaps.push(undecided(
                &property,
                format!("its run has no verdict: {why}"),
            )),
        }
    }
    Ok(gaps)
}

/// Adds the results of the canaries to the first report, unless the scenario has already failed.
pub(super) fn run(sweep: &Sweep<'_>, reports: &mut [RunReport]) {
    let is_sound = reports
        .iter()
        .all(|report| report.totals.failed == 0 && report.errors.is_empty());
    let Some(report) = reports.first_mut() else {
        return;
    };
    if !is_sound {
        return report
            .notes
            .push("the canaries were not run, because the scenario did not pass".to_owned());
    }
    let gaps = try_all(sweep, report).unwrap_or_else(|why| vec![undecided("canaries", why)]);
    if sweep.campaign.is_cancelled() {
        return mark_interrupted(report, "some canaries");
    }
    report.properties.extend(gaps);
    *report = report.clone().finish();
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::campaign::{Campaign, CampaignOptions, RunOptions};
    use crate::outcome::Verdict;

    /// The language cannot take a workload's checker away, so this edits the plan.
    fn assert_missed_without_history(example: &str) {
        let scratch = chaosrun_test_support::ScratchDir::new();
        let file = format!("../scenarios/services/{}.kdl", example.replace('_', "-"));
        let campaign = Campaign::new(CampaignOptions::default());
        let mut scenarios = campaign
            .load(&[Path::new(env!("CARGO_MANIFEST_DIR")).join(file)])
            .unwrap();
        scenarios.retain(|scenario| scenario.plan().matrix_variant() == "right");
        scenarios.truncate(1);
        let plan = &mut scenarios[0].compiled.plan;
        plan.properties
            .retain(|property| !property.name.starts_with("history: "));
        (plan.faults.schedule, plan.faults.random) = Default::default();
        let options = RunOptions {
            out: Some(scratch.path().join("out")),
            canaries: true,
            ..RunOptions::default()
        };
        let results = campaign.run(&scenarios, &options).unwrap();
        let properties = &results.document.reports[0].properties;
        let canary = properties
            .iter()
            .find(|it| it.name == "canary: all servers lose data");
        let canary =
            canary.unwrap_or_else(|| panic!("{:#?}", results.document.reports[0].exercised));
        assert_eq!(canary.verdict, Verdict::Inconclusive);
        assert!(
            canary.reason.contains("would not notice lost data"),
            "{}",
            canary.reason
        );
    }

    macro_rules! lost_data_is_missed_without_the_history_of {
        ($($example:ident),*) => {$(
            #[test]
            #[ignore = "runs a real server several times"]
            fn $example() {
                assert_missed_without_history(stringify!($example));
            }
        )*};
    }

    lost_data_is_missed_without_the_history_of!(
        etcd,
        garage,
        mariadb,
        mongodb,
        nats,
        postgresql,
        rabbitmq,
        redis_sentinel,
        sqlite,
        web,
        zookeeper
    );
}
