//! Detection of the signal that makes a node ready: an SDK call, an SDK event, a console pattern or
//! elapsed time.

use std::collections::BTreeSet;

use chaosrun_protocol::setup::PORTS_EVENT;

use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::plan::guest::RestartPolicy;
use crate::plan::model::ReadySignal;
use crate::plan::workload::SYSTEM_NODES;
use crate::property::checker::ConsoleLine;
use crate::property::observation::ProcessExitStatus;
use crate::property::pattern::ConsoleMatcher;

/// Tracks which nodes have become ready.
#[derive(Debug, Clone)]
pub(crate) struct ReadinessMonitor {
    signal: ReadySignal,
    /// The console pattern, if that is the ready signal.
    pattern: Option<ConsoleMatcher>,
    nodes: Vec<NodeReadiness>,
    /// With `first-setup`, whether a program has completed its set-up.
    first_setup: Option<bool>,
    /// The node of the workloads, which must be ready even then.
    workload_node: Option<usize>,
    /// That node, while it [waits for the others](Plan::holds_workloads), and when it ceased to.
    held_node: Option<usize>,
    released_ns: u64,
    /// That node, from then until it is powered on.
    pub released_node: Option<usize>,
    /// How long ready nodes wait for that, and when they began to.
    setup_grace_ns: Option<u64>,
    all_ready_ns: Option<u64>,
    /// The node and name of each [possible job](Plan::possible_jobs) that has not ended, and how long to wait
    /// for them.
    jobs: BTreeSet<(usize, String)>,
    job_grace_ns: u64,
    within_ns: u64,
}

#[derive(Debug, Clone)]
struct NodeReadiness {
    /// How many processes must report that their set-up is complete.
    processes: usize,
    set_up_pids: BTreeSet<u32>,
    ready: bool,
}

impl ReadinessMonitor {
    pub fn new(plan: &Plan) -> Self {
        let signal = plan.ready.signal.clone();
        let pattern = match &signal {
            // Plan compilation has already rejected invalid patterns.
            ReadySignal::Console { pattern } => ConsoleMatcher::new(pattern).ok(),
            _ => None,
        };
        let by_setup = signal == ReadySignal::SetupComplete;
        let nodes = plan.nodes.iter().map(|node| NodeReadiness {
            processes: node.workloads.len(),
            set_up_pids: BTreeSet::new(),
            ready: node.runs_suite || node.is_spare || by_setup && node.workloads.is_empty(),
        });
        let jobs = plan.nodes.iter().enumerate().flat_map(|(index, node)| {
            plan.possible_jobs(node)
                .map(move |name| (index, name.to_owned()))
        });
        let workload_node = plan.node_sets.get(SYSTEM_NODES).map(Vec::len);
        Self {
            signal,
            pattern,
            nodes: nodes.collect(),
            first_setup: plan.ready.first_setup.then_some(false),
            setup_grace_ns: plan.ready.setup_grace_ns,
            all_ready_ns: None,
            jobs: jobs.collect(),
            job_grace_ns: plan.ready.job_grace_ns.unwrap_or(0),
            within_ns: plan.ready.within_ns,
            workload_node,
            held_node: workload_node.filter(|_| plan.holds_workloads()),
            released_ns: 0,
            released_node: None,
        }
    }

    /// Handles a process's report that its set-up is complete. Returns whether this makes the node
    /// ready.
    pub fn on_setup_complete(&mut self, node: usize, pid: u32) -> bool {
        if self.signal != ReadySignal::SetupComplete {
            return false;
        }
        let waiting = &mut self.nodes[node];
        if waiting.ready {
            // Stop collecting PIDs, because a guest can invent any number of them.
            return false;
        }
        waiting.set_up_pids.insert(pid);
        debug_assert!(waiting.set_up_pids.len() <= waiting.processes.max(1));
        let enough = waiting.set_up_pids.len() >= waiting.processes;
        self.update(node, enough)
    }

    /// Makes a node that has crashed in its first start report again.
    pub fn on_crash(&mut self, node: usize) {
        self.nodes[node].ready = false;
        self.nodes[node].set_up_pids.clear();
    }

    /// Handles an SDK event. Returns whether it makes the node ready.
    pub fn on_event(&mut self, node: usize, name: &str) -> bool {
        // If a node has several programs, it is unknown which of them listens.
        if name == PORTS_EVENT && self.nodes[node].processes == 1 {
            self.rule_out_jobs(node);
        }
        let wanted = matches!(&self.signal, ReadySignal::Event { name: wanted } if wanted == name);
        self.update(node, wanted)
    }

    /// Handles a console line, which may be incomplete. Returns whether it makes the node ready.
    pub fn on_console_line(&mut self, node: usize, line: &ConsoleLine<'_>) -> bool {
        let matched = self
            .pattern
            .as_ref()
            .is_some_and(|pattern| pattern.matches(line));
        self.update(node, matched)
    }

    /// Advances to `now`, in virtual time since power-on. Returns the nodes that this makes ready.
    pub fn on_time(&mut self, now: u64) -> Vec<usize> {
        let mut nodes = self.nodes.iter().enumerate();
        let are_ready = nodes.all(|(index, node)| node.ready || Some(index) == self.held_node);
        if (self.setup_grace_ns.is_some() || !self.jobs.is_empty()) && are_ready {
            self.all_ready_ns.get_or_insert(now);
            if self.deadline().is_some_and(|deadline| deadline <= now) {
                self.first_setup = None;
                self.jobs.clear();
            }
        }
        // A server that is still not ready in the end may need a workload's set-up for that.
        let is_due = are_ready && self.jobs.is_empty()
            || self.first_setup == Some(true)
            || now >= self.within_ns;
        if let Some(node) = self.held_node.take_if(|_| is_due) {
            self.released_node = Some(node);
            self.released_ns = now.min(self.within_ns);
        }
        let ReadySignal::After { after_ns } = self.signal else {
            return Vec::new();
        };
        let due = now >= after_ns;
        (0..self.nodes.len())
            .filter(|node| self.update(*node, due))
            .collect()
    }

    /// The time at which all nodes become ready, if that depends on elapsed time.
    pub fn deadline(&self) -> Option<u64> {
        match self.signal {
            ReadySignal::After { after_ns } => Some(after_ns),
            _ if !self.jobs.is_empty() => Some(
                self.all_ready_ns?
                    .saturating_add(self.job_grace_ns)
                    .min(self.within_ns),
            ),
            _ => Some(self.all_ready_ns?.saturating_add(self.setup_grace_ns?)),
        }
    }

    /// The node that must stay off for now, and the time at which it is powered on at the latest.
    pub fn held_node(&self) -> Option<(usize, u64)> {
        Some((self.held_node?, self.within_ns))
    }

    /// The time by which all nodes must be ready. The time for which the workloads are held does not count.
    pub fn timeout_ns(&self) -> u64 {
        let held_ns = self
            .held_node()
            .map_or(self.released_ns, |(_, latest_ns)| latest_ns);
        self.within_ns.saturating_add(held_ns)
    }

    /// Handles a `setup_complete` that comes from a program, not from a probe.
    pub fn on_program_setup(&mut self) {
        self.first_setup = self.first_setup.map(|_| true);
    }

    pub fn on_program_end(
        &mut self,
        plan: &Plan,
        program: (usize, &str),
        status: ProcessExitStatus,
    ) {
        let is_retried = plan.has(ModelRule::ServicesWithoutProbes)
            && status != ProcessExitStatus::Code(0)
            && plan
                .guests
                .get(program.1)
                .is_some_and(|guest| guest.restart != RestartPolicy::Never);
        self.jobs
            .retain(|job| is_retried || (job.0, &*job.1) != program);
    }

    /// Stops waiting for the programs of a node to end, because they have turned out to be servers or tests.
    pub fn rule_out_jobs(&mut self, node: usize) {
        self.jobs.retain(|job| job.0 != node);
    }

    /// Whether the cluster is ready.
    pub fn is_ready(&self) -> bool {
        match self.first_setup {
            Some(seen) => {
                seen && self
                    .workload_node
                    .and_then(|node| self.nodes.get(node))
                    .is_none_or(|node| node.ready)
            }
            None => self.jobs.is_empty() && self.nodes.iter().all(|node| node.ready),
        }
    }

    /// The nodes that are not ready yet.
    pub fn unready_nodes(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|node| !self.nodes[*node].ready)
            .collect()
    }

    fn update(&mut self, node: usize, ready: bool) -> bool {
        let waiting = &mut self.nodes[node];
        let now = ready && !waiting.ready;
        waiting.ready |= ready;
        now
    }
}
