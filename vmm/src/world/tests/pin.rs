//! Tests of pinning nodes to host CPUs.

use super::*;
use crate::affinity;

/// A node that repeatedly reports its CPU affinity, with other work in between.
fn affinity_reporter(index: usize, pin: &[u32]) -> NodeScript {
    let tell = (0..10).map(|n| (n * 2 * MILLI, ScriptAction::Processors));
    let work = (0..20).map(|n| (n * MILLI, ScriptAction::Flush));
    NodeScript {
        pin: pin.to_vec(),
        ..NodeScript::new(index, tell.chain(work).collect())
    }
}

#[test]
fn a_node_runs_where_it_is_bound_to_and_the_others_do_not() {
    let all = affinity::allowed();
    let last = all[all.len() - 1];
    for jobs in 1..=3 {
        let scripts = vec![
            affinity_reporter(0, &[]),
            affinity_reporter(1, &[last]),
            affinity_reporter(2, &all),
        ];
        let mut world = world(scripts, plain(), 1, jobs);
        run_to(&mut world, 30 * MILLI);
        let messages = messages(&mut world);
        assert_eq!(messages.len(), 30);
        for (_, node, text) in messages {
            let expected = if node == 1 { &[last][..] } else { &all };
            assert_eq!(text, format!("{expected:?}"), "node {node}, {jobs} threads");
        }
        assert_eq!(affinity::allowed(), all);
    }
}

#[test]
fn where_nodes_are_bound_to_makes_no_difference() {
    let all = affinity::allowed();
    let run = |pin: &[u32]| {
        let chatter = |index| NodeScript {
            pin: pin.to_vec(),
            ..NodeScript::new(index, vec![(1000, ScriptAction::Chatter(2, 50_000))])
        };
        let mut world = world(vec![chatter(0), chatter(1)], plain(), 7, 2);
        run_to(&mut world, 20 * MILLI);
        (world.state_hash().unwrap(), world.counters())
    };
    let free = run(&[]);
    assert!(!free.1.networks[0].links.is_empty());
    assert_eq!(run(&[all[0]]), free);
    assert_eq!(run(&all), free);
}

#[test]
fn a_processor_that_the_host_lacks_is_refused_with_the_node() {
    let missing = 4095;
    let blueprints = vec![
        blueprint(affinity_reporter(0, &[])),
        blueprint(affinity_reporter(1, &[affinity::allowed()[0], missing])),
    ];
    let tape = Arc::new(Tape::new(1));
    let error = World::assemble(blueprints, vec![plain()], &tape, NodeDispatcher::new(1)).err();
    let text = error.expect("the CPU does not exist").to_string();
    assert!(text.contains("`n1`") && text.contains("4095"), "{text}");
}
