//! Directed graphs with labelled edges, and their cycles.

/// What an edge between two transactions says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyKind {
    /// The second appended behind what the first appended.
    WriteWrite,
    /// The second read what the first appended.
    WriteRead,
    /// The second appended behind what the first read.
    ReadWrite,
    /// The first had ended when the second began.
    RealTime,
}

/// An edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DependencyEdge {
    /// Where it goes.
    pub to: u32,
    /// What it says.
    pub kind: DependencyKind,
    /// About which list.
    pub key: u32,
    /// About which value of it, for people.
    pub value: u32,
}

/// A graph; nodes are numbers from 0.
#[derive(Debug, Clone, Default)]
pub struct DependencyGraph {
    edges: Vec<Vec<DependencyEdge>>,
}

/// A cycle: nodes with the edges that leave them.
pub type DependencyCycle = Vec<(u32, DependencyEdge)>;

/// From how many nodes of a strongly connected component a shortest cycle is looked for.
const MAX_STARTS: usize = 64;

impl DependencyGraph {
    /// A graph without edges.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            edges: vec![Vec::new(); nodes],
        }
    }

    /// Adds a node.
    pub fn add_node(&mut self) -> u32 {
        self.edges.push(Vec::new());
        self.edges.len() as u32 - 1
    }

    /// Adds an edge, unless it leads from a node to itself.
    pub fn add(&mut self, from: u32, edge: DependencyEdge) {
        if from != edge.to {
            self.edges[from as usize].push(edge);
        }
    }

    /// Changes the kind of the [`DependencyKind::ReadWrite`] edges that `chosen` accepts, given their two nodes.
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

    /// A shortest cycle of the edges of some kinds; nearly, in large graphs. With `lone_rw`, no two
    /// edges that follow each other in the cycle may be [`DependencyKind::ReadWrite`].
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

/// A way to go through a graph. Its places are twice the node's number, plus one if the last edge
/// was [`DependencyKind::ReadWrite`] and two of these may not follow each other.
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

    /// A shortest cycle through one of the first places of a component.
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
