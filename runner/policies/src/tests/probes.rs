//! Tests of the faults that a search aims at calls.

use chaosrun_vmm::trace::{CallEvent, CallPhase};

use super::*;
use chaosrun_vmm::tape::StreamTopic;
use chaosrun_vmm::world::OperationCommand;

/// A write to a file on the first node.
fn write_event(site: u32, phase: &str) -> CallEvent {
    let call =
        serde_json::json!({ "kind": "write", "program": "app", "file": "/data/log", "site": site });
    let event = serde_json::json!({
        "node": 0, "time": S, "call": call, "phase": phase, "unflushed_pages": 0, "traps": [],
    });
    serde_json::from_value(event).unwrap()
}

#[test]
fn a_call_on_a_file_first_gets_a_crash_before_it_and_a_hold_after_it() {
    let plan = plan(r#"random rate="1/1000h" from="kill,pause,call-error""#);
    for site in 0..8 {
        for (phase, crashes) in [("before", true), ("after", false)] {
            let mut injector = FaultInjector::new(&plan, &tape(&plan, 1), None);
            let mut call = write_event(site, phase);
            let mut tape = tape(&plan, 1);
            tape.reseed_topic(StreamTopic::Faults, 2);
            tape.set_probe(SiteProbe {
                node: 0,
                site,
                phase: call.phase,
                attempt: 0,
                is_edge: false,
            });
            injector.switch_tape(0, &tape);
            let [OperationCommand::ArmTrap { id, .. }] = injector.take_operations()[..] else {
                panic!("the probe has one trap");
            };
            call.traps.push(id);
            injector.input(|it, _| it.on_trap(S, call));
            assert!(!injector.advance(S + MS / 2).is_empty());
            assert_eq!(
                !injector.executor.nodes().is_up(0),
                crashes,
                "{phase} site {site}"
            );
        }
    }
}

#[test]
fn random_faults_spare_a_lone_node_while_it_boots_after_a_probe() {
    let spares = |nodes: usize, is_probe: bool, has_booted: bool| {
        let mut plan = plan(r#"random rate="1/s" from="kill""#);
        plan.nodes.truncate(nodes);
        plan.node_sets
            .values_mut()
            .for_each(|set| set.truncate(nodes));
        let mut tape = tape(&plan, 1);
        if is_probe {
            tape.set_probe(SiteProbe {
                node: 0,
                site: 1,
                phase: CallPhase::Before,
                attempt: 0,
                is_edge: false,
            });
        }
        let mut injector = FaultInjector::new(&plan, &tape, None);
        if has_booted {
            injector.on_disks_mounted(0);
            injector.on_init_listening(0, 0);
        }
        let mut schedule = crate::schedule::Schedule::new(&plan, &tape);
        let cx = schedule.context(0, &mut injector.executor);
        cx.gives_way_to_search(&[FaultKind::Node(NodeKind::Kill)])
    };
    assert!(spares(1, true, false));
    assert!(!spares(1, true, true) && !spares(1, false, false) && !spares(2, true, false));
}
