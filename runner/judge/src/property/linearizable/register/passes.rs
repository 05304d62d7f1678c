//! Several searches, the cheap ones first, so that most histories are decided by a cheap one.
//!
//! 1. Only the most promising configurations are kept, and operations of unknown outcome that need a
//!    value are left out, but for those whose value was seen. An order that is found is one. It is tried
//!    with hardly any configurations, and with a few.
//! 2. Operations are taken for ones that are easier to put in order: what asks for another value than
//!    a certain one asks for nothing, and operations of unknown outcome need nothing. Without an order
//!    of those there is none of the history.
//! 3. All of it, as far as [`LinearizationLimits`] go.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ABSENT, HistoryEvent, LinearizationLimits, RegisterAction, RegisterGuard, RegisterOp,
    RegisterResult, RegisterSearch,
};

/// How many configurations the first search keeps, if each value has no more than one.
const FIRST_BEAM_WIDTH: usize = 2;
/// How many the next one keeps.
const SECOND_BEAM_WIDTH: usize = 16;
/// What part of all steps each of these may take: one in so many.
const BEAM_STEP_DIVISOR: u64 = 4;
/// How many edges there are between the places that a search can go back to.
const BACKTRACK_INTERVAL: usize = 32;
/// How often it goes back for one place, each time four times as far and with four times as many
/// configurations.
const BACKTRACK_LEVELS: u32 = 4;

/// Searches. `edges` are in the order of time. Hands out the steps that it took, too.
#[must_use]
pub fn search(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    limits: LinearizationLimits,
) -> (RegisterResult, u64) {
    let resolved = resolve_observed_writes(ops, edges);
    let (mut found, steps) = decide(&resolved.ops, &resolved.edges, limits);
    if let RegisterResult::Violation { op, .. } | RegisterResult::GaveUp { op, .. } = &mut found {
        *op = resolved.observed_by.get(op).copied().unwrap_or(*op);
    }
    (found, steps)
}

fn decide(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    limits: LinearizationLimits,
) -> (RegisterResult, u64) {
    let greedy = |configs: usize| {
        let few = LinearizationLimits {
            steps: limits.steps / BEAM_STEP_DIVISOR,
            configs: configs.min(limits.configs),
            thrifty: true,
            ..limits
        };
        let (found, steps) = search_once(ops, edges, few);
        (found == RegisterResult::Order, steps)
    };
    let (found, mut steps) = greedy(FIRST_BEAM_WIDTH);
    if found {
        return (RegisterResult::Order, steps);
    }
    let rest = |steps: u64| LinearizationLimits {
        steps: limits.steps.saturating_sub(steps),
        ..limits
    };
    if let Some(relaxed) = RelaxedHistory::new(ops, edges) {
        let (found, more) = search_once(&relaxed.ops, &relaxed.edges, rest(steps));
        steps += more;
        if let RegisterResult::Violation { op, values } = found {
            let op = relaxed.original_indices[op];
            return (RegisterResult::Violation { op, values }, steps);
        }
    }
    let (found, more) = greedy(SECOND_BEAM_WIDTH);
    steps += more;
    if found {
        return (RegisterResult::Order, steps);
    }
    let half = LinearizationLimits {
        steps: limits.steps.saturating_sub(steps) / 2,
        ..limits
    };
    let (found, more) = search_with_backtracking(ops, edges, half);
    steps += more;
    if found {
        return (RegisterResult::Order, steps);
    }
    let (mut found, more) = search_once(ops, edges, rest(steps));
    if let RegisterResult::GaveUp { why, .. } = &mut found
        && steps + more > limits.steps
    {
        *why = format!("the search was given up after {} steps", limits.steps);
    }
    (found, steps + more)
}

/// Looks for an order with few configurations, and wherever none is left goes back a little and looks
/// with more of them, until it is past that place. True if there is an order.
fn search_with_backtracking(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    limits: LinearizationLimits,
) -> (bool, u64) {
    let mut search = RegisterSearch::new(ops, edges, limits);
    let mut saved = vec![(0, search.save())];
    let (mut at, mut dead, mut level) = (0, 0, 0_u32);
    while at < edges.len() {
        if at % BACKTRACK_INTERVAL == 0 && saved.last().is_none_or(|(last, _)| *last < at) {
            saved.push((at, search.save()));
        }
        let wide = dead > 0 && at <= dead;
        search.limits = LinearizationLimits {
            steps: limits.steps,
            configs: if wide {
                SECOND_BEAM_WIDTH << (2 * level)
            } else {
                SECOND_BEAM_WIDTH
            }
            .min(limits.configs),
            thrifty: !wide,
            ..limits
        };
        if search.step(at, edges).is_ok() {
            at += 1;
            continue;
        }
        if search.steps > limits.steps {
            return (false, search.steps);
        }
        level = if at > dead { 1 } else { level + 1 };
        if level > BACKTRACK_LEVELS {
            return (false, search.steps);
        }
        dead = dead.max(at);
        let target = dead.saturating_sub(BACKTRACK_INTERVAL << (2 * level));
        while saved.len() > 1 && saved.last().is_some_and(|(last, _)| *last > target) {
            saved.pop();
        }
        if let Some((last, state)) = saved.last() {
            at = *last;
            search.restore(state.clone());
        }
    }
    (true, search.steps)
}

/// A history in which more is certain.
struct ResolvedHistory {
    ops: Vec<RegisterOp>,
    edges: Vec<HistoryEvent>,
    /// By operation that has a return now: the one that saw what it wrote.
    observed_by: BTreeMap<usize, usize>,
}

/// The history in which the only operation that can have written what another one saw has certainly
/// taken effect, whatever its client was told, and has done so before the other one returned.
fn resolve_observed_writes(ops: &[RegisterOp], edges: &[HistoryEvent]) -> ResolvedHistory {
    // By value: those that write it, and the first return of one that needs it.
    let mut writers: BTreeMap<u32, Vec<usize>> = BTreeMap::from([(ABSENT, vec![usize::MAX])]);
    for (at, op) in ops.iter().enumerate() {
        if let Some(value) = op.action.put {
            writers.entry(value).or_default().push(at);
        }
    }
    let mut ops = ops.to_vec();
    let mut out = Vec::with_capacity(edges.len());
    let mut begun = BTreeSet::new();
    let mut because_of = BTreeMap::new();
    for edge in edges {
        if let HistoryEvent::Invoke(op) = *edge {
            begun.insert(op);
        }
        if let HistoryEvent::Return(op) = *edge {
            // What one of them needs, another one may have written that was not known to be done either.
            let mut chain = vec![op];
            while let Some(RegisterGuard::Is(value)) = chain.last().map(|op| ops[*op].action.guard)
                && let Some([writer]) = writers.get(&value).map(Vec::as_slice)
                && ops.get(*writer).is_some_and(|writer| writer.optional)
                && begun.contains(writer)
            {
                ops[*writer].optional = false;
                because_of.insert(*writer, op);
                chain.push(*writer);
            }
            out.extend(
                chain[1..]
                    .iter()
                    .rev()
                    .map(|writer| HistoryEvent::Return(*writer)),
            );
        }
        out.push(*edge);
    }
    ResolvedHistory {
        ops,
        edges: out,
        observed_by: because_of,
    }
}

/// One search, with all of the limits.
#[must_use]
pub fn search_once(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    limits: LinearizationLimits,
) -> (RegisterResult, u64) {
    let mut search = RegisterSearch::new(ops, edges, limits);
    let found = search.run(edges);
    (found, search.steps)
}

/// A history that has an order if another one has.
struct RelaxedHistory {
    ops: Vec<RegisterOp>,
    edges: Vec<HistoryEvent>,
    /// By operation, its place in the other history.
    original_indices: Vec<usize>,
}

impl RelaxedHistory {
    /// Nothing if it would be the same history.
    fn new(ops: &[RegisterOp], edges: &[HistoryEvent]) -> Option<Self> {
        let is_hard = |op: &RegisterOp| match op.action.guard {
            RegisterGuard::Any => false,
            RegisterGuard::Is(_) => op.optional,
            RegisterGuard::IsNot(_) => true,
        };
        if !ops.iter().any(is_hard) {
            return None;
        }
        let mut new = Self {
            ops: Vec::new(),
            edges: Vec::new(),
            original_indices: Vec::new(),
        };
        let mut at = vec![None; ops.len()];
        for (index, op) in ops.iter().enumerate() {
            let mut op = *op;
            if is_hard(&op) && op.action.put.is_none() {
                continue;
            }
            if is_hard(&op) {
                op.action = RegisterAction {
                    guard: RegisterGuard::Any,
                    ..op.action
                };
            }
            at[index] = Some(new.ops.len());
            new.ops.push(op);
            new.original_indices.push(index);
        }
        new.edges
            .extend(edges.iter().filter_map(|edge| match *edge {
                HistoryEvent::Invoke(op) => at[op].map(HistoryEvent::Invoke),
                HistoryEvent::Return(op) => at[op].map(HistoryEvent::Return),
            }));
        Some(new)
    }
}
