//! Runs nodes through a window, several at once if there are threads for it.
//!
//! What a node does in a window depends on nothing outside of it, so that it makes no difference
//! which thread runs it and when. Whether it is worth waking other threads is estimated from what
//! the nodes did before; the estimate has no effect on results.

use std::panic;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use super::backend::NodeBackend;
use super::node::WorldNode;
use super::thread_pool::{ThreadPool, WorkerId};
use crate::affinity::AffinityGuard;
use crate::engine::EngineError;
use crate::machine::{MachineInput, MachineOutput, MachineStop};
use crate::panic_context::PanicContext;
use crate::time::VirtTime;

/// Instructions that others have to be expected to run before a thread is woken for them: about as
/// many as run while a thread wakes up.
const WAKE_THRESHOLD: u64 = 20_000;

/// The same if a thread looks for work anyhow: about as many as run while a node's state moves from the
/// caches of one core to those of another.
const HANDOFF_THRESHOLD: u64 = 5_000;

/// A node that has to run.
pub(super) struct WindowJob {
    /// Its index.
    pub node: usize,
    /// Its machine.
    pub backend: Box<dyn NodeBackend>,
    /// What comes to it, each at a moment of the machine, in order.
    pub inputs: Vec<(VirtTime, MachineInput)>,
    /// The machine's moment at which the window ends.
    pub until: VirtTime,
    /// About how many instructions it will run.
    pub weight: u64,
    /// The host's processors that it is to run on; none for any.
    pub pin: Arc<[u32]>,
    /// Who ran it last.
    pub worker: WorkerId,
}

/// A node that has run.
pub(super) struct WindowResult {
    /// Its index.
    pub node: usize,
    /// Its machine.
    pub backend: Box<dyn NodeBackend>,
    /// What it gave out.
    pub outputs: Vec<MachineOutput>,
    /// How many of the inputs it took.
    pub taken: usize,
    /// How many instructions it ran.
    pub ran: u64,
    /// Who ran it.
    pub worker: WorkerId,
    /// Whether it reached the end.
    pub stop: Result<MachineStop, EngineError>,
}

impl WindowJob {
    /// Runs it.
    pub fn run(mut self) -> WindowResult {
        // The host allowed it when the world was made. Where that is no longer so, the node runs
        // elsewhere, which has no effect on results.
        let _bound = AffinityGuard::new(&self.pin).ok();
        let _context = PanicContext::new((self.node, self.until), |(node, until)| {
            format!("node {node}, in the window until {until:?} of its time")
        });
        let before = self.backend.retired();
        let mut taken = 0;
        let mut stop = Ok(MachineStop::Reached);
        for (time, input) in self.inputs {
            stop = self.backend.run_until(time);
            if !matches!(stop, Ok(MachineStop::Reached)) {
                break;
            }
            // An input that comes too soon comes at another instruction than on another host.
            assert!(
                self.backend.now() >= time,
                "node {} has not reached {time:?}",
                self.node
            );
            self.backend.input(input);
            taken += 1;
        }
        if matches!(stop, Ok(MachineStop::Reached)) {
            stop = self.backend.run_until(self.until);
        }
        WindowResult {
            node: self.node,
            outputs: self.backend.take_outputs(),
            ran: self.backend.retired() - before,
            backend: self.backend,
            worker: self.worker,
            taken,
            stop,
        }
    }
}

/// The crew of a world, and the threads that it has of its own.
pub(super) struct NodeDispatcher {
    pool: ThreadPool,
    threads: Vec<JoinHandle<()>>,
}

impl NodeDispatcher {
    /// A pool with which `jobs` nodes run at once. Threads that the host does not give are done
    /// without.
    pub fn new(jobs: usize) -> Self {
        let pool = ThreadPool::default();
        let spawn = |number| {
            let pool = pool.clone();
            thread::Builder::new()
                .name(format!("node-runner-{number}"))
                .spawn(move || pool.run_worker())
                .ok()
        };
        let threads = (1..jobs).map_while(spawn).collect();
        Self { pool, threads }
    }

    /// A pool with the threads of a crew.
    pub fn with_pool(pool: ThreadPool) -> Self {
        let threads = Vec::new();
        Self { pool, threads }
    }

    /// Runs all `jobs` and returns them in the order of the nodes.
    pub fn run(&self, mut jobs: Vec<WindowJob>) -> Vec<WindowResult> {
        let helpers = self.helpers(&jobs);
        if helpers == 0 {
            return jobs.into_iter().map(WindowJob::run).collect();
        }
        // Long ones first, so that no thread waits for a long one that was begun last.
        jobs.sort_by_key(|job| std::cmp::Reverse(job.weight));
        let jobs = jobs.into_iter().map(|job| (job.worker, job)).collect();
        let results = self.pool.run(jobs, helpers, WindowJob::run).into_iter();
        let result = |(worker, result): (WorkerId, thread::Result<WindowResult>)| WindowResult {
            worker,
            ..propagate_panic(result)
        };
        let mut done: Vec<WindowResult> = results.map(result).collect();
        done.sort_by_key(|done| done.node);
        done
    }

    /// Does something with all nodes, several at once if there are threads for it. It is worth that.
    pub fn for_each_node<R: Send + 'static>(
        &self,
        nodes: Vec<WorldNode>,
        work: fn(&mut WorldNode) -> R,
    ) -> Vec<(WorldNode, R)> {
        let inputs: Vec<_> = nodes
            .into_iter()
            .map(|node| (node.worker, (node, work)))
            .collect();
        let worked = |(mut node, work): (WorldNode, fn(&mut WorldNode) -> R)| {
            let result = work(&mut node);
            (node, result)
        };
        if inputs.len() < 2 || self.is_single_threaded() {
            return inputs.into_iter().map(|(_, input)| worked(input)).collect();
        }
        let helpers = inputs.len() - 1;
        let results = self.pool.run(inputs, helpers, worked).into_iter();
        results
            .map(|(worker, result)| {
                let (mut node, result) = propagate_panic(result);
                node.worker = worker;
                (node, result)
            })
            .collect()
    }

    /// Whether there are no threads that could help.
    fn is_single_threaded(&self) -> bool {
        self.threads.is_empty() && self.pool.workers() == 0
    }

    /// How many others are to help: as many as are expected to save more than they cost.
    fn helpers(&self, jobs: &[WindowJob]) -> usize {
        if jobs.len() < 2 || self.is_single_threaded() {
            return 0;
        }
        let heaviest = jobs.iter().map(|job| job.weight).max().unwrap_or(0);
        let all: u64 = jobs.iter().map(|job| job.weight).sum();
        let others = all - heaviest;
        if self.pool.has_spinning_worker() && (HANDOFF_THRESHOLD..WAKE_THRESHOLD).contains(&others)
        {
            return 1;
        }
        let worth = usize::try_from(others / WAKE_THRESHOLD).unwrap_or(usize::MAX);
        worth.min(jobs.len() - 1)
    }
}

/// A panic on another thread is one here.
fn propagate_panic<R>(result: thread::Result<R>) -> R {
    result.unwrap_or_else(|cause| panic::resume_unwind(cause))
}

impl Drop for NodeDispatcher {
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            self.pool.shut_down();
        }
        for thread in self.threads.drain(..) {
            // A panic in a job was caught; there is nothing to tell.
            let _ = thread.join();
        }
    }
}
