//! The loop that connects a [`Search`] to an [`Executor`]: it submits each planned branch as a
//! request, admits the results in order, and tells the executor which snapshots are no longer worth
//! caching.

use std::collections::BTreeSet;

use chaosrun_simulator::executor::ordered::{OrderedQueue, with_ordered_queue};
use chaosrun_simulator::executor::{
    BranchRequest, BranchResult, CacheHint, Executor, ExecutorError, PathStep, Segment,
    SegmentTape, SnapshotId, StopCheck, TaskError,
};

use super::search::{PlannedBranch, Search};
use super::tree::{ROOT, SearchTree, TreeNodeId};

/// A callback before the first round of a search, after each one, and after each new kind of failure. It
/// returns the reason to stop, if any.
pub type RoundCallback<'a> = &'a mut dyn FnMut(&Search) -> Option<String>;

/// Advances `search` until `on_round` or `stop` gives a reason to stop, and returns that reason. However it
/// stops, the search can be continued later, on any executor for the same cluster, with the same results.
/// `on_branch` is called after each branch.
///
/// # Errors
/// A world failed.
pub fn drive_search(
    search: &mut Search,
    executor: &mut dyn Executor<BranchRequest>,
    on_round: RoundCallback<'_>,
    on_branch: &dyn Fn(&Search),
    stop: StopCheck<'_>,
) -> Result<String, TaskError> {
    if search.islands.is_some() {
        return Ok("only `Campaign::resume` continues a search with islands".to_owned());
    }
    let is_done = |search: &Search| {
        on_branch(search);
        false
    };
    drive_until(search, executor, on_round, &is_done, stop).map(Option::unwrap_or_default)
}

/// Like [`drive_search`], but returns `None` after the first branch with which `is_done` holds.
pub(super) fn drive_until(
    search: &mut Search,
    executor: &mut dyn Executor<BranchRequest>,
    on_round: RoundCallback<'_>,
    is_done: &dyn Fn(&Search) -> bool,
    stop: StopCheck<'_>,
) -> Result<Option<String>, TaskError> {
    with_ordered_queue(executor, stop, |queue| {
        let mut snapshots = SnapshotTracker::new(queue, search);
        let mut found = None;
        loop {
            for branch in search.planned().range(queue.outstanding()..) {
                queue.submit(request(search, branch));
            }
            let has_news =
                found.replace(search.signature_count()) != Some(search.signature_count());
            if has_news || search.is_between_rounds() || search.has_spent_stack_budget() {
                snapshots.trim(search);
                if let Some(reason) = on_round(search) {
                    return Ok(Some(reason));
                }
            }
            match queue.next_response() {
                Ok(result) => admit(search, &result, &mut snapshots),
                Err(ExecutorError::Stopped(reason)) => return Ok(Some(reason)),
                Err(ExecutorError::Failed(error)) => return Err(error),
            }
            if is_done(search) {
                snapshots.trim(search);
                return Ok(None);
            }
        }
    })
}

/// Admits the result of the first planned branch, and records its state hashes in the tree.
fn admit(search: &mut Search, result: &BranchResult, snapshots: &mut SnapshotTracker<'_, '_>) {
    let branch = &search.planned()[0];
    let from = branch.from;
    let end = snapshots.end_of(branch);
    let is_own_run =
        from == ROOT && branch.own_start.is_none() && branch.tape == search.tree.get(ROOT).tape;
    if is_own_run && result.summary.complete && result.summary.failures.is_empty() {
        search.own_run_hash = Some(result.state_hash);
    }
    // The root has no hash before its first branch, nor has a node that another build added.
    search.tree.set_state_hash(from, result.start_hash);
    snapshots.cached.extend(search.tree.path(from));
    let node = search.admit(result);
    snapshots.add_new_nodes(&search.tree);
    match node {
        Some(node) => {
            search.tree.set_state_hash(node, result.state_hash);
            snapshots.cached.insert(node);
        }
        None => snapshots.queue.hint(CacheHint::Release(vec![end])),
    }
}

fn request(search: &Search, branch: &PlannedBranch) -> BranchRequest {
    let tree = &search.tree;
    let step = |node| PathStep {
        segment: segment_to(tree, node),
        state_hash: tree.state_hash(node),
    };
    let path = tree.path(branch.from).into_iter().map(step).collect();
    let mut request = BranchRequest::new(path, segment_of(branch));
    request.root_hash = tree.state_hash(ROOT);
    request.cache_end = true;
    // A dense timeline chooses its own sites, and would be long to replay for a probe.
    request.list_sites = search.observes_calls() && !branch.tape.hints.dense;
    request.start_ns = Some(tree.get(branch.from).at_ns);
    request.survives_failures = branch.survives_failures;
    request.observed_edges.clone_from(&branch.observed_edges);
    request.own_start = branch.own_start;
    request
}

fn segment_of(branch: &PlannedBranch) -> Segment {
    Segment {
        tape: SegmentTape::Replace(branch.tape.clone()),
        until_ns: branch.until_ns,
    }
}

/// The segment that leads to a node from its parent.
fn segment_to(tree: &SearchTree, node: TreeNodeId) -> Segment {
    let node = tree.get(node);
    Segment {
        tape: SegmentTape::Replace(node.tape.clone()),
        until_ns: node.at_ns,
    }
}

/// Tracks which snapshots the executor may hold, in order to send it cache hints.
struct SnapshotTracker<'q, 'a> {
    queue: &'q OrderedQueue<'a, BranchRequest>,
    /// The snapshot ID of each tree node.
    ids: Vec<SnapshotId>,
    /// The nodes whose snapshots the executor has produced and has not been told to release.
    cached: BTreeSet<TreeNodeId>,
}

impl<'q, 'a> SnapshotTracker<'q, 'a> {
    fn new(queue: &'q OrderedQueue<'a, BranchRequest>, search: &Search) -> Self {
        let mut tracker = Self {
            queue,
            ids: vec![SnapshotId::ROOT],
            // An earlier epoch may have run on the same executor.
            cached: search.in_use(),
        };
        tracker.add_new_nodes(&search.tree);
        tracker
    }

    fn add_new_nodes(&mut self, tree: &SearchTree) {
        for node in self.ids.len()..tree.count() {
            let parent = self.ids[tree.get(node).parent];
            self.ids.push(parent.child(&segment_to(tree, node)));
        }
    }

    fn end_of(&self, branch: &PlannedBranch) -> SnapshotId {
        self.ids[branch.from].child(&segment_of(branch))
    }

    /// Releases the snapshots that the search can no longer choose, and lets the executor evict others.
    fn trim(&mut self, search: &Search) {
        let in_use = search.in_use();
        let unused = self.cached.extract_if(.., |node| !in_use.contains(node));
        let unused = unused.map(|node| self.ids[node]).collect();
        self.queue.hint(CacheHint::Release(unused));
        let mut pinned = BTreeSet::new();
        for branch in search.planned() {
            pinned.extend(
                search
                    .tree
                    .path(branch.from)
                    .into_iter()
                    .map(|node| self.ids[node]),
            );
            pinned.insert(self.end_of(branch));
        }
        self.queue.hint(CacheHint::Evict { pinned });
    }
}
