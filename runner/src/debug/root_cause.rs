//! Which single decisions a failure needs, of those that were made where it became likely: frames that
//! arrive, turns of virtual processors, and programs' random numbers.
//!
//! There may be thousands. So they are changed in parts, with all else decided as it was, and a part without
//! which the failure does not show is looked at in smaller ones.

use std::fmt::Write;

use crate::explore::ground::{Asked, ExecutorError, StopCheck, each, unless_stopped};
use crate::outcome::time::{seconds_micros, seconds_millis};
use crate::report::timeline::describe_frame;
use crate::run::{BranchRunner, BranchSnapshot, DecisionKind, RandomDecision};

/// Into how many parts the decisions of a kind are taken apart at first, and a part of them later.
const PARTS: [usize; 2] = [32, 8];
/// How many runs there are for a kind at most.
const MAX_RUNS: usize = 200;
/// How many parts of a kind are shown.
const MAX_SHOWN: usize = 10;

/// Where it is looked, and for what.
#[derive(Clone, Copy)]
pub(super) struct SearchWindow<'m, 'a> {
    /// The beginning.
    pub from: &'m BranchSnapshot<'a>,
    /// The end, in nanoseconds of virtual time since power-on.
    pub to_ns: u64,
    /// Up to when runs go on, as `to_ns`.
    pub until_ns: u64,
    /// The property that fails.
    pub property: &'m str,
    /// Programs get these random numbers instead of theirs, one after the other: the first may do the same.
    pub others: [u64; 4],
}

/// Decisions that are needed together.
#[derive(Debug, Clone)]
pub struct DecisionGroup {
    /// The decisions.
    pub decisions: Vec<RandomDecision>,
    /// The random number with which programs did not bring about the failure.
    pub other: u64,
}

/// Decisions of one kind.
#[derive(Debug)]
pub struct DecisionKindResult {
    /// What they are, in the plural.
    pub name: &'static str,
    /// How many there were.
    pub count: usize,
    /// Those without which the property does not fail.
    pub needed: Vec<DecisionGroup>,
    /// How many runs were not judged in full, so that it may need others.
    pub unjudged: usize,
}

/// What came of it.
#[derive(Debug)]
pub struct RootCause {
    /// The beginning and the end of the time that was looked at, in nanoseconds of virtual time since
    /// power-on.
    pub span_ns: (u64, u64),
    /// Up to when runs went on, as those.
    pub until_ns: u64,
    /// The kinds of which there were any.
    pub kinds: Vec<DecisionKindResult>,
}

/// Looks for the decisions that are needed. None if the property does not fail even with all of them, as far
/// as runs go on.
///
/// # Errors
/// If a world failed, or `stop` said so.
pub(super) fn search<'a>(
    walkers: &mut [BranchRunner<'a>],
    node: SearchWindow<'_, 'a>,
    stop: StopCheck<'_>,
) -> Result<Option<RootCause>, ExecutorError> {
    if node.fails(&mut walkers[0], &[], 0, stop)? != Some(true) {
        return Ok(None);
    }
    let mut all = walkers[0].decisions(node.from, node.to_ns, &mut Asked(stop))?;
    // What belongs together lies together.
    all.sort_by(|a, b| (&a.stream, a.number).cmp(&(&b.stream, b.number)));
    let mut kinds = Vec::new();
    for name in ["frames", "turns", "random numbers"] {
        let of_kind = all.iter().filter(|decision| kind(decision) == name);
        let of_kind: Vec<RandomDecision> = of_kind.cloned().collect();
        let mut search = DecisionBisection {
            walkers,
            place: node,
            stop,
            left: MAX_RUNS,
            unjudged: 0,
        };
        let mut needed = Vec::new();
        for (part, other) in search.needed(&of_kind, PARTS[0])? {
            search.narrow(part, other, &mut needed)?;
        }
        if !of_kind.is_empty() {
            kinds.push(DecisionKindResult {
                name,
                count: of_kind.len(),
                needed,
                unjudged: search.unjudged,
            });
        }
    }
    Ok(Some(RootCause {
        span_ns: (node.from.at_ns(), node.to_ns),
        until_ns: node.until_ns,
        kinds,
    }))
}

impl<'a> SearchWindow<'_, 'a> {
    /// Whether the property fails although some decisions are other ones; none if that is not known.
    fn fails(
        &self,
        walker: &mut BranchRunner<'a>,
        changed: &[RandomDecision],
        other: u64,
        stop: StopCheck<'_>,
    ) -> Result<Option<bool>, ExecutorError> {
        let mut tape = self.from.tape().clone();
        let changed = changed.iter();
        changed.for_each(|decision| decision.apply_alternative(&mut tape, other));
        let watch = &mut Asked(stop);
        let walked = walker.run_branch_with_forks(self.from, &tape, self.until_ns, watch)?;
        Ok(unless_stopped(walked)?.violates(self.property))
    }
}

const fn kind(decision: &RandomDecision) -> &'static str {
    match decision.what {
        DecisionKind::Frame(_) => "frames",
        DecisionKind::Turn => "turns",
        DecisionKind::Number => "random numbers",
    }
}

struct DecisionBisection<'s, 'a> {
    walkers: &'s mut [BranchRunner<'a>],
    place: SearchWindow<'s, 'a>,
    stop: StopCheck<'s>,
    /// How many more runs there may be.
    left: usize,
    unjudged: usize,
}

impl<'a> DecisionBisection<'_, 'a> {
    /// The parts of some decisions without which the property does not fail, each with the random number
    /// that it was tried with.
    fn needed<'d>(
        &mut self,
        of: &'d [RandomDecision],
        parts: usize,
    ) -> Result<Vec<(&'d [RandomDecision], u64)>, ExecutorError> {
        let (node, stop) = (self.place, self.stop);
        let others = match of.first().map(|decision| &decision.what) {
            Some(DecisionKind::Number) => &node.others[..],
            _ => &node.others[..1],
        };
        let parts = of.chunks(of.len().div_ceil(parts).max(1));
        let tried = parts.flat_map(|part| others.iter().map(move |other| (part, *other)));
        let tried: Vec<(&[RandomDecision], u64)> = tried.collect();
        self.left = self.left.saturating_sub(tried.len());
        let fails = |walker: &mut BranchRunner<'a>, (part, other): &(&[RandomDecision], u64)| {
            node.fails(walker, part, *other, stop)
        };
        let fails = each(self.walkers, &tried, &fails)?;
        self.unjudged += fails.iter().filter(|fails| fails.is_none()).count();
        let both = tried.into_iter().zip(fails);
        let mut needed: Vec<_> = both
            .filter(|(_, fails)| *fails == Some(false))
            .map(|(part, _)| part)
            .collect();
        needed.dedup_by_key(|(part, _)| part.as_ptr());
        Ok(needed)
    }

    /// Finds what is needed of a part that is.
    fn narrow(
        &mut self,
        part: &[RandomDecision],
        other: u64,
        into: &mut Vec<DecisionGroup>,
    ) -> Result<(), ExecutorError> {
        let smaller = match part.len() > 1 && self.left > 0 {
            true => self.needed(part, PARTS[1])?,
            false => Vec::new(),
        };
        if smaller.is_empty() {
            into.push(DecisionGroup {
                decisions: part.to_vec(),
                other,
            });
        }
        for (part, other) in smaller {
            self.narrow(part, other, into)?;
        }
        Ok(())
    }
}

impl RootCause {
    /// What people are told.
    #[must_use]
    pub fn render(&self) -> String {
        let (from, to) = self.span_ns;
        let mut out = format!(
            "It became likely between {} s and {} s. Which of the single decisions made there it needs to \
             fail up to {} s, with all else decided as it was:\n",
            seconds_millis(from),
            seconds_millis(to),
            seconds_millis(self.until_ns)
        );
        for DecisionKindResult {
            name,
            count,
            needed,
            unjudged,
        } in &self.kinds
        {
            let found = match (needed.len(), unjudged) {
                (0, 0) => "it needs none by itself",
                (0, _) => "none is known to be needed",
                _ => "it needs these:",
            };
            let _ = writeln!(out, "\n  of {count} {name}, {found}");
            for part in needed.iter().take(MAX_SHOWN) {
                let _ = writeln!(out, "    {}", part.line());
            }
            if needed.len() > MAX_SHOWN {
                let _ = writeln!(out, "    and {} more", needed.len() - MAX_SHOWN);
            }
            if *unjudged > 0 {
                let _ = writeln!(out, "    {unjudged} of the runs could not be judged");
            }
        }
        out
    }
}

impl DecisionGroup {
    /// What they are, and how to have them be other ones.
    fn line(&self) -> String {
        let decisions = &self.decisions;
        let (Some(first), Some(last)) = (decisions.first(), decisions.last()) else {
            return String::new();
        };
        let RandomDecision { stream, number, .. } = first;
        let times = decisions.iter().map(|decision| decision.at_ns);
        let from = seconds_micros(times.clone().min().unwrap_or(0));
        if decisions.len() == 1 {
            let (about, value) = (describe(first), first.alternative(self.other));
            return format!("{from} s  {about}  --set '{stream}:{number}={value}'");
        }
        let to = seconds_micros(times.max().unwrap_or(0));
        format!(
            "{from} s to {to} s  {} together, {stream}:{number} to {}:{}",
            decisions.len(),
            last.stream,
            last.number
        )
    }
}

fn describe(decision: &RandomDecision) -> String {
    let node = decision.stream.split('/').next().unwrap_or_default();
    match &decision.what {
        DecisionKind::Frame(frame) => {
            let about = describe_frame(&frame.bytes).unwrap_or("a frame".to_owned());
            format!("{} → {}  {about}", frame.from, frame.to)
        }
        DecisionKind::Turn => format!("a turn of {node}"),
        DecisionKind::Number => format!("a random number of {node}"),
    }
}
