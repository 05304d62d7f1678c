//! The varied environment: disk latency, network latency and CPU speed that are drawn for a whole run.
//!
//! They are injected as ordinary faults, so reports list them, findings spell them out and the minimizer
//! removes them. They use no budget.

use chaosrun_chance::Chance;
use chaosrun_vmm::disk::LATENCY;

use super::dense::dense_style;
use crate::{FaultPolicy, PolicyContext, PolicyEvent, Timers};
use chaosrun_faults::{log_uniform_over, one_of};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{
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

#[derive(Debug, Clone, Default)]
pub(crate) struct VariedEnvironment {
    timers: Timers<()>,
}

impl FaultPolicy for VariedEnvironment {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        let is_due = match event {
            // A recording from which the run takes over later has drawn its own.
            PolicyEvent::Start => cx.varies() && cx.now == 0,
            PolicyEvent::Fork { previous, .. } => {
                cx.varies() && !cx.plan.faults.vary && !previous.hints.vary
            }
            PolicyEvent::Timer(id) if self.timers.take(id, cx.executor).is_some() => {
                return self.draw_environment(cx.now, cx);
            }
            _ => false,
        };
        if is_due {
            self.timers.set(cx.now, (), cx.executor);
        }
    }
}

impl VariedEnvironment {
    fn draw_environment(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        if cx.executor.holds_faults() {
            return self.timers.set(at + 10_000 * US, (), cx.executor);
        }
        let plan = cx.plan;
        let set = cx.schedule.index.system_nodes();
        let all = FaultTarget {
            from: set.to_owned(),
            pick: NodePick::All,
        };
        let mut disk_ns = 0;
        for node in cx.schedule.index.node_set(set) {
            cx.schedule.victim = Some(node);
            // Most clusters have the same disks in all nodes.
            if disk_ns == 0 || cx.stream(ENVIRONMENT).below(4) == 0 {
                disk_ns = log_uniform_over(cx.stream(ENVIRONMENT), 50, 50_000) * US;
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
                self.add_to_environment(FaultEffect::Disk(DiskAction::DiskSlow { disks, by }), cx);
            }
            self.draw_promised_drift(set, cx);
            if cx.stream(ENVIRONMENT).below(SLOW_CPU_ODDS) == 0 {
                let to = Chance::new(1, 1 << cx.stream(ENVIRONMENT).range(1, 3));
                self.add_to_environment(
                    FaultEffect::Node(NodeAction::Throttle {
                        target: one_of(set),
                        to,
                    }),
                    cx,
                );
            }
        }
        cx.schedule.victim = None;
        for network in plan
            .selectable_networks()
            .iter()
            .filter(|it| it.shape.latency_ns == DEFAULT_NETWORK_LATENCY_NS)
        {
            let is_whole = plan
                .selectable_nodes()
                .iter()
                .all(|node| network.members.contains(&node.name));
            if is_whole && let Some(by_ns) = self.draw_added_latency_ns(cx) {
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
                self.add_to_environment(FaultEffect::Network(latency), cx);
            }
        }
    }

    /// Lets the victim's clock run as fast or as slow as promised, in two of three cases.
    fn draw_promised_drift(&mut self, set: &str, cx: &mut PolicyContext<'_, '_>) {
        let sizes = cx
            .plan
            .faults
            .random
            .iter()
            .filter_map(|generator| generator.sizes.as_ref());
        if let Some(most_ppb @ 1..) = sizes.map(|sizes| sizes.drift_ppb.cast_signed()).max()
            && let Some(&by_ppb) =
                [-most_ppb, most_ppb].get(cx.stream(ENVIRONMENT).below(3) as usize)
        {
            let drift = ClockAction::ClockDrift {
                target: one_of(set),
                by_ppb,
            };
            self.add_to_environment(FaultEffect::Clock(drift), cx);
        }
    }

    fn draw_added_latency_ns(&mut self, cx: &mut PolicyContext<'_, '_>) -> Option<u64> {
        let has_sequences = cx.schedule.random.tape.hints.sequences
            || cx.is_dense() && dense_style(cx).sequences > 0;
        let has_slow_links = has_sequences
            && cx.plan.has(ModelRule::SlowSequenceLinks)
            && cx
                .schedule
                .index
                .node_set(cx.schedule.index.system_nodes())
                .len()
                > 2;
        let stream = cx.stream(ENVIRONMENT);
        let (least_us, most_us) = ADDED_LATENCY_US;
        if has_slow_links {
            return Some(stream.range(SLOW_LINK_US, most_us) * US);
        }
        (stream.below(2) == 0).then(|| log_uniform_over(stream, least_us, most_us) * US)
    }

    fn add_to_environment(&mut self, action: FaultEffect, cx: &mut PolicyContext<'_, '_>) {
        cx.try_start(&FaultSpec {
            name: ENVIRONMENT.to_owned(),
            action,
            duration: None,
            surge: None,
        });
    }
}
