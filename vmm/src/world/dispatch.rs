//! The dispatcher that runs a cluster's nodes through one window (an interval of virtual time), in
//! parallel on a [`ThreadPool`] when that pays off.
//!
//! Within a window, nodes are independent, so it does not matter which thread runs one, or when.
//! The number of workers to wake is estimated from the previous window, which affects speed only.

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
use crate::trace::SyscallTracer;

/// The expected instructions that justify waking a worker: about as many as run in the time that a
/// wake-up takes.
const WAKE_THRESHOLD: u64 = 20_000;

/// The expected instructions that justify using a worker that is already spinning: about as many as
/// run while a node's state moves between two cores' caches.
const HANDOFF_THRESHOLD: u64 = 5_000;

/// The work of one node in one window.
pub(super) struct WindowJob {
    /// The node's index.
    pub node: usize,
    /// The node's machine.
    pub backend: Box<dyn NodeBackend>,
    /// The node's tracer.
    pub tracer: Option<Box<SyscallTracer>>,
    /// The inputs with their machine times, in order.
    pub inputs: Vec<(VirtTime, MachineInput)>,
    /// The end of the window in machine time.
    pub until: VirtTime,
    /// The estimated number of instructions.
    pub weight: u64,
    /// The host CPUs to run on; empty for any.
    pub pin: Arc<[u32]>,
    /// The thread that ran the node last.
    pub worker: WorkerId,
}

/// The result of a [`WindowJob`].
pub(super) struct WindowResult {
    /// The node's index.
    pub node: usize,
    /// The node's machine.
    pub backend: Box<dyn NodeBackend>,
    /// The node's tracer.
    pub tracer: Option<Box<SyscallTracer>>,
    /// The machine's outputs.
    pub outputs: Vec<MachineOutput>,
    /// The number of inputs delivered before the machine stopped.
    pub taken: usize,
    /// The number of instructions executed.
    pub ran: u64,
    /// The thread that ran the job.
    pub worker: WorkerId,
    /// Why the machine returned.
    pub stop: Result<MachineStop, EngineError>,
}

impl WindowJob {
    /// Runs the machine to the end of the window, delivering each input at its time.
    pub fn run(mut self) -> WindowResult {
        // The affinity was validated when the world was created. If it fails now, the node runs
        // unpinned, which does not affect results.
        let _bound = AffinityGuard::new(&self.pin).ok();
        let _context = PanicContext::new((self.node, self.until), |(node, until)| {
            format!("node {node}, in the window that ends at machine time {until:?}")
        });
        let before = self.backend.retired();
        let mut taken = 0;
        let mut stop = Ok(MachineStop::Reached);
        for (time, input) in self.inputs {
            stop = self.backend.run_until(time, &mut self.tracer);
            if !matches!(stop, Ok(MachineStop::Reached)) {
                break;
            }
            // An early input would arrive at a host-dependent instruction.
            assert!(
                self.backend.now() >= time,
                "node {} has not reached {time:?}",
                self.node
            );
            self.backend.input(input);
            taken += 1;
        }
        if matches!(stop, Ok(MachineStop::Reached)) {
            stop = self.backend.run_until(self.until, &mut self.tracer);
        }
        WindowResult {
            node: self.node,
            outputs: self.backend.take_outputs(),
            ran: self.backend.retired() - before,
            backend: self.backend,
            tracer: self.tracer,
            worker: self.worker,
            taken,
            stop,
        }
    }
}

/// Runs a world's nodes on a thread pool, either a shared one or one with threads of its own.
pub(super) struct NodeDispatcher {
    pool: ThreadPool,
    threads: Vec<JoinHandle<()>>,
}

impl NodeDispatcher {
    /// Creates a private pool, so that `jobs` nodes run at once, counting the caller's thread.
    /// Threads that fail to spawn are omitted.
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

    /// Uses a shared pool.
    pub fn with_pool(pool: ThreadPool) -> Self {
        let threads = Vec::new();
        Self { pool, threads }
    }

    /// Runs all `jobs` and returns their results in node order.
    pub fn run(&self, mut jobs: Vec<WindowJob>) -> Vec<WindowResult> {
        let helpers = self.helpers(&jobs);
        if helpers == 0 {
            return jobs.into_iter().map(WindowJob::run).collect();
        }
        // Longest first, so that the window does not wait for a long job that started last.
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

    /// Applies `work` to all nodes, in parallel if there are workers. Meant for work that is always
    /// worth a wake-up.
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

    /// Whether the pool has no workers.
    fn is_single_threaded(&self) -> bool {
        self.threads.is_empty() && self.pool.workers() == 0
    }

    /// The number of workers that are expected to save more time than they cost.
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

/// Resumes a worker's panic on this thread.
fn propagate_panic<R>(result: thread::Result<R>) -> R {
    result.unwrap_or_else(|cause| panic::resume_unwind(cause))
}

impl Drop for NodeDispatcher {
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            self.pool.shut_down();
        }
        for thread in self.threads.drain(..) {
            // Panics in jobs are caught and propagated, so there is no error to report.
            let _ = thread.join();
        }
    }
}
