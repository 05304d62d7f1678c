//! The transaction dependency graph and its cycle search.

#[doc(hidden)]
pub use crate::compat::property_append_list_graph::*;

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
        let traversal = GraphTraversal {
            graph: self,
            kinds,
            lone_rw,
        };
        traversal
            .components()
            .into_iter()
            .filter(|component| component.len() > 1)
            .min_by_key(|component| (component.len(), component.first().copied()))
            .and_then(|component| traversal.shortest(&component))
    }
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

    /// The strongly connected components (Tarjan's algorithm, without recursion).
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
                    let mut component = stack.split_off(from);
                    for state in &component {
                        on_stack[*state as usize] = false;
                    }
                    component.sort_unstable();
                    out.push(component);
                }
            }
        }
        out
    }

    /// The shortest cycle through any of the first [`MAX_STARTS`] states of a component.
    fn shortest(&self, component: &[u32]) -> Option<DependencyCycle> {
        let mut best: Option<DependencyCycle> = None;
        for start in component.iter().take(MAX_STARTS) {
            if let Some(cycle) = self.cycle_through(*start, component)
                && best.as_ref().is_none_or(|best| cycle.len() < best.len())
            {
                best = Some(cycle);
            }
        }
        best
    }

    fn cycle_through(&self, start: u32, component: &[u32]) -> Option<DependencyCycle> {
        let mut parents: std::collections::BTreeMap<u32, (u32, DependencyEdge)> =
            Default::default();
        let mut queue = std::collections::VecDeque::from([start]);
        while let Some(state) = queue.pop_front() {
            let mut at = 0;
            while let Some((resume, to, edge)) = self.next(state, at) {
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
