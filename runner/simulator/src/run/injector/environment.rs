//! The varied environment: disk latency, network latency and CPU speed that are drawn for a whole run.
//!
//! They are injected as ordinary faults, so reports list them, findings spell them out and the minimizer
//! removes them. They use no budget.

use chaosrun_chance::Chance;
use chaosrun_vmm::disk::LATENCY;

use super::FaultInjector;
use super::calls::one_of;
use super::queue::ScheduledEvent;
use super::storm::log_uniform_over;
use crate::plan::ModelRule;
use crate::plan::fault::{
    ClockAction, DiskAction, DiskOpFilter, FaultEffect, FaultSpec, FaultTarget, FrameFilter,
    NetworkAction, NodeAction, NodePick,
};

/// The source of the environment's faults, and the name of its stream.
pub const ENVIRONMENT: &str = "varied environment";
const US: u64 = 1_000;
const DEFAULT_NETWORK_LATENCY_NS: u64 = 1_000 * US;
/// One node in this many is slow.
const SLOW_CPU_ODDS: u64 = 6;
/// The range of the latency that a network gains, in microseconds.
const ADDED_LATENCY_US: (u64, u64) = (200, 25_000);
/// The least of it on slow links. Nodes that react to the same fault conflict only if each acts before it
/// hears from the other, which is rare while frames take a hundredth of the spread of their timeouts.
const SLOW_LINK_US: u64 = 10_000;

impl FaultInjector<'_> {
    pub(super) fn varies(&self) -> bool {
        self.plan.faults.vary || self.random.tape.hints().vary
    }

    pub(super) fn draw_environment(&mut self, at: u64) {
        if self.holds_faults() {
            return self
                .queue
                .add(at + 10_000 * US, ScheduledEvent::DrawEnvironment);
        }
        let plan = self.plan;
        let set = self.index.system_nodes();
        let all = FaultTarget {
            from: set.to_owned(),
            pick: NodePick::All,
        };
        let mut disk_ns = 0;
        for node in self.index.node_set(set) {
            self.victim = Some(node);
            // Most clusters have the same disks in all nodes.
            if disk_ns == 0 || self.random.stream(ENVIRONMENT).below(4) == 0 {
                disk_ns = log_uniform_over(self.random.stream(ENVIRONMENT), 50, 50_000) * US;
            }
            for disk in plan.nodes[node]
                .disks
                .iter()
                .filter(|disk| !disk.read_only && disk.latency_ns == LATENCY)
            {
                let disks = DiskOpFilter {
                    target: one_of(set),
                    disk: Some(disk.name.clone()),
                    chance: Chance::ALWAYS,
                    times: None,
                    offset_bytes: 0,
                    length_bytes: None,
                };
                let by = (disk_ns / 2, disk_ns).into();
                self.add_to_environment(at, FaultEffect::Disk(DiskAction::DiskSlow { disks, by }));
            }
            self.draw_promised_drift(at, set);
            if self.random.stream(ENVIRONMENT).below(SLOW_CPU_ODDS) == 0 {
                let to = Chance::new(1, 1 << self.random.stream(ENVIRONMENT).range(1, 3));
                self.add_to_environment(
                    at,
                    FaultEffect::Node(NodeAction::Throttle {
                        target: one_of(set),
                        to,
                    }),
                );
            }
        }
        self.victim = None;
        for network in plan
            .selectable_networks()
            .iter()
            .filter(|it| it.shape.latency_ns == DEFAULT_NETWORK_LATENCY_NS)
        {
            let is_whole = plan
                .selectable_nodes()
                .iter()
                .all(|node| network.members.contains(&node.name));
            if is_whole && let Some(by_ns) = self.draw_added_latency_ns() {
                let to = FaultTarget {
                    from: "all".to_owned(),
                    ..all.clone()
                };
                let frames = FrameFilter {
                    networks: vec![network.name.clone()],
                    from: all.clone(),
                    to,
                };
                let latency = NetworkAction::Latency {
                    frames,
                    by_ns,
                    jitter_ns: by_ns,
                    overtake: false,
                };
                self.add_to_environment(at, FaultEffect::Network(latency));
            }
        }
    }

    /// Lets the victim's clock run as fast or as slow as promised, in two of three cases.
    fn draw_promised_drift(&mut self, at: u64, set: &str) {
        let sizes = self
            .plan
            .faults
            .random
            .iter()
            .filter_map(|generator| generator.sizes.as_ref());
        if let Some(most_ppb @ 1..) = sizes.map(|sizes| sizes.drift_ppb.cast_signed()).max()
            && let Some(&by_ppb) =
                [-most_ppb, most_ppb].get(self.random.stream(ENVIRONMENT).below(3) as usize)
        {
            let drift = ClockAction::ClockDrift {
                target: one_of(set),
                by_ppb,
            };
            self.add_to_environment(at, FaultEffect::Clock(drift));
        }
    }

    fn draw_added_latency_ns(&mut self) -> Option<u64> {
        let has_sequences = self.random.tape.hints().sequences
            || self.is_dense() && self.dense_style().sequences > 0;
        let has_slow_links = has_sequences
            && self.plan.has(ModelRule::SlowSequenceLinks)
            && self.index.node_set(self.index.system_nodes()).len() > 2;
        let stream = self.random.stream(ENVIRONMENT);
        let (least_us, most_us) = ADDED_LATENCY_US;
        if has_slow_links {
            return Some(stream.range(SLOW_LINK_US, most_us) * US);
        }
        (stream.below(2) == 0).then(|| log_uniform_over(stream, least_us, most_us) * US)
    }

    /// Restores the speed of a node that goes down, because a slow boot cannot be replayed from the cache.
    pub(super) fn end_drawn_throttle(&mut self, at: u64, node: usize) {
        for id in self.control.nodes.get_mut(node).throttles.keys() {
            if self
                .active
                .get(id)
                .is_some_and(|fault| fault.source == ENVIRONMENT)
            {
                self.queue.add(at, ScheduledEvent::EndFault(*id));
            }
        }
    }

    fn add_to_environment(&mut self, at: u64, action: FaultEffect) {
        self.try_start(
            at,
            &FaultSpec {
                name: ENVIRONMENT.to_owned(),
                action,
                duration: None,
                surge: None,
            },
        );
    }
}
