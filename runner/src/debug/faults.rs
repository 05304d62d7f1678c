//! The faults of a recorded run: which there were, a run without one of them, and one with another.

use std::path::Path;

use chaosrun_vmm::tape::Tape;

use crate::explore::written::Step;
use crate::kdl_writer::Node;
use crate::outcome::event::EventKind;
use crate::plan::fault::Faults;
use crate::plan::{NamesOnly, Plan, compile};
use crate::run::Outcome;
use crate::run::director::happens;
use crate::scenario::diag::Diags;
use crate::scenario::units::{duration, size};
use crate::scenario::{Loaded, kdl, load_text, source::Language};

/// What a fault that is put in is called in messages.
pub const NAME: &str = "the fault";

/// A fault that happened.
#[derive(Debug, Clone, PartialEq)]
pub struct Happened {
    /// The fault, with everything that was drawn.
    pub step: Step,
    /// When it began, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The stream and the number of the decision that it happens.
    decision: (String, u64),
}

impl Happened {
    /// The faults of a run with this tape, in order.
    #[must_use]
    pub fn all(outcome: &Outcome, tape: &Tape) -> Vec<Self> {
        let begun = outcome.events.iter().filter_map(|event| match &event.kind {
            EventKind::Fault(record) if record.fault.begins() => Some((event.vtime_ns, record)),
            _ => None,
        });
        let mut all: Vec<Self> = Vec::new();
        for ((at_ns, record), step) in begun.zip(Step::of(outcome)) {
            let source = record.fault.details.named.get("source");
            let stream = happens(source.and_then(|name| name.as_str()).unwrap_or_default());
            let mut before = all.iter().rev().map(|earlier| &earlier.decision);
            let next = before
                .find(|(name, _)| *name == stream)
                .map_or(0, |(_, number)| number + 1);
            // Those that did not happen left no trace but their number.
            let number = (next..).find(|number| tape.decided(&stream, *number) != Some(0));
            let decision = (stream, number.unwrap_or(next));
            all.push(Self {
                step,
                at_ns,
                decision,
            });
        }
        all
    }

    /// Decides that it does not happen; all else that was drawn for it stays drawn.
    pub fn leave_out(&self, tape: &mut Tape) {
        let (stream, number) = &self.decision;
        tape.set(stream, *number, 0);
    }
}

/// Adds a fault to a plan, as scenarios write it. It begins `at_ns` nanoseconds after all nodes were ready.
///
/// # Errors
/// What is wrong with it, as with any scenario.
pub fn put_in(plan: &mut Plan, at_ns: u64, fault: &str) -> Result<(), Box<Loaded>> {
    // Unbalanced braces would reach out of the fault's block, so its syntax is checked by itself first.
    let mut syntax = Diags::default();
    kdl::parse(fault, 0, &mut syntax);
    if syntax.has_errors() {
        let mut loaded = load_text(fault, Language::Kdl, NAME, Path::new(""));
        loaded.diags = syntax;
        return Err(Box::new(loaded));
    }
    let text = stage(plan, at_ns, fault);
    let mut loaded = load_text(&text, Language::Kdl, NAME, Path::new(""));
    let compiled = loaded
        .scenarios
        .first()
        .map(|scenario| compile(scenario, &loaded.sources, &NamesOnly, &mut loaded.diags));
    let Some(new) = compiled.filter(|_| !loaded.diags.has_errors()) else {
        return Err(Box::new(loaded));
    };
    for mut scheduled in new.plan.faults.schedule {
        // Others of the same name must not share their luck with it.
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

fn is_taken(faults: &Faults, name: &str) -> bool {
    faults
        .schedule
        .iter()
        .any(|scheduled| scheduled.name == name)
}

/// A scenario with the nodes, networks and disks of a plan, as far as faults can be about them, and with one
/// fault.
fn stage(plan: &Plan, at_ns: u64, fault: &str) -> String {
    let run_ns = plan.run.duration_ns;
    let quiet = duration(run_ns.saturating_sub(plan.faults.quiet_from_ns));
    let faults = Node::new("faults")
        .child(
            Node::new("at")
                .arg(duration(at_ns))
                .verbatim_children(fault),
        )
        .child(Node::new("quiet").arg(quiet));
    let named = |key: &str, name: &String| Node::new(key).arg(name.as_str());
    let guest = |name| named("guest", name).prop("binary", "program");
    let nodes = plan.nodes.iter().map(|node| {
        let disks = node.disks.iter();
        named("node", &node.name)
            .child(Node::new("memory").arg(size(node.memory_bytes)))
            .children(node.workloads.iter().map(|one| named("guest", &one.guest)))
            .children(node.nics.iter().map(|nic| named("network", &nic.network)))
            .children(node.tags.iter().map(|tag| named("tag", tag)))
            .children(node.roles.iter().map(|role| named("role", role)))
            .children(
                disks.map(|disk| named("disk", &disk.name).prop("size", size(disk.size_bytes))),
            )
    });
    Node::new("scenario")
        .arg("what if")
        .prop("schema", 1)
        .child(faults)
        .child(Node::new("run").prop("duration", duration(run_ns)))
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
        let mut loaded = load_text(text, Language::Kdl, "s.kdl", Path::new(""));
        let scenario = loaded.scenarios.first().expect("it has a scenario").clone();
        let plan = compile(&scenario, &loaded.sources, &NamesOnly, &mut loaded.diags).plan;
        assert!(!loaded.diags.has_errors(), "{:?}", loaded.diags);
        plan
    }

    #[test]
    fn a_fault_of_any_family_is_put_in_as_a_scenario_has_it() {
        for fault in [
            "kill \"n1\"",
            "power-loss tag=\"server\" any=1 restart-after=\"500ms\"",
            "partition \"lan\" for=\"2s\" { side \"n1\"; side \"n2\" \"n3\" \"client\" }",
            "lost-flush \"data\" target=\"n2\" for=\"1s\"",
            "process-kill \"n2\" process=\"db\"",
            "pause role=\"asks\" for=\"1s\"",
        ] {
            let mut changed = plan();
            let result = put_in(&mut changed, 3_000_000_000, fault);
            assert!(result.is_ok(), "{fault}: {:?}", result.unwrap_err().diags);
            assert_eq!(changed.faults.schedule.len(), 2, "{fault}");
            for (name, members) in &plan().node_sets {
                assert_eq!(&changed.node_sets[name], members, "{fault}");
            }
        }
    }

    #[test]
    fn two_faults_that_are_alike_have_luck_of_their_own() {
        let mut changed = plan();
        for _ in 0..2 {
            put_in(&mut changed, 1_000_000_000, "kill \"n1\"").expect("it is a fault");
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
    fn what_is_no_fault_of_this_run_is_refused() {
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
            assert!(put_in(&mut changed, at_ns, fault).is_err(), "{fault}");
            assert_eq!(changed, plan(), "{fault}");
        }
    }
}
