//! Root cause analysis by bisection: finds the individual random decisions that a failure needs in
//! the interval where it became likely. The decisions are frame deliveries, vCPU time slices and
//! guest random numbers.
//!
//! There may be thousands, so they are changed in groups while all other decisions stay fixed. A
//! group whose change prevents the failure is split into smaller groups.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use chaosrun_judge::report::timeline::describe_frame;
use chaosrun_outcome::outcome::time::{counted, seconds_micros, seconds_millis};
use chaosrun_simulator::executor::{
    BranchRequest, Executor, ExecutorError, PathStep, Segment, SegmentTape, StopCheck, execute_all,
};
use chaosrun_simulator::run::{DecisionKind, RandomDecision};
use chaosrun_vmm::tape::Tape;
use serde_json::{Value, json};

use super::session::{DebugSession, Preemption};

/// The number of groups in the first split, and in each later split of a group.
const GROUPS: [usize; 2] = [32, 8];
/// No further group is split after this many runs for one kind of decision.
const MAX_RUNS: usize = 200;
/// The maximum number of groups printed for one kind of decision.
const MAX_SHOWN: usize = 10;

/// A snapshot of the recorded run, identified by its path.
pub(super) struct BranchPoint {
    pub path: Vec<PathStep>,
    /// The snapshot's time, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The tape with which the recorded run continues.
    pub tape: Tape,
}

impl BranchPoint {
    /// A request for a branch from here.
    pub fn request(&self, tape: SegmentTape, until_ns: u64) -> BranchRequest {
        BranchRequest::new(self.path.clone(), Segment { tape, until_ns })
    }
}

/// The failure, and the interval whose decisions are examined.
pub(super) struct SearchWindow<'a> {
    /// The snapshot at the start of the interval.
    pub from: &'a BranchPoint,
    /// The end of the interval, in nanoseconds of virtual time since power-on.
    pub to_ns: u64,
    /// When each run is stopped, in the same unit.
    pub until_ns: u64,
    /// The name of the violated property.
    pub property: &'a str,
    /// Replacement values for guest random numbers. Several are tried, because one may have the
    /// same effect as the original.
    pub replacements: [u64; 4],
}

/// Decisions whose joint change prevents the failure, and which could not be narrowed further.
#[derive(Debug, Clone)]
pub struct DecisionGroup {
    /// The decisions, ordered by stream and number.
    pub decisions: Vec<RandomDecision>,
    /// The replacement for guest random numbers that prevented the failure.
    pub other: u64,
}

/// The result for one kind of decision.
#[derive(Debug)]
pub struct DecisionKindResult {
    /// The kind: `frames`, `turns` (vCPU time slices) or `random numbers`.
    pub name: &'static str,
    /// The number of such decisions in the interval.
    pub count: usize,
    /// The groups whose change prevents the failure.
    pub needed: Vec<DecisionGroup>,
    /// The number of inconclusive runs, which may hide further required decisions.
    pub inconclusive: usize,
}

/// The random decisions that a failure needs.
#[derive(Debug)]
pub struct RootCause {
    /// The start and end of the examined interval, in nanoseconds of virtual time since power-on.
    pub span_ns: (u64, u64),
    /// When each run was stopped, in the same unit.
    pub until_ns: u64,
    /// The result for each kind of decision that occurred in the interval.
    pub kinds: Vec<DecisionKindResult>,
}

/// Finds the required decisions. Returns `None` if even the unchanged run does not fail by the
/// window's `until_ns`.
///
/// # Errors
/// A world failed, or `stop` returned a reason.
pub(super) fn search(
    executor: &mut dyn Executor<BranchRequest>,
    window: &SearchWindow<'_>,
    stop: StopCheck<'_>,
) -> Result<Option<RootCause>, ExecutorError> {
    let fails = execute_all(executor, &[window.request(&[], 0)], stop, &|result| {
        result.violates(window.property)
    })?;
    if fails != [Some(true)] {
        return Ok(None);
    }
    let listing = window.from.request(
        SegmentTape::Inherit {
            list_decisions: true,
        },
        window.to_ns,
    );
    let mut all = execute_all(executor, &[listing], stop, &|result| result.decisions)?.remove(0);
    // Sort so that a group holds consecutive decisions of the same stream.
    all.sort_by(|a, b| (&a.stream, a.number).cmp(&(&b.stream, b.number)));
    let mut kinds = Vec::new();
    for name in ["frames", "turns", "random numbers"] {
        let of_kind = all.iter().filter(|decision| kind(decision) == name);
        let of_kind: Vec<RandomDecision> = of_kind.cloned().collect();
        let mut bisection = DecisionBisection {
            executor,
            window,
            stop,
            runs_left: MAX_RUNS,
            inconclusive: 0,
        };
        let mut needed = Vec::new();
        for (group, replacement) in bisection.required(&of_kind, GROUPS[0])? {
            bisection.narrow(group, replacement, &mut needed)?;
        }
        if !of_kind.is_empty() {
            kinds.push(DecisionKindResult {
                name,
                count: of_kind.len(),
                needed,
                inconclusive: bisection.inconclusive,
            });
        }
    }
    Ok(Some(RootCause {
        span_ns: (window.from.at_ns, window.to_ns),
        until_ns: window.until_ns,
        kinds,
    }))
}

impl SearchWindow<'_> {
    /// A request for the recorded run with the decisions in `changed` replaced by their alternatives.
    fn request(&self, changed: &[RandomDecision], replacement: u64) -> BranchRequest {
        let mut tape = self.from.tape.clone();
        for decision in changed {
            decision.apply_alternative(&mut tape, replacement);
        }
        self.from
            .request(SegmentTape::ReplaceKeepingForks(tape), self.until_ns)
    }
}

const fn kind(decision: &RandomDecision) -> &'static str {
    match decision.kind {
        DecisionKind::Frame(_) => "frames",
        DecisionKind::TimeSlice => "turns",
        DecisionKind::Number => "random numbers",
    }
}

/// The bisection of one kind of decision.
struct DecisionBisection<'a> {
    executor: &'a mut dyn Executor<BranchRequest>,
    window: &'a SearchWindow<'a>,
    stop: StopCheck<'a>,
    runs_left: usize,
    inconclusive: usize,
}

impl DecisionBisection<'_> {
    /// Splits `decisions` into `count` groups, and returns those whose change prevents the failure, each
    /// with the replacement number that did so.
    fn required<'d>(
        &mut self,
        decisions: &'d [RandomDecision],
        count: usize,
    ) -> Result<Vec<(&'d [RandomDecision], u64)>, ExecutorError> {
        let window = self.window;
        let replacements = match decisions.first().map(|decision| &decision.kind) {
            Some(DecisionKind::Number) => &window.replacements[..],
            _ => &window.replacements[..1],
        };
        let groups = decisions.chunks(decisions.len().div_ceil(count).max(1));
        let attempts =
            groups.flat_map(|group| replacements.iter().map(move |number| (group, *number)));
        let requests = Vec::from_iter(
            attempts
                .clone()
                .map(|(group, number)| window.request(group, number)),
        );
        self.runs_left = self.runs_left.saturating_sub(requests.len());
        let fails = execute_all(self.executor, &requests, self.stop, &|result| {
            result.violates(window.property)
        })?;
        self.inconclusive += fails.iter().filter(|fails| fails.is_none()).count();
        let passing = attempts
            .zip(fails)
            .filter(|(_, fails)| *fails == Some(false));
        let mut required: Vec<_> = passing.map(|(attempt, _)| attempt).collect();
        required.dedup_by_key(|(group, _)| group.as_ptr());
        Ok(required)
    }

    /// Recursively narrows a required group, and appends the smallest required groups to `into`.
    fn narrow(
        &mut self,
        group: &[RandomDecision],
        replacement: u64,
        into: &mut Vec<DecisionGroup>,
    ) -> Result<(), ExecutorError> {
        let smaller = match group.len() > 1 && self.runs_left > 0 {
            true => self.required(group, GROUPS[1])?,
            false => Vec::new(),
        };
        if smaller.is_empty() {
            into.push(DecisionGroup {
                decisions: group.to_vec(),
                other: replacement,
            });
        }
        for (group, replacement) in smaller {
            self.narrow(group, replacement, into)?;
        }
        Ok(())
    }
}

/// The preemptions that scheduling decisions caused, by stream and number.
pub(crate) type Preemptions = BTreeMap<(Arc<str>, u64), Preemption>;

impl RootCause {
    /// The first decision of each required group of time slices that is shown.
    pub(crate) fn time_slices(&self) -> impl Iterator<Item = &RandomDecision> {
        let groups = self
            .kinds
            .iter()
            .flat_map(|kind| kind.needed.iter().take(MAX_SHOWN));
        groups
            .filter_map(|group| group.decisions.first())
            .filter(|decision| decision.kind == DecisionKind::TimeSlice)
    }

    /// Finds the threads and functions at which those slices end.
    pub(crate) fn preemptions(&self, session: &mut DebugSession<'_>) -> Preemptions {
        let explain = |decision: &RandomDecision| {
            let found = session
                .preemption(decision, self.span_ns.0..self.until_ns)
                .ok()??;
            Some(((Arc::clone(&decision.stream), decision.number), found))
        };
        self.time_slices().filter_map(explain).collect()
    }

    pub(crate) fn json(&self, preemptions: &Preemptions) -> Value {
        let group = |group: &DecisionGroup| {
            let options = Vec::from_iter(
                group
                    .decisions
                    .iter()
                    .map(|decision| group.set_option(decision)),
            );
            let about = group.decisions.first().map(describe);
            json!({ "about": about, "set": options, "preemption": group.preemption(preemptions) })
        };
        let kinds = self.kinds.iter().map(|it| {
  let required = Vec::from_iter(it.needed.iter().map(group));
  json!({ "kind": it.name, "count": it.count, "inconclusive": it.inconclusive, "required": required })
 });
        json!({ "from_ns": self.span_ns.0, "to_ns": self.span_ns.1, "kinds": Vec::from_iter(kinds) })
    }

    /// Renders the result for the terminal.
    #[must_use]
    pub(crate) fn render(&self, preemptions: &Preemptions) -> String {
        let (from, to) = self.span_ns;
        let mut out = format!(
            "The failure became likely between {} s and {} s. The random decisions in that interval were \
             changed in groups, with all others held fixed, and each run was stopped at {} s. A decision is \
             required if changing it prevents the failure.\n",
            seconds_millis(from),
            seconds_millis(to),
            seconds_millis(self.until_ns)
        );
        for DecisionKindResult {
            name,
            count,
            needed,
            inconclusive,
        } in &self.kinds
        {
            // `name` keeps its released values, which are not the terms that are printed.
            let noun = match *name {
                "frames" => "frame",
                "turns" => "vCPU time slice",
                _ => "random number",
            };
            let count = counted(*count as u64, noun, &format!("{noun}s"));
            let found = match (needed.len(), inconclusive) {
                (0, 0) => "no single one is required",
                (0, _) => "none is known to be required",
                _ => "these are required:",
            };
            let _ = writeln!(out, "\n  of {count}, {found}");
            for group in needed.iter().take(MAX_SHOWN) {
                let _ = writeln!(out, "    {}", group.line(preemptions));
            }
            if needed.len() > MAX_SHOWN {
                let _ = writeln!(out, "    and {} more", needed.len() - MAX_SHOWN);
            }
            if *inconclusive > 0 {
                let _ = writeln!(out, "    {inconclusive} of the runs were inconclusive");
            }
        }
        out
    }
}

impl DecisionGroup {
    fn preemption<'a>(&self, all: &'a Preemptions) -> Option<&'a Preemption> {
        self.decisions
            .first()
            .and_then(|first| all.get(&(Arc::clone(&first.stream), first.number)))
    }

    /// The value of `whatif --set` that changes a decision.
    fn set_option(&self, decision: &RandomDecision) -> String {
        let value = match decision.alternative(self.other) {
            u64::MAX => "max".to_owned(),
            value => value.to_string(),
        };
        format!("{}:{}={value}", decision.stream, decision.number)
    }

    /// One line that describes the group and, for a single decision, gives the `--set` option that
    /// changes it.
    fn line(&self, preemptions: &Preemptions) -> String {
        let decisions = &self.decisions;
        let (Some(first), Some(last)) = (decisions.first(), decisions.last()) else {
            return String::new();
        };
        let RandomDecision { stream, number, .. } = first;
        let times = decisions.iter().map(|decision| decision.at_ns);
        let from = seconds_micros(times.clone().min().unwrap_or(0));
        let option = format!("--set '{}'", self.set_option(first));
        if let Some(preemption) = self.preemption(preemptions) {
            let rest = match decisions.len() {
                1 => option,
                count => format!("(the first of {count} that were changed as a group)"),
            };
            return format!(
                "{} s  {}\n      {rest}",
                seconds_micros(preemption.at_ns),
                preemption.describe()
            );
        }
        if decisions.len() == 1 {
            return format!("{from} s  {}  {option}", describe(first));
        }
        let to = seconds_micros(times.max().unwrap_or(0));
        format!(
            "{from} s to {to} s  {} decisions changed as a group, {stream}:{number} to {}:{}",
            decisions.len(),
            last.stream,
            last.number
        )
    }
}

fn describe(decision: &RandomDecision) -> String {
    let node = decision.stream.split('/').next().unwrap_or_default();
    match &decision.kind {
        DecisionKind::Frame(frame) => {
            let description = describe_frame(&frame.bytes).unwrap_or("a frame".to_owned());
            format!("{} → {}  {description}", frame.from, frame.to)
        }
        DecisionKind::TimeSlice => format!("a vCPU time slice of {node}"),
        DecisionKind::Number => format!("a random number of {node}"),
    }
}
