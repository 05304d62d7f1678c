//! The passes of the linearizability search for a register, ordered so that cheap ones decide most
//! histories.
//!
//! 1. Beam searches keep only a few configurations, and ignore conditional optional operations
//!    unless their value was observed. Any linearization that they find is valid. They run with two
//!    beam widths, and then with backtracking.
//! 2. After the first beam search, a relaxed history is checked, without `IsNot` guards and without
//!    guards on optional operations. If it is not linearizable, neither is the original.
//! 3. A complete search runs within the remaining [`LinearizationLimits`].

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ABSENT, HistoryEvent, LinearizationLimits, RegisterAction, RegisterGuard, RegisterOp,
    RegisterResult, RegisterSearch,
};

/// Configurations kept by the first beam search, which also keeps at least one per value.
const FIRST_BEAM_WIDTH: usize = 2;
/// Configurations kept by the second beam search.
const SECOND_BEAM_WIDTH: usize = 16;
/// Each beam search may use the step limit divided by this number.
const BEAM_STEP_DIVISOR: u64 = 4;
/// The number of events between backtracking points.
const BACKTRACK_INTERVAL: usize = 32;
/// Maximum retries at one dead end. Each goes back four times as far and keeps four times as many
/// configurations.
const BACKTRACK_LEVELS: u32 = 4;

/// Checks a register history whose events are in time order. Returns the result and the number of
/// steps used.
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
        *why = format!(
            "the linearizability search reached its limit of {} steps",
            limits.steps
        );
    }
    (found, steps + more)
}

/// Runs a narrow beam search that, at each dead end, backtracks and retries with a wider beam until
/// it is past that point. Returns whether it found a linearization, and the steps used.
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

/// A history in which optional writes that must have happened are marked as definite.
struct ResolvedHistory {
    ops: Vec<RegisterOp>,
    edges: Vec<HistoryEvent>,
    /// For each newly definite write, the operation that observed its value.
    observed_by: BTreeMap<usize, usize>,
}

/// Marks an optional write as definite if it is the only possible source of an observed value. It
/// then completes just before the observing operation.
fn resolve_observed_writes(ops: &[RegisterOp], edges: &[HistoryEvent]) -> ResolvedHistory {
    // The writers of each value. The initial value has a dummy writer.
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
            // A newly definite conditional write may in turn have observed another optional write.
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

/// Runs a single search pass with the full limits.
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

/// A history with weaker guards, which is linearizable whenever the original is.
struct RelaxedHistory {
    ops: Vec<RegisterOp>,
    edges: Vec<HistoryEvent>,
    /// The index of each operation in the original history.
    original_indices: Vec<usize>,
}

impl RelaxedHistory {
    /// Relaxes a history. Returns `None` if no guard can be weakened.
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
