//! The human-readable summary of a plan that `chaosrun plan` prints.

use std::fmt::Write as _;

use chaosrun_chance::Chance;

use super::CompiledPlan;
use super::fault::{
    FaultEffect, FaultTarget, FaultTrigger, NetworkAction, NodePick, PartitionLayout,
    ScheduledFaults, TriggerSignal,
};
use super::model::{
    Artifact, DEFAULT_DATE_NS, DiskSource, DurationRange, FaultLayer, InterleaveSpec, NodeSpec,
    Plan, ReadySignal, TopologySpec,
};
use crate::scenario::units::{bandwidth, date, duration, size};

fn chance(r: Chance) -> String {
    let (num, den) = (r.num(), r.den());
    // Use a percentage if four decimal places represent it exactly.
    match (u128::from(num) * 1_000_000).checked_div(u128::from(den)) {
        Some(n) if n * u128::from(den) == u128::from(num) * 1_000_000 => {
            let text = format!("{}.{:04}", n / 10_000, n % 10_000);
            format!("{}%", text.trim_end_matches('0').trim_end_matches('.'))
        }
        _ => format!("{num}/{den}"),
    }
}

/// Replaces line breaks with spaces, so that user text can't forge other lines of the output.
fn one_line(text: &str) -> String {
    text.trim_end().replace(['\n', '\r'], " ")
}

fn range(r: DurationRange) -> String {
    if r.min_ns == r.max_ns {
        duration(r.min_ns)
    } else {
        format!("{}..{}", duration(r.min_ns), duration(r.max_ns))
    }
}

/// Describes a target briefly, as in `n1` or `any 1 of all`. The text is part of default fault
/// names, and so of the plan.
pub(super) fn describe_target(target: &FaultTarget) -> String {
    match target.pick {
        NodePick::All => target.from.clone(),
        NodePick::Any { count } => format!("any {count} of {}", target.from),
        NodePick::Minority => format!("minority of {}", target.from),
        NodePick::Majority => format!("majority of {}", target.from),
    }
}

/// The maximum number of entries listed in each section.
const MAX_LISTED: usize = 40;

impl CompiledPlan {
    /// Summarizes the plan for a terminal: nodes, networks, faults and properties.
    #[must_use]
    pub fn to_human(&self) -> String {
        let plan = &self.plan;
        let mut out = String::new();
        let variant = if plan.variant.is_empty() {
            String::new()
        } else {
            format!(" [{}]", one_line(&plan.variant))
        };
        let name = one_line(&plan.name);
        let hash = plan.hash();
        let model = plan.model;
        let _ = writeln!(
            out,
            "{name}{variant}   plan {hash:.16}   machine model {model}"
        );
        if !plan.description.is_empty() {
            let _ = writeln!(out, "  {}", one_line(&plan.description));
        }
        let seeds = if plan.run.seed_first == plan.run.seed_last {
            format!("seed {}", plan.run.seed_first)
        } else {
            format!("seeds {}..{}", plan.run.seed_first, plan.run.seed_last)
        };
        let quiet = plan.run.duration_ns - plan.faults.quiet_from_ns;
        let quiet = if quiet == 0 {
            String::new()
        } else {
            format!(" (the last {} quiet)", duration(quiet))
        };
        let _ = writeln!(
            out,
            "  runs for {}{quiet}, {seeds}; ready {} within {}",
            duration(plan.run.duration_ns),
            ready(plan),
            duration(plan.ready.within_ns)
        );
        let date_ns = plan.nodes.first().map(|node| node.clock.date_ns);
        if let Some(date_ns) = date_ns.filter(|ns| *ns != DEFAULT_DATE_NS) {
            let _ = writeln!(out, "  clocks start at {}", date(date_ns));
        }
        if let Some(explore) = &plan.explore {
            let _ = writeln!(
                out,
                "  explores {} rounds of {} branches (mode {:?})",
                explore.rounds, explore.branches, explore.mode
            );
        }
        section(&mut out, "nodes", plan.nodes.iter().map(node));
        section(&mut out, "networks", plan.networks.iter().map(network));
        section(
            &mut out,
            "faults",
            plan.faults
                .schedule
                .iter()
                .map(scheduled)
                .chain(plan.faults.random.iter().map(|g| {
                    let kinds: Vec<&str> = g.kinds.iter().map(|kind| kind.name()).collect();
                    format!(
                        "about {} per {} until {}: one of {}",
                        g.rate.count,
                        duration(g.rate.per_ns),
                        duration(g.until_ns),
                        kinds.join(", ")
                    )
                })),
        );
        section(
            &mut out,
            "properties",
            plan.properties.iter().map(|p| p.name.clone()),
        );
        out
    }
}

fn section(out: &mut String, title: &str, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() {
        return;
    }
    let _ = writeln!(out, "  {title} ({})", lines.len());
    for line in lines.iter().take(MAX_LISTED) {
        let _ = writeln!(out, "    {line}");
    }
    if lines.len() > MAX_LISTED {
        let _ = writeln!(out, "    ... and {} more", lines.len() - MAX_LISTED);
    }
}

fn ready(plan: &Plan) -> &'static str {
    match plan.ready.signal {
        _ if plan.ready.first_setup => "on the first setup_complete",
        ReadySignal::SetupComplete => "on setup_complete",
        ReadySignal::Console { .. } => "on a console match",
        ReadySignal::Event { .. } => "on an SDK event",
        ReadySignal::After { .. } => "after a fixed delay",
    }
}

fn artifact(a: &Artifact) -> String {
    let hash = a.hash();
    format!(
        "{}{}",
        if matches!(a, Artifact::Recipe { .. }) {
            "recipe "
        } else {
            ""
        },
        hash.get(..8).unwrap_or(hash)
    )
}

fn node(node: &NodeSpec) -> String {
    let mut parts = vec![
        format!(
            "kernel {} ({})",
            node.kernel.artifact(),
            artifact(&node.kernel.image)
        ),
        size(node.memory_bytes),
    ];
    if node.vcpus > 1 {
        let scheduling = match node.interleave {
            InterleaveSpec::RoundRobin { quantum } => {
                format!("time slices of {quantum} instructions")
            }
            InterleaveSpec::Random { min, max } => {
                format!("time slices of {min}..{max} instructions")
            }
            InterleaveSpec::Pct { depth, max } => {
                format!("PCT of depth {depth}, epochs of up to {max} instructions")
            }
            InterleaveSpec::Races { max } => {
                format!("race-seeking time slices of up to {max} instructions")
            }
        };
        parts.push(format!("{} vCPUs with {scheduling}", node.vcpus));
    }
    parts.extend(node.workloads.iter().map(|w| format!("runs {}", w.guest)));
    for disk in &node.disks {
        let from = match &disk.source {
            DiskSource::Blank => String::new(),
            DiskSource::Formatted { filesystem } => format!(" with {}", filesystem.name()),
            DiskSource::Image { file } => format!(" from {}", artifact(file)),
            DiskSource::Base { file } => format!(" over {}", artifact(file)),
        };
        let at = disk.mount.as_ref().map(|path| format!(" at {path}"));
        parts.push(format!(
            "disk {} {}{from}{}",
            disk.name,
            size(disk.size_bytes),
            at.unwrap_or_default()
        ));
    }
    parts.extend(
        node.nics
            .iter()
            .map(|n| format!("{} {}", n.network, n.address)),
    );
    parts.extend(node.tags.iter().map(|t| format!("tag:{t}")));
    parts.extend(node.roles.iter().map(|r| format!("role:{r}")));
    format!("{}: {}", node.name, parts.join(", "))
}

fn network(network: &super::model::NetworkSpec) -> String {
    let s = &network.shape;
    let topology = match &network.topology {
        TopologySpec::Mesh => "mesh".to_owned(),
        TopologySpec::Star { hub } => format!("star around {hub}"),
        TopologySpec::Ring => "ring".to_owned(),
        TopologySpec::Line => "line".to_owned(),
        TopologySpec::Links => "links only".to_owned(),
    };
    let mut out = format!(
        "{}: {}/{}, {topology} of {}, {}",
        network.name,
        network.subnet,
        network.prefix_len,
        network.members.len(),
        duration(s.latency_ns)
    );
    if s.jitter_ns > 0 {
        let _ = write!(out, " + up to {}", duration(s.jitter_ns));
        if s.overtake {
            out.push_str(" (overtaking)");
        }
    }
    let _ = write!(out, ", {}", bandwidth(s.bandwidth_bps));
    for (what, r) in [
        ("lost", s.loss),
        ("duplicated", s.duplicate),
        ("corrupted", s.corrupt),
        ("reordered", s.reorder),
    ] {
        if r.is_possible() {
            let _ = write!(out, ", {} {what}", chance(r));
        }
    }
    if network.layer == FaultLayer::Ethernet {
        out.push_str(", faults at the Ethernet layer");
    }
    if !network.links.is_empty() {
        let _ = write!(out, ", {} link rules", network.links.len());
    }
    out
}

fn trigger(scheduled: &ScheduledFaults) -> String {
    let when = match &scheduled.trigger {
        FaultTrigger::At { at_ns } => format!("at {}", duration(*at_ns)),
        FaultTrigger::Every {
            period_ns,
            jitter_ns,
            start_ns,
            until_ns,
            ..
        } => {
            let jitter = if *jitter_ns > 0 {
                format!(" + up to {}", duration(*jitter_ns))
            } else {
                String::new()
            };
            format!(
                "every {}{jitter} from {} until {}",
                duration(*period_ns),
                duration(*start_ns),
                duration(*until_ns)
            )
        }
        FaultTrigger::Between {
            start_ns,
            end_ns,
            times,
        } => format!(
            "{times} times between {} and {}",
            duration(*start_ns),
            duration(*end_ns)
        ),
        FaultTrigger::Call(call) => {
            let when = if call.after { "after" } else { "before" };
            format!(
                "{when} {} number {} on {}",
                call.syscalls.join(" or "),
                call.nth,
                call.on
            )
        }
        FaultTrigger::After {
            signal, on, delay, ..
        } => {
            let cause = match (signal, &scheduled.follows) {
                (TriggerSignal::Followed, Some(name)) => format!("{name} has begun"),
                (TriggerSignal::Role { name }, _) => format!("a node becomes {name}"),
                _ => format!("an event on {on}"),
            };
            format!("{} after {cause}", range(*delay))
        }
    };
    match (&scheduled.trigger, &scheduled.follows) {
        (
            FaultTrigger::After {
                signal: TriggerSignal::Followed,
                ..
            },
            _,
        )
        | (_, None) => when,
        (_, Some(name)) => format!("{when}, once {name} has begun"),
    }
}

fn scheduled(scheduled: &ScheduledFaults) -> String {
    let what: Vec<String> = scheduled
        .faults
        .iter()
        .map(|f| {
            let lasts = f
                .duration
                .map(|d| format!(" for {}", range(d)))
                .unwrap_or_default();
            let sides = if let FaultEffect::Network(NetworkAction::Partition {
                split: PartitionLayout::Sides { sides },
                ..
            }) = &f.action
            {
                format!(" ({})", sides.join(" | "))
            } else {
                String::new()
            };
            let name = f.name.split(" @").next().unwrap_or(&f.name);
            format!("{name}{sides}{lasts}")
        })
        .collect();
    format!("{}: {}", trigger(scheduled), what.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::scalar;

    #[test]
    fn printed_values_parse_back() {
        for ns in [
            0,
            1,
            999,
            1_500,
            1_500_000,
            1_000_000_000,
            1_500_000_000,
            90_000_000_000,
            3_600_000_000_001,
            86_399_000_000_000,
        ] {
            assert_eq!(scalar::duration(&duration(ns)), Ok(ns), "{}", duration(ns));
        }
        for bytes in [1, 1024, 1536, 128 << 20, 3 << 40] {
            assert_eq!(scalar::size(&size(bytes)), Ok(bytes));
        }
        assert_eq!(scalar::bandwidth(&bandwidth(1_500_000)), Ok(1_500_000));
        assert_eq!(chance(Chance::new(1, 1000)), "0.1%");
        assert_eq!(chance(Chance::new(1, 3)), "1/3");
    }
}
