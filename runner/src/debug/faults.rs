//! Editing the faults of a recorded run: listing them, suppressing one through the tape, and adding
//! one to the plan.

use std::path::Path;

use chaosrun_faults::occurrence_stream;
use chaosrun_language::plan::fault::FaultPlan;
use chaosrun_language::plan::{NameOnlyResolver, Plan, compile};
use chaosrun_language::scenario::diag::Diags;
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_language::scenario::units::{duration, size};
use chaosrun_language::scenario::{LoadedFile, kdl, load_text};
use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_simulator::kdl_writer::NodeBuilder;
use chaosrun_simulator::run::RunOutcome;
use chaosrun_vmm::tape::Tape;

use crate::explore::reproducer::ScheduledFault;

/// The file name that diagnostics use for the text of an added fault.
pub const SOURCE_NAME: &str = "the fault";

/// A fault that was injected in a run.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedFault {
    /// The fault, with all of its random choices resolved.
    pub step: ScheduledFault,
    /// Its start, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The tape stream and index of the choice that decides whether the fault is injected.
    decision: (String, u64),
}

impl RecordedFault {
    /// The faults of a run, in order. `tape` must be the tape of that run.
    #[must_use]
    pub fn all(outcome: &RunOutcome, tape: &Tape) -> Vec<Self> {
        let started = outcome.events.iter().filter_map(|event| match &event.kind {
            RunEventKind::Fault(record) if record.fault.is_start() => {
                Some((event.vtime_ns, record))
            }
            _ => None,
        });
        let mut all: Vec<Self> = Vec::new();
        for ((at_ns, record), step) in started.zip(ScheduledFault::from_outcome(outcome)) {
            let source = record.fault.details.named.get("source");
            let stream =
                occurrence_stream(source.and_then(|name| name.as_str()).unwrap_or_default());
            let mut before = all.iter().rev().map(|earlier| &earlier.decision);
            let next = before
                .find(|(name, _)| *name == stream)
                .map_or(0, |(_, number)| number + 1);
            // Suppressed faults emit no event but still use an index, so skip them.
            let number = (next..).find(|number| tape.override_at(&stream, *number) != Some(0));
            let decision = (stream, number.unwrap_or(next));
            all.push(Self {
                step,
                at_ns,
                decision,
            });
        }
        all
    }

    /// Overrides the tape so that the fault is not injected. Its other random choices are still
    /// drawn, so later faults do not change.
    pub fn suppress(&self, tape: &mut Tape) {
        let (stream, number) = &self.decision;
        tape.set(stream, *number, 0);
    }
}

/// Adds a fault, given in scenario syntax, to a plan. It starts `at_ns` nanoseconds after all nodes
/// are ready.
///
/// # Errors
/// The sources and diagnostics, if the fault is invalid for this plan.
pub fn add_fault(plan: &mut Plan, at_ns: u64, fault: &str) -> Result<(), Box<LoadedFile>> {
    // Unbalanced braces would escape the enclosing block, so check the fault's syntax on its own
    // first.
    let mut syntax = Diags::default();
    kdl::parse(fault, 0, &mut syntax);
    if syntax.has_errors() {
        let mut loaded = load_text(fault, ScenarioSyntax::Kdl, SOURCE_NAME, Path::new(""));
        loaded.diags = syntax;
        return Err(Box::new(loaded));
    }
    let text = stub_scenario(plan, at_ns, fault);
    let mut loaded = load_text(&text, ScenarioSyntax::Kdl, SOURCE_NAME, Path::new(""));
    let compiled = loaded.scenarios.first().map(|scenario| {
        compile(
            scenario,
            &loaded.sources,
            &NameOnlyResolver,
            &mut loaded.diags,
        )
    });
    let Some(new) = compiled.filter(|_| !loaded.diags.has_errors()) else {
        return Err(Box::new(loaded));
    };
    for mut scheduled in new.plan.faults.schedule {
        // A fault's name selects its random streams, so it must be unique.
        while is_taken(&plan.faults, &scheduled.name) {
            scheduled.name.push('\'');
            scheduled
                .faults
                .iter_mut()
                .for_each(|fault| fault.name.push('\''));
        }
        plan.faults.schedule.push(scheduled);
    }
    for (name, members) in new.plan.node_sets {
        plan.node_sets.entry(name).or_insert(members);
    }
    Ok(())
}

fn is_taken(faults: &FaultPlan, name: &str) -> bool {
    faults
        .schedule
        .iter()
        .any(|scheduled| scheduled.name == name)
}

/// The text of a scenario that has only `fault` and the parts of `plan` that faults can target:
/// nodes, networks and disks.
fn stub_scenario(plan: &Plan, at_ns: u64, fault: &str) -> String {
    let run_ns = plan.run.duration_ns;
    let quiet = duration(run_ns.saturating_sub(plan.faults.quiet_from_ns));
    let faults = NodeBuilder::new("faults")
        .child(
            NodeBuilder::new("at")
                .arg(duration(at_ns))
                .verbatim_children(fault),
        )
        .child(NodeBuilder::new("quiet").arg(quiet));
    let named = |key: &str, name: &String| NodeBuilder::new(key).arg(name.as_str());
    let guest = |name| named("guest", name).prop("binary", "program");
    let nodes = plan.nodes.iter().map(|node| {
        let disks = node.disks.iter();
        named("node", &node.name)
            .child(NodeBuilder::new("memory").arg(size(node.memory_bytes)))
            .children(node.workloads.iter().map(|one| named("guest", &one.guest)))
            .children(node.nics.iter().map(|nic| named("network", &nic.network)))
            .children(node.tags.iter().map(|tag| named("tag", tag)))
            .children(node.roles.iter().map(|role| named("role", role)))
            .children(
                disks.map(|disk| named("disk", &disk.name).prop("size", size(disk.size_bytes))),
            )
    });
    NodeBuilder::new("scenario")
        .arg("what if")
        .prop("schema", 1)
        .child(faults)
        .child(NodeBuilder::new("run").prop("duration", duration(run_ns)))
        .children(
            plan.networks
                .iter()
                .map(|network| named("network", &network.name)),
        )
        .children(plan.guests.keys().map(guest))
        .children(nodes)
        .into_file("")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Plan {
        let text = r#"scenario "s" schema=1 {
            guest "db" binary="db"
            network "lan"
            node "n1" "n2" "n3" { guest "db"; network "lan"; tag "server"; disk "data" size="16MiB"; vcpus 2 }
            node "client" { guest "db"; network "lan"; role "asks" }
            faults { at "1s" { kill "n1" }; quiet "2s" }
            run duration="10s"
        }"#;
        chaosrun_language::plan::sample_plan(text)
    }

    #[test]
    fn faults_of_every_family_can_be_added_in_scenario_syntax() {
        for fault in [
            "kill \"n1\"",
            "power-loss tag=\"server\" any=1 restart-after=\"500ms\"",
            "partition \"lan\" for=\"2s\" { side \"n1\"; side \"n2\" \"n3\" \"client\" }",
            "lost-flush \"data\" target=\"n2\" for=\"1s\"",
            "process-kill \"n2\" process=\"db\"",
            "pause role=\"asks\" for=\"1s\"",
        ] {
            let mut changed = plan();
            let result = add_fault(&mut changed, 3_000_000_000, fault);
            assert!(result.is_ok(), "{fault}: {:?}", result.unwrap_err().diags);
            assert_eq!(changed.faults.schedule.len(), 2, "{fault}");
            for (name, members) in &plan().node_sets {
                assert_eq!(&changed.node_sets[name], members, "{fault}");
            }
        }
    }

    #[test]
    fn identical_faults_get_separate_random_streams() {
        let mut changed = plan();
        for _ in 0..2 {
            add_fault(&mut changed, 1_000_000_000, "kill \"n1\"").expect("the fault is valid");
        }
        let mut names: Vec<_> = changed
            .faults
            .schedule
            .iter()
            .map(|s| &s.faults[0].name)
            .collect();
        names.dedup();
        assert_eq!(names.len(), 3, "{names:?}");
    }

    #[test]
    fn faults_that_are_invalid_for_the_plan_are_refused() {
        for (at_ns, fault) in [
            (0, "kill \"n9\""),
            (0, "partition \"wan\""),
            (0, "explode"),
            (0, ""),
            (0, "}"),
            (0, "kill \"n1\" }; at \"2s\" { kill \"n2\""),
            (9_000_000_000, "kill \"n1\""),
        ] {
            let mut changed = plan();
            assert!(add_fault(&mut changed, at_ns, fault).is_err(), "{fault}");
            assert_eq!(changed, plan(), "{fault}");
        }
    }
}
