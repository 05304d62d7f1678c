//! The transaction dependency graph and its cycle search.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The kind of dependency from one transaction to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyKind {
    /// ww: the target appended after the source's append.
    WriteWrite,
    /// wr: the target read the source's append.
    WriteRead,
    /// rw (anti-dependency): the source's read missed the target's append.
    ReadWrite,
    /// The source completed before the target started.
    RealTime,
}

/// An outgoing edge of the dependency graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DependencyEdge {
    /// The target node.
    pub to: u32,
    /// The kind of dependency.
    pub kind: DependencyKind,
    /// The interned key of the list that causes the dependency.
    pub key: u32,
    /// The interned value that causes the dependency. Used only in explanations.
    pub value: u32,
}

/// A directed graph of transaction dependencies, with nodes numbered from 0.
#[derive(Debug, Clone, Default)]
pub struct DependencyGraph {
    edges: Vec<Vec<DependencyEdge>>,
}

/// A cycle, as a list of nodes with their outgoing edges.
pub type DependencyCycle = Vec<(u32, DependencyEdge)>;

/// Maximum number of start nodes per strongly connected component when searching for a shortest
/// cycle.
const MAX_STARTS: usize = 64;
/// The number of edge visits after which a search stops looking for further examples. Whether a cycle
/// exists does not depend on it.
const MAX_EXAMPLE_WORK: usize = 1_000_000;

/// A limit on the edges that [`DependencyGraph::link_readers`] adds.
pub(super) struct EdgeBudget(Option<usize>);

impl EdgeBudget {
    pub fn new(edges: usize) -> Self {
        Self(Some(edges))
    }

    pub fn is_exceeded(&self) -> bool {
        self.0.is_none()
    }
}

impl DependencyGraph {
    /// Creates a graph with `nodes` nodes and no edges.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            edges: vec![Vec::new(); nodes],
        }
    }

    /// Adds a node and returns its number.
    pub fn add_node(&mut self) -> u32 {
        self.edges.push(Vec::new());
        self.edges.len() as u32 - 1
    }

    /// Adds an edge. Self-loops are ignored.
    pub fn add(&mut self, from: u32, edge: DependencyEdge) {
        if from != edge.to {
            self.edges[from as usize].push(edge);
        }
    }

    /// Adds an edge that is caused by a (key, value).
    pub(super) fn link(
        &mut self,
        from: usize,
        to: usize,
        kind: DependencyKind,
        (key, value): (u32, u32),
    ) {
        let to = to as u32;
        self.add(
            from as u32,
            DependencyEdge {
                to,
                kind,
                key,
                value,
            },
        );
    }

    /// Adds an rw edge from each reader to the transaction whose `write` they missed, within the budget.
    pub(super) fn link_readers(
        &mut self,
        readers: &[usize],
        writer: usize,
        write: (u32, u32),
        budget: &mut EdgeBudget,
    ) {
        budget.0 = budget.0.and_then(|left| left.checked_sub(readers.len()));
        if !budget.is_exceeded() {
            for reader in readers {
                self.link(*reader, writer, DependencyKind::ReadWrite, write);
            }
        }
    }

    pub(super) fn has_edge(&self, from: u32, edge: &DependencyEdge) -> bool {
        self.edges
            .get(from as usize)
            .is_some_and(|edges| edges.contains(edge))
    }

    /// Relabels as `kind` every rw edge for which `chosen(from, to)` is true.
    pub(super) fn relabel_anti_dependencies(
        &mut self,
        kind: DependencyKind,
        chosen: impl Fn(usize, usize) -> bool,
    ) {
        for (from, edges) in self.edges.iter_mut().enumerate() {
            for edge in edges {
                if edge.kind == DependencyKind::ReadWrite && chosen(from, edge.to as usize) {
                    edge.kind = kind;
                }
            }
        }
    }

    /// Finds a short cycle that uses only edges of `kinds`. The cycle may not be the shortest in a
    /// large graph. With `lone_rw`, cycles with two consecutive rw edges are excluded.
    #[must_use]
    pub fn cycle(&self, kinds: &[DependencyKind], lone_rw: bool) -> Option<DependencyCycle> {
        self.cycles(kinds, lone_rw).into_iter().next()
    }

    /// Like [`Self::cycle`], with several examples: smaller components first, and within a component the
    /// shorter cycles. The result is empty only if there is no such cycle.
    pub(super) fn cycles(&self, kinds: &[DependencyKind], lone_rw: bool) -> Vec<DependencyCycle> {
        let traversal = GraphTraversal {
            graph: self,
            kinds,
            lone_rw,
        };
        let mut components = traversal.components();
        components.sort_by_cached_key(|component| (component.len(), component[0]));
        let (mut all, mut work) = (Vec::new(), 0);
        for component in &components {
            let first = all.len();
            for start in component.iter().take(MAX_STARTS) {
                if work < MAX_EXAMPLE_WORK {
                    all.extend(
                        traversal
                            .cycle_through(*start, component, &mut work)
                            .map(simplify),
                    );
                }
            }
            all[first..].sort_by_cached_key(Vec::len);
        }
        all
    }
}

/// Removes repeated nodes from a cycle without adjacent rw edges, which can enter a node once by an rw edge
/// and once by another. At least one of the two loops at such a node has no adjacent rw edges either.
fn simplify(walk: DependencyCycle) -> DependencyCycle {
    let is_rw = |(_, edge): &(u32, DependencyEdge)| edge.kind == DependencyKind::ReadWrite;
    let (mut path, mut visited): (DependencyCycle, _) = (Vec::new(), BTreeSet::new());
    for step in walk {
        if visited.contains(&step.0) {
            let from = path.iter().rposition(|(node, _)| *node == step.0);
            let inner = path.split_off(from.unwrap_or(0));
            if !(inner.first().is_some_and(is_rw) && inner.last().is_some_and(is_rw)) {
                return inner;
            }
            for (node, _) in inner {
                visited.remove(&node);
            }
        }
        visited.insert(step.0);
        path.push(step);
    }
    path
}

/// A view of the graph restricted to some edge kinds. A traversal state is `2 * node`, plus 1 if
/// `lone_rw` is set and the previous edge was an rw edge.
struct GraphTraversal<'a> {
    graph: &'a DependencyGraph,
    kinds: &'a [DependencyKind],
    lone_rw: bool,
}

impl GraphTraversal<'_> {
    fn next(&self, state: u32, at: usize) -> Option<(usize, u32, DependencyEdge)> {
        let edges = &self.graph.edges[state as usize / 2];
        for (offset, edge) in edges.iter().enumerate().skip(at) {
            let is_rw = edge.kind == DependencyKind::ReadWrite;
            let follows = self.lone_rw && is_rw && state % 2 == 1;
            if self.kinds.contains(&edge.kind) && !follows {
                let bit = u32::from(self.lone_rw && is_rw);
                return Some((offset + 1, edge.to * 2 + bit, *edge));
            }
        }
        None
    }

    /// The strongly connected components that have a cycle (Tarjan's algorithm, without recursion).
    fn components(&self) -> Vec<Vec<u32>> {
        let states = self.graph.edges.len() * 2;
        let mut index = vec![u32::MAX; states];
        let mut low = vec![0_u32; states];
        let mut on_stack = vec![false; states];
        let mut stack: Vec<u32> = Vec::new();
        let mut calls: Vec<(u32, usize)> = Vec::new();
        let mut count = 0;
        let mut out = Vec::new();
        for root in (0..states as u32).step_by(2) {
            if index[root as usize] != u32::MAX {
                continue;
            }
            calls.push((root, 0));
            while let Some((state, at)) = calls.pop() {
                let here = state as usize;
                if at == 0 && index[here] == u32::MAX {
                    index[here] = count;
                    low[here] = count;
                    count += 1;
                    stack.push(state);
                    on_stack[here] = true;
                }
                if let Some((resume, to, _)) = self.next(state, at) {
                    calls.push((state, resume));
                    if index[to as usize] == u32::MAX {
                        calls.push((to, 0));
                    } else if on_stack[to as usize] {
                        low[here] = low[here].min(index[to as usize]);
                    }
                    continue;
                }
                if let Some((parent, _)) = calls.last() {
                    let parent = *parent as usize;
                    low[parent] = low[parent].min(low[here]);
                }
                if low[here] == index[here] {
                    let from = stack.iter().rposition(|p| *p == state).unwrap_or(0);
                    let component = &mut stack[from..];
                    for state in &*component {
                        on_stack[*state as usize] = false;
                    }
                    if component.len() > 1 {
                        component.sort_unstable();
                        out.push(component.to_vec());
                    }
                    stack.truncate(from);
                }
            }
        }
        out
    }

    /// The shortest cycle through `start`. Adds the visited edges to `work`.
    fn cycle_through(
        &self,
        start: u32,
        component: &[u32],
        work: &mut usize,
    ) -> Option<DependencyCycle> {
        let mut parents: BTreeMap<u32, (u32, DependencyEdge)> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(state) = queue.pop_front() {
            let mut at = 0;
            while let Some((resume, to, edge)) = self.next(state, at) {
                *work += resume - at;
                at = resume;
                if component.binary_search(&to).is_err() || parents.contains_key(&to) {
                    continue;
                }
                parents.insert(to, (state, edge));
                if to == start {
                    let mut cycle = Vec::new();
                    let mut back = start;
                    while let Some((from, edge)) = parents.get(&back) {
                        cycle.push((from / 2, *edge));
                        back = *from;
                        if back == start {
                            break;
                        }
                    }
                    cycle.reverse();
                    return Some(cycle);
                }
                queue.push_back(to);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(to: u32, kind: DependencyKind) -> DependencyEdge {
        let (key, value) = (0, 0);
        DependencyEdge {
            to,
            kind,
            key,
            value,
        }
    }

    #[test]
    fn the_shortest_cycle_is_found_and_only_of_the_kinds() {
        let mut graph = DependencyGraph::new(5);
        for (from, to) in [(0, 1), (1, 2), (2, 3), (3, 0)] {
            graph.add(from, edge(to, DependencyKind::WriteWrite));
        }
        graph.add(2, edge(1, DependencyKind::ReadWrite));
        assert_eq!(
            graph
                .cycle(&[DependencyKind::WriteWrite], false)
                .unwrap()
                .len(),
            4
        );
        let both = [DependencyKind::WriteWrite, DependencyKind::ReadWrite];
        assert_eq!(graph.cycle(&both, false).unwrap().len(), 2);
        assert!(graph.cycle(&[DependencyKind::ReadWrite], false).is_none());
    }

    #[test]
    fn two_anti_dependencies_in_a_row_can_be_excluded_even_around_the_end() {
        let mut graph = DependencyGraph::new(3);
        graph.add(0, edge(1, DependencyKind::ReadWrite));
        graph.add(1, edge(2, DependencyKind::WriteRead));
        graph.add(2, edge(0, DependencyKind::ReadWrite));
        let kinds = [DependencyKind::ReadWrite, DependencyKind::WriteRead];
        assert!(graph.cycle(&kinds, false).is_some());
        assert!(graph.cycle(&kinds, true).is_none());
        graph.add(2, edge(0, DependencyKind::WriteRead));
        let cycle = graph.cycle(&kinds, true).unwrap();
        assert_eq!(cycle.len(), 3);
    }

    #[test]
    fn a_long_path_needs_no_long_stack() {
        let nodes = 200_000;
        let mut graph = DependencyGraph::new(nodes);
        for node in 1..nodes as u32 {
            graph.add(node - 1, edge(node, DependencyKind::WriteWrite));
        }
        assert!(graph.cycle(&[DependencyKind::WriteWrite], false).is_none());
    }
}
