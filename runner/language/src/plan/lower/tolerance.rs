//! Lowering of the `tolerates` block into generators and a budget, and of the faults that it alone permits.

use super::Lowerer;
use super::fault::{FaultWindow, UniqueNames};
use crate::plan::ModelRule;
use crate::plan::fault::{
    DeploymentFaults, FaultBudget, FaultGenerator, FaultSizes, FaultTarget, NodePick,
    ToleratedFaults, Upgrade,
};
use crate::plan::model::EventRate;
use crate::plan::redundancy::OUTAGE_MARGIN_NS;
use crate::plan::workload::SYSTEM_NODES;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};
use crate::scenario::vocab::{
    ClockKind, DiskKind, FaultKind, NetworkKind, NodeKind, OperationFaultKind, ProcessKind,
};

const SECOND_NS: u64 = 1_000_000_000;
const DURATION_NS: (u64, u64) = (SECOND_NS / 10, 3 * SECOND_NS);
/// An upper bound of the time for which a search keeps a clock drifting beyond the scenario's faults.
const EXTENSION_NS: u64 = 40 * SECOND_NS;
/// A clock that is slower than this would almost stand still.
const MAX_DRIFT_PPB: u64 = 900_000_000;
const MAX_DOWNTIME_NS: u64 = 3_600 * SECOND_NS;
/// The downtime outlasts limits of five minutes. NTP steps a clock that is off by 128 ms or more.
const DEPLOYMENT: DeploymentFaults = DeploymentFaults {
    downtime_ns: 360 * SECOND_NS,
    error_replies: true,
    clock_step_ns: SECOND_NS / 2,
    any_start_order: true,
};

/// The faults that every distributed system meets.
const STANDARD_KINDS: [FaultKind; 15] = [
    FaultKind::Network(NetworkKind::Partition),
    FaultKind::Network(NetworkKind::Latency),
    FaultKind::Network(NetworkKind::Loss),
    FaultKind::Network(NetworkKind::Reorder),
    FaultKind::Network(NetworkKind::Duplicate),
    FaultKind::Network(NetworkKind::Flap),
    FaultKind::Disk(DiskKind::DiskSlow),
    FaultKind::Node(NodeKind::Pause),
    FaultKind::Node(NodeKind::Throttle),
    FaultKind::Process(ProcessKind::ProcessKill),
    FaultKind::Process(ProcessKind::ProcessPause),
    FaultKind::Process(ProcessKind::ProcessRestart),
    FaultKind::Operation(OperationFaultKind::CallHold),
    FaultKind::Operation(OperationFaultKind::ConnectionStall),
    FaultKind::Operation(OperationFaultKind::ConnectionReset),
];

fn has_disks(tolerates: &ScenarioBlock, which: &str) -> bool {
    tolerates
        .texts("disks")
        .iter()
        .any(|word| word.value == which)
}

/// The longest outage that a scenario promises, if it promises availability.
pub(super) fn promised_outage_ns(body: &ScenarioBlock) -> Option<u64> {
    body.block("tolerates")?.amount("outage")
}

fn promised_kinds(tolerates: &ScenarioBlock, sizes: &FaultSizes) -> Vec<FaultKind> {
    let is_promised = |kind: &FaultKind| match kind {
        FaultKind::Node(NodeKind::PowerLoss) => tolerates.bool("power-loss"),
        FaultKind::Node(NodeKind::Kill) => sizes.replaces_disks,
        // A kill would also lose what the node has not synced, which it may not have promised to survive.
        FaultKind::Node(NodeKind::Restart) => tolerates.bool("new-addresses"),
        FaultKind::Clock(ClockKind::ClockDrift) => sizes.drift_ppb > 0,
        FaultKind::Clock(ClockKind::ClockSkew) => sizes.skew_ns > 0,
        FaultKind::Disk(
            DiskKind::DiskReadError | DiskKind::DiskWriteError | DiskKind::DiskFull,
        ) => has_disks(tolerates, "failing"),
        FaultKind::Disk(
            DiskKind::TornWrite
            | DiskKind::MisdirectedWrite
            | DiskKind::BitFlip
            | DiskKind::LostFlush,
        ) => has_disks(tolerates, "damaged"),
        _ => STANDARD_KINDS.contains(kind),
    };
    FaultKind::ALL.iter().copied().filter(is_promised).collect()
}

impl Lowerer<'_> {
    /// What excuses no outage, whether or not the block's own faults are injected.
    pub(super) fn tolerated_faults(&self, body: &ScenarioBlock) -> Option<ToleratedFaults> {
        let block = body.block("tolerates")?;
        (block.has("outage") && self.has(ModelRule::OpenPolicies)).then(|| ToleratedFaults {
            drift_ppb: block.int("clock-drift").map_or(0, i64::unsigned_abs),
            skew_ns: block.amount("clock-skew").unwrap_or(0),
            failing_disks: has_disks(block, "failing"),
            damaged_disks: has_disks(block, "damaged"),
        })
    }

    /// The promises that only the search of a stack uses.
    pub(super) fn deployment_faults(
        &mut self,
        body: &ScenarioBlock,
        faults: &ScenarioBlock,
    ) -> DeploymentFaults {
        let mut promises = match faults.bool("deployment") {
            true => DEPLOYMENT,
            false => DeploymentFaults::default(),
        };
        let Some(block) = body.block("tolerates") else {
            return promises;
        };
        promises.downtime_ns = block.amount("downtime").unwrap_or(promises.downtime_ns);
        if promises.downtime_ns > MAX_DOWNTIME_NS {
            let diag = Diag::error(codes::OUT_OF_RANGE, "`downtime` must be at most an hour")
                .label(block.span_of("downtime"), "out of range");
            self.push(diag.help("write a longer outage as a fault with `restart-after`"));
        }
        if block.has("error-replies") {
            promises.error_replies = block.bool("error-replies");
        }
        // With a promise of its own, a skew is one of the standard faults.
        promises.clock_step_ns = match block.amount("clock-skew") {
            Some(skew_ns) if promises.clock_step_ns > 0 && !block.bool("standard-faults") => {
                skew_ns
            }
            None if !block.has("clock-drift") => promises.clock_step_ns,
            _ => 0,
        };
        promises.any_start_order &= !block.has("down");
        promises
    }

    /// Fills in the limits that the scenario's own `budget` leaves open.
    pub(super) fn limit_to_tolerance(&mut self, body: &ScenarioBlock, budget: &mut FaultBudget) {
        if let Some(block) = body.block("tolerates")
            && block.amount("outage") == Some(0)
        {
            let diag = Diag::error(codes::OUT_OF_RANGE, "`outage` must be more than zero")
                .label(block.span_of("outage"), "no workload can check this");
            self.push(diag.help("write the time that the system may need for a failover"));
        }
        if let Some(block) = body.block("tolerates")
            && self.members(SYSTEM_NODES).len() < 3
        {
            self.reject_keys(
                block,
                &["outage"],
                "needs a `workload`, and three or more servers",
            );
        }
        if let Some(block) = body
            .block("tolerates")
            .filter(|it| it.bool("standard-faults"))
        {
            budget.nodes = budget.nodes.or(self.count(block, "down"));
            if has_disks(block, "damaged") || has_disks(block, "lost") {
                budget.disks.get_or_insert(1);
            }
        }
    }

    /// The generators of the promised faults, of upgrades, and of the joins of spare nodes.
    pub(super) fn standard_generators(
        &mut self,
        body: &ScenarioBlock,
        window: &FaultWindow,
        names: &mut UniqueNames,
    ) -> Vec<FaultGenerator> {
        let Some(block) = body.block("tolerates") else {
            return Vec::new();
        };
        // The nodes must have both versions in any case, or findings would boot other images.
        let sizes = self.fault_sizes(block, window);
        let upgrade = self.versions(block);

        let Some(servers) = self.servers(block.span) else {
            return Vec::new();
        };
        if !block.bool("standard-faults") {
            return Vec::new();
        }
        let longest_ns =
            promised_outage_ns(body).map_or(0, |ns| ns.saturating_add(OUTAGE_MARGIN_NS));
        let standard = FaultGenerator {
            name: "tolerates".to_owned(),
            rate: EventRate {
                count: 1,
                per_ns: SECOND_NS,
            },
            kinds: promised_kinds(block, &sizes),
            target: FaultTarget {
                from: servers,
                pick: NodePick::All,
            },
            start_ns: 0,
            until_ns: window.quiet_from_ns,
            duration: (DURATION_NS.0, DURATION_NS.1.max(longest_ns)).into(),
            is_open_ended: true,
            sizes: Some(sizes),
        };
        let operation = |name: &str, kind, from, upgrade| FaultGenerator {
            name: name.to_owned(),
            rate: EventRate {
                count: 1,
                per_ns: 3 * SECOND_NS,
            },
            kinds: vec![kind],
            target: FaultTarget {
                from,
                pick: NodePick::All,
            },
            duration: DURATION_NS.into(),
            sizes: Some(FaultSizes {
                upgrade,
                ..FaultSizes::default()
            }),
            ..standard.clone()
        };
        let restart = FaultKind::Node(NodeKind::Restart);
        let mut all =
            Vec::from_iter(upgrade.map(|(on, it)| operation("upgrades", restart, on, Some(it))));
        let join = FaultKind::Process(ProcessKind::Join);
        all.extend(self.spares().map(|on| operation("joins", join, on, None)));
        all.push(standard);
        for generator in &mut all {
            generator.name = names.unique(std::mem::take(&mut generator.name));
            self.origins
                .faults
                .insert(generator.name.clone(), self.location(block.span));
        }
        all
    }

    fn spares(&mut self) -> Option<String> {
        let spares =
            Vec::from_iter((0..self.nodes.len()).filter(|node| self.nodes[*node].is_spare));
        (!spares.is_empty()).then(|| self.intern_set("spare nodes".to_owned(), || spares))
    }

    /// The set of the nodes that are neither clients nor jobs, and run no tests.
    fn servers(&mut self, span: Span) -> Option<String> {
        let all = self.without_workload_node("all".to_owned(), span)?;
        let all = self.without_test_nodes(all);
        let mut members = self.members(&all).to_vec();
        let count = members.len();
        let spares_jobs = self.has(ModelRule::OpenPolicies);
        let is_spared = |role: &String| role == "client" || spares_jobs && role == "job";
        members.retain(|node| !self.nodes[*node].roles.iter().any(is_spared));
        Some(match members.is_empty() || members.len() == count {
            true => all,
            false => self.intern_set(format!("{all} but clients"), || members),
        })
    }

    fn fault_sizes(&mut self, block: &ScenarioBlock, window: &FaultWindow) -> FaultSizes {
        let drift_ppb = block.int("clock-drift").map_or(0, i64::unsigned_abs);
        if drift_ppb > MAX_DRIFT_PPB {
            let diag = Diag::error(codes::OUT_OF_RANGE, "`clock-drift` must be at most 90%")
                .label(block.span_of("clock-drift"), "out of range");
            self.push(
                diag.help("write the largest error that the system's timeouts and leases allow"),
            );
        }
        // Drifting clocks move their dates apart too, which uses up a part of the promised skew.
        let longest_ns = u128::from(window.quiet_from_ns.saturating_add(EXTENSION_NS));
        let drifted_ns =
            2 * u128::from(drift_ppb.min(MAX_DRIFT_PPB)) * longest_ns / u128::from(SECOND_NS);
        let skew_ns = block.amount("clock-skew").unwrap_or(0);
        let left_ns = skew_ns.saturating_sub(u64::try_from(drifted_ns).unwrap_or(u64::MAX));
        if skew_ns > 0 && left_ns == 0 {
            let title = "`clock-drift` would move the dates further apart than `clock-skew` allows";
            let drifted_ms = drifted_ns.div_ceil(1_000_000);
            let diag = Diag::error(codes::OUT_OF_RANGE, title).label(
                block.span_of("clock-drift"),
                format!("adds up to {drifted_ms}ms in this run"),
            );
            self.push(diag.help(
                "nothing corrects a drifting clock; promise less drift, or a larger skew if the system \
                 does not rely on its bound",
            ));
        }
        FaultSizes {
            drift_ppb,
            skew_ns: left_ns,
            replaces_disks: has_disks(block, "lost"),
            upgrade: None,
        }
    }

    /// Puts the new version on the nodes that run the old one, and returns their set.
    fn versions(&mut self, block: &ScenarioBlock) -> Option<(String, Upgrade)> {
        if !block.has("versions") {
            self.reject_keys(block, &["rollback"], "needs `versions`");
            return None;
        }
        let names = block.texts("versions");
        let span = block.span_of("versions");
        let runs_old =
            |node: &usize| self.nodes[*node].guests.first() == names.first().map(|it| &it.value);
        let members = Vec::from_iter((0..self.nodes.len()).filter(runs_old));
        let ([old, new], [_, ..]) = (&names[..], &members[..]) else {
            let title =
                "`versions` needs two guests, the first of which nodes run as their first guest";
            let diag = Diag::error(codes::BAD_VALUE, title).label(span, "not such a pair");
            self.push(diag.help("write `versions \"old\" \"new\"`"));
            return None;
        };
        if old.value == new.value {
            let diag = Diag::error(codes::BAD_VALUE, "`versions` names the same guest twice")
                .label(new.span, "no other version");
            self.push(diag.help("declare a second guest with the new version"));
            return None;
        }
        let on = self.intern_set(format!("nodes of {}", old.value), || members);
        let new = self.upgrade(Spanned::new(&*new.value, new.span), &on)?;
        Some((
            on,
            Upgrade {
                old: old.value.clone(),
                new,
                rolls_back: block.bool("rollback"),
            },
        ))
    }

    pub(in crate::plan) fn new_address(&mut self, fault: &ScenarioBlock) -> bool {
        if !self.moves_addresses {
            self.reject_keys(
                fault,
                &["new-address"],
                "needs `new-addresses` in `tolerates`",
            );
        }
        fault.bool("new-address")
    }

    /// Checks that a `join` can start one of the nodes of `set`.
    pub(in crate::plan) fn check_spares(&mut self, set: &str, span: Span) -> bool {
        if self
            .members(set)
            .iter()
            .any(|node| self.nodes[*node].is_spare)
        {
            return true;
        }
        let diag = Diag::error(
            codes::EMPTY_SELECTOR,
            "none of the selected nodes is a spare",
        )
        .label(span, "starts no node");
        self.push(diag.help("add `spare=#true` to a node"));
        false
    }
}
