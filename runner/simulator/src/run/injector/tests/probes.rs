//! Tests of the faults that a search aims at calls.

use chaosrun_vmm::trace::{CallEvent, CallPhase};

use super::*;
use crate::run::TapePolicy;
use crate::run::tape_policy::SiteProbe;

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
            let mut injector = FaultInjector::new(&plan, &crate::run::tape(&plan, 1));
            injector.advance(S);
            injector.victim = Some(0);
            injector.inject_probe(S, &write_event(site, phase), 0, 0);
            assert_eq!(
                !injector.control.nodes.is_up(0),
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
        let mut tape = crate::run::tape(&plan, 1);
        if is_probe {
            tape.set_probe(SiteProbe {
                node: 0,
                site: 1,
                phase: CallPhase::Before,
                attempt: 0,
                is_edge: false,
            });
        }
        let mut injector = FaultInjector::new(&plan, &tape);
        if has_booted {
            injector.on_disks_mounted(0);
            injector.on_init_listening(0, 0);
        }
        injector.gives_way_to_search(&[FaultKind::Node(NodeKind::Kill)])
    };
    assert!(spares(1, true, false));
    assert!(!spares(1, true, true) && !spares(1, false, false) && !spares(2, true, false));
}
