//! The judge of one run: all checkers of a plan, fed with observations.

use std::collections::BTreeSet;

use super::always::AlwaysChecker;
use super::append_list::AppendListChecker;
use super::assertions::AssertionsChecker;
use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::converge::ConvergeChecker;
use super::eventually::EventuallyChecker;
use super::exit::{ExitChecker, loses_memory};
use super::linearizable::LinearizableChecker;
use super::lines::LineSplitter;
use super::monotonic::MonotonicChecker;
use super::never::NeverChecker;
use super::no_hang::NoHangChecker;
use super::no_panic::NoPanicChecker;
use super::observation::{Observation, ObservationKind};
use super::pattern::ConsoleMatcher;
use super::progress::ProgressChecker;
use super::reachable::ReachableChecker;
use super::replication::{self, ReplicationChecker};
use super::sometimes::SometimesChecker;
use super::subject::{AssertionTracker, CheckSubject};
use super::unique::UniqueChecker;
use crate::outcome::PropertyKind;
use chaosrun_language::plan::model::Plan;
use chaosrun_language::plan::property::{PropertyCheck, PropertySpec, PropertySubject};

/// All checkers of a plan. It can be copied in the middle of a run, when the run is forked.
#[derive(Clone)]
pub struct Checkers {
    checkers: Vec<Box<dyn Checker>>,
    lines: LineSplitter,
    now_ns: u64,
    failed: bool,
}

impl Checkers {
    /// The judge of a run of this plan.
    #[must_use]
    pub fn new(plan: &Plan) -> Self {
        let checker = |property| build_checker(plan, property);
        let mut checkers: Vec<_> = plan.properties.iter().map(checker).collect();
        checkers.extend(implicit_assertions(plan));
        if !is_excepted(plan, replication::NAME) {
            checkers.push(Box::new(ReplicationChecker::default()));
        }
        Self {
            checkers,
            lines: LineSplitter::joining(),
            now_ns: 0,
            failed: false,
        }
    }

    /// Tells all checkers what happened. True if it is certain that a property is violated; with
    /// `stop-on-failure` that ends the run.
    pub fn observe(&mut self, observation: &Observation<'_>) -> bool {
        self.advance_to(observation.time_ns);
        for checker in &mut self.checkers {
            checker.observe(observation);
        }
        let checkers = &mut self.checkers;
        match (&observation.kind, observation.node) {
            (ObservationKind::Console(bytes), Some(node)) => {
                self.lines.push(
                    node,
                    (observation.seq, observation.time_ns),
                    bytes,
                    |line| {
                        checkers.iter_mut().for_each(|checker| checker.line(line));
                    },
                );
            }
            (ObservationKind::Node(change), Some(node)) if loses_memory(change) => {
                self.lines.end(node, |line| {
                    checkers.iter_mut().for_each(|checker| checker.line(line));
                });
            }
            _ => {}
        }
        self.update_failed()
    }

    /// Tells all checkers that time has come so far and nothing else happened. The run calls it
    /// from time to time, so that what does not happen is noticed. True as with [`Checkers::observe`].
    pub fn advance(&mut self, now_ns: u64) -> bool {
        self.advance_to(now_ns);
        self.update_failed()
    }

    /// Whether it is certain that a property is violated.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.failed
    }

    /// Time has come so far; lines that rest since a moment before are told at that moment.
    fn advance_to(&mut self, now_ns: u64) {
        while let Some(idle_ns) = self
            .lines
            .next_idle_ns()
            .filter(|idle_ns| *idle_ns <= now_ns)
        {
            self.advance_checkers(idle_ns);
            let checkers = &mut self.checkers;
            self.lines.flush_idle(idle_ns, |line| {
                checkers.iter_mut().for_each(|checker| checker.line(line));
            });
        }
        self.advance_checkers(now_ns);
    }

    fn advance_checkers(&mut self, now_ns: u64) {
        if now_ns > self.now_ns {
            self.now_ns = now_ns;
            for checker in &mut self.checkers {
                checker.advance(now_ns);
            }
        }
    }

    fn update_failed(&mut self) -> bool {
        self.failed = self.failed || self.checkers.iter().any(|checker| checker.has_failed());
        self.failed
    }

    /// Keeps [`Checkers::finish`] from taking unfinished lines for whole ones, where the run only pauses: half a
    /// line may match what the whole one will not, or the other way round.
    pub fn forget_unfinished_lines(&mut self) {
        self.lines = LineSplitter::joining();
    }

    /// Decides: the judgements in the order of the plan's properties, with each SDK assertion's at
    /// the place of `assertions`. There is one for each property at least. Where a plan has no `assertions`,
    /// those that are violated come last: what a program calls impossible must not pass unseen.
    #[must_use]
    pub fn finish(mut self, end: &RunEnd) -> Vec<CheckResult> {
        self.advance_to(end.time_ns);
        let checkers = &mut self.checkers;
        self.lines.end_all(|line| {
            checkers.iter_mut().for_each(|checker| checker.line(line));
        });
        let decide = |checker: &mut Box<dyn Checker>| checker.finish(end);
        self.checkers.iter_mut().flat_map(decide).collect()
    }
}

/// The nodes of a set of the plan. A set that the plan does not have is empty, and its property
/// inconclusive.
fn nodes(plan: &Plan, set: &str) -> BTreeSet<String> {
    match plan.node_sets.get(set) {
        Some(nodes) => nodes.iter().cloned().collect(),
        None if set == "all" => plan.nodes.iter().map(|node| node.name.clone()).collect(),
        None => BTreeSet::new(),
    }
}

/// The programs on nodes, as (node, process).
fn programs(plan: &Plan, set: &str, process: Option<&str>) -> Vec<(String, String)> {
    let on = nodes(plan, set);
    let mut out = Vec::new();
    for node in plan.nodes.iter().filter(|node| on.contains(&node.name)) {
        for workload in &node.workloads {
            if process.is_none_or(|process| process == workload.guest) {
                out.push((node.name.clone(), workload.guest.clone()));
            }
        }
    }
    out
}

fn compile_subject(plan: &Plan, subject: &PropertySubject) -> Result<CheckSubject, String> {
    match subject {
        PropertySubject::Assertion { message } => {
            Ok(CheckSubject::Assertion(AssertionTracker::new(message)))
        }
        PropertySubject::Console { pattern, on } => match ConsoleMatcher::new(pattern) {
            Ok(matcher) => Ok(CheckSubject::Console {
                matcher,
                nodes: nodes(plan, on),
            }),
            Err(error) => Err(format!("the pattern cannot be used: {error}")),
        },
    }
}

/// Whether `assertions except=` names a property.
fn is_excepted(plan: &Plan, name: &str) -> bool {
    plan.properties.iter().any(|property| {
        matches!(&property.check, PropertyCheck::Assertions { except, .. } if except.iter().any(|one| one == name))
    })
}

/// Who looks at assertions if the plan does not say which count.
fn implicit_assertions(plan: &Plan) -> Option<Box<dyn Checker>> {
    let checks = || plan.properties.iter().map(|property| &property.check);
    if checks().any(|check| matches!(check, PropertyCheck::Assertions { .. })) {
        return None;
    }
    let message = |check: &PropertyCheck| match check {
        PropertyCheck::Reachable { message }
        | PropertyCheck::Always {
            subject: PropertySubject::Assertion { message },
        }
        | PropertyCheck::Never {
            subject: PropertySubject::Assertion { message },
        }
        | PropertyCheck::Sometimes {
            subject: PropertySubject::Assertion { message },
        }
        | PropertyCheck::Eventually {
            subject: PropertySubject::Assertion { message },
            ..
        } => Some(message.clone()),
        PropertyCheck::Always { .. }
        | PropertyCheck::Never { .. }
        | PropertyCheck::Sometimes { .. }
        | PropertyCheck::Eventually { .. }
        | PropertyCheck::Assertions { .. }
        | PropertyCheck::Exit { .. }
        | PropertyCheck::NoPanic { .. }
        | PropertyCheck::NoHang { .. }
        | PropertyCheck::Progress { .. }
        | PropertyCheck::Converge { .. }
        | PropertyCheck::Unique { .. }
        | PropertyCheck::Monotonic { .. }
        | PropertyCheck::Linearizable { .. }
        | PropertyCheck::AppendList { .. } => None,
    };
    let decided: Vec<String> = checks().filter_map(message).collect();
    let names = plan.properties.iter().map(|property| property.name.clone());
    Some(Box::new(AssertionsChecker::for_violations_only(
        &decided,
        names.collect(),
    )))
}

fn build_checker(plan: &Plan, property: &PropertySpec) -> Box<dyn Checker> {
    let name = property.name.as_str();
    let on_nodes = |set| nodes(plan, set);
    let of_subject = |subject, new: &dyn Fn(CheckSubject) -> Box<dyn Checker>| match compile_subject(
        plan, subject,
    ) {
        Ok(watched) => new(watched),
        Err(reason) => Box::new(InconclusiveChecker::new(
            name,
            kind_of(&property.check),
            reason,
        )),
    };
    match &property.check {
        PropertyCheck::Always { subject } => {
            of_subject(subject, &|it| Box::new(AlwaysChecker::new(name, it)))
        }
        PropertyCheck::Never { subject } => {
            of_subject(subject, &|it| Box::new(NeverChecker::new(name, it)))
        }
        PropertyCheck::Sometimes { subject } => {
            of_subject(subject, &|it| Box::new(SometimesChecker::new(name, it)))
        }
        PropertyCheck::Eventually {
            subject,
            within_ns,
            after,
        } => of_subject(subject, &|it| {
            Box::new(EventuallyChecker::new(name, it, *within_ns, *after))
        }),
        PropertyCheck::Progress {
            value,
            on,
            within_ns,
            after,
        } => Box::new(ProgressChecker::new(
            name,
            value,
            on_nodes(on),
            *within_ns,
            *after,
        )),
        PropertyCheck::Converge {
            value,
            on,
            within_ns,
            after,
        } => Box::new(ConvergeChecker::new(
            name,
            value,
            on_nodes(on),
            *within_ns,
            *after,
        )),
        PropertyCheck::Unique { value, on, per } => Box::new(UniqueChecker::new(
            name,
            value,
            on_nodes(on),
            per.as_deref(),
        )),
        PropertyCheck::Monotonic {
            value,
            on,
            strict,
            across_restarts,
        } => {
            let on = on_nodes(on);
            Box::new(MonotonicChecker::new(
                name,
                value,
                on,
                *strict,
                *across_restarts,
            ))
        }
        PropertyCheck::Assertions { only, except } => {
            let names = plan.properties.iter().map(|other| other.name.clone());
            Box::new(AssertionsChecker::new(name, only, except, names.collect()))
        }
        PropertyCheck::Reachable { message } => Box::new(ReachableChecker::new(name, message)),
        PropertyCheck::Exit {
            on,
            process,
            codes,
            required,
        } => {
            let programs = programs(plan, on, process.as_deref());
            Box::new(ExitChecker::new(name, programs, codes, *required))
        }
        PropertyCheck::NoPanic { on } => Box::new(NoPanicChecker::new(name, on_nodes(on))),
        PropertyCheck::NoHang { on, within_ns } => {
            let ready_ns = plan.ready.within_ns;
            Box::new(NoHangChecker::new(name, on_nodes(on), *within_ns, ready_ns))
        }
        PropertyCheck::Linearizable { history, model } => {
            Box::new(LinearizableChecker::new(name, history, *model))
        }
        PropertyCheck::AppendList { history, level } => {
            Box::new(AppendListChecker::new(name, history, *level))
        }
    }
}

/// What kind of property a check is in reports.
#[must_use]
pub const fn kind_of(check: &PropertyCheck) -> PropertyKind {
    match check {
        PropertyCheck::Assertions { .. } | PropertyCheck::Always { .. } => PropertyKind::Always,
        PropertyCheck::Never { .. } => PropertyKind::Never,
        PropertyCheck::Sometimes { .. } => PropertyKind::Sometimes,
        PropertyCheck::Eventually { .. } => PropertyKind::Eventually,
        PropertyCheck::Reachable { .. } => PropertyKind::Reachable,
        PropertyCheck::Exit { .. } => PropertyKind::ExitCode,
        PropertyCheck::NoPanic { .. } => PropertyKind::NoPanic,
        PropertyCheck::NoHang { .. } => PropertyKind::NoHang,
        PropertyCheck::Progress { .. } => PropertyKind::Liveness,
        PropertyCheck::Converge { .. } => PropertyKind::Convergence,
        PropertyCheck::Unique { .. } => PropertyKind::Uniqueness,
        PropertyCheck::Monotonic { .. } => PropertyKind::Monotonicity,
        PropertyCheck::Linearizable { .. } => PropertyKind::Linearizable,
        PropertyCheck::AppendList { .. } => PropertyKind::AppendList,
    }
}

/// A property that cannot be judged, with the reason.
#[derive(Debug, Clone)]
struct InconclusiveChecker {
    name: String,
    kind: PropertyKind,
    reason: String,
}

impl InconclusiveChecker {
    fn new(name: &str, kind: PropertyKind, reason: String) -> Self {
        let name = name.to_owned();
        Self { name, kind, reason }
    }
}

impl Checker for InconclusiveChecker {
    fn observe(&mut self, _seen: &Observation<'_>) {}

    fn has_failed(&self) -> bool {
        false
    }

    fn finish(&mut self, _end: &RunEnd) -> Vec<CheckResult> {
        vec![CheckResult::inconclusive(
            &self.name,
            self.kind,
            &*self.reason,
        )]
    }
}
