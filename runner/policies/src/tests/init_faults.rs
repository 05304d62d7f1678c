//! Tests of the faults that depend on a node's init: its requests, replies and timeouts.

use super::*;

/// The offsets that the world is given for n1's real-time clock, with their times.
fn date_offsets(actions: &[(u64, FaultAction)]) -> Vec<(u64, i64)> {
    let moved = |(at, command): (u64, WorldCommand)| match command {
        WorldCommand::SetDateOffset { node: 0, moved_ns } => Some((at, moved_ns)),
        _ => None,
    };
    commands(actions).into_iter().filter_map(moved).collect()
}

/// The requests sent to init, with their times.
fn init_requests(
    actions: &[(u64, FaultAction)],
) -> Vec<(u64, chaosrun_protocol::control::Command)> {
    use chaosrun_protocol::control::Command as Told;
    let sent = |(at, command): (u64, WorldCommand)| match command {
        WorldCommand::Control { bytes, .. } => {
            let line = String::from_utf8(bytes).expect("requests are UTF-8");
            Some((
                at,
                Told::from_line(&line).expect("requests are well-formed"),
            ))
        }
        _ => None,
    };
    commands(actions).into_iter().filter_map(sent).collect()
}

#[test]
fn skews_of_a_node_that_is_down_add_up_and_end_one_by_one() {
    let text = "at \"1s\" { kill \"n1\" restart-after=\"3s\" }\n \
                at \"2s\" { clock-skew \"n1\" by=\"50s\" for=\"4s\" }\n \
                at \"3s\" { clock-skew \"n1\" by=\"-20ms\" for=\"2s\"; clock-jump \"n1\" by=\"1h\" }";
    let actions = play(&plan(text), 1);
    let (s, hour) = (S as i64, 3_600 * S as i64);
    let expected = [
        (2 * S, 50 * s),
        (3 * S, 50 * s - 20_000_000),
        (3 * S, 50 * s - 20_000_000 + hour),
        (5 * S, 50 * s + hour),
        (6 * S, hour),
    ];
    assert_eq!(date_offsets(&actions), expected);
    // The test never reports that the restarted init accepts requests, so none is sent.
    assert_eq!(init_requests(&actions), []);
}

#[test]
fn init_is_notified_of_a_date_change_during_boot() {
    let plan = plan("at \"1s\" { clock-skew \"n1\" by=\"1s\" for=\"4s\" }");
    for moved_before in [false, true] {
        let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
        let at = if moved_before { 2 * S } else { S / 2 };
        let mut actions: Vec<FaultAction> = injector.advance(at);
        injector.on_init_listening(at, 0);
        actions.extend(injector.advance(at));
        let sent = init_requests(
            &actions
                .into_iter()
                .map(|action| (at, action))
                .collect::<Vec<_>>(),
        );
        assert_eq!(sent.len(), usize::from(moved_before));
    }
}

#[test]
fn a_failed_init_request_is_recorded_and_not_undone() {
    let text = "at \"1s\" { memory-pressure \"n1\" take=\"1MiB\" for=\"3s\"
                         clock-skew \"n1\" by=\"1s\" for=\"3s\" }";
    let plan = plan(text);
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    injector.on_init_listening(0, 0);
    let mut actions: Vec<(u64, FaultAction)> = Vec::new();
    let mut advance = |injector: &mut FaultInjector<'_>, at: u64| {
        let new: Vec<(u64, FaultAction)> = injector
            .advance(at)
            .into_iter()
            .map(|action| (at, action))
            .collect();
        actions.extend(new.iter().cloned());
        new
    };
    let requests = init_requests(&advance(&mut injector, S));
    assert_eq!(requests.len(), 2);
    for (_, request) in &requests {
        // A reply from another node is ignored.
        injector.on_init_reply(S, 1, request.id, Some("no"));
        injector.on_init_reply(S, 0, request.id, Some("it is full"));
    }
    let after = advance(&mut injector, 2 * S);
    assert!(!injector.has_active_faults());
    let without = |(_, action): &&(u64, FaultAction)| {
        matches!(
            action,
            FaultAction::Record {
                stage: FaultTransition::WithoutEffect { entirely: true },
                ..
            }
        )
    };
    assert_eq!(after.iter().filter(without).count(), 2);
    assert_eq!(date_offsets(&after), [(2 * S, 0)]);
    assert_eq!(init_requests(&advance(&mut injector, 10 * S)), []);
    assert_eq!(injector.close(20 * S), (Vec::new(), Vec::new()));
}

#[test]
fn a_failed_or_unanswered_undo_is_reported() {
    let plan = plan("at \"1s\" { clock-skew \"n1\" \"n2\" by=\"1s\" for=\"1s\" }");
    let unhealed = |closed: u64| {
        let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
        for node in 0..2 {
            injector.on_init_listening(0, node);
        }
        let requests_at = |injector: &mut FaultInjector<'_>, at: u64| {
            let actions = injector.advance(at).into_iter();
            init_requests(&actions.map(|action| (at, action)).collect::<Vec<_>>())
        };
        for (node, (_, request)) in requests_at(&mut injector, S).iter().enumerate() {
            injector.on_init_reply(S, node, request.id, None);
        }
        let ends = requests_at(&mut injector, 2 * S);
        injector.on_init_reply(2 * S, 0, ends[0].1.id, Some("no such date"));
        injector.close(closed).1
    };
    let refused = "cannot undo clock-skew on n1: no such date";
    // The second node's request has not timed out yet.
    assert_eq!(unhealed(2 * S + S / 2), [refused]);
    let silent = "cannot undo clock-skew on n2: its init did not respond";
    assert_eq!(unhealed(4 * S), [refused, silent]);
}

#[test]
fn a_node_that_accepts_no_requests_is_recorded_as_missed_or_waited_for() {
    let plan = plan(
        "at \"1s\" { process-kill \"n1\" \"n2\"; pause \"n3\" for=\"2s\" }\n \
         at \"2s\" { process-kill \"n3\"; process-kill \"n4\" }",
    );
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    for node in [0, 2] {
        injector.on_init_listening(0, node);
    }
    let mut actions = Vec::new();
    for at in [S, 2 * S, 3 * S] {
        let new = injector.advance(at).into_iter();
        actions.extend(new.map(|action| (at, action)));
    }
    let missed = |(_, action): &(u64, FaultAction)| match action {
        FaultAction::Record {
            stage: FaultTransition::WithoutEffect { entirely: false },
            fault,
            ..
        } => Some(fault.affected_nodes.clone()),
        _ => None,
    };
    let missed: Vec<Vec<String>> = actions.iter().filter_map(missed).collect();
    assert_eq!(missed, [["n2"]]);
    let sent: Vec<(u64, usize)> = commands(&actions)
        .into_iter()
        .filter_map(|(at, command)| match command {
            WorldCommand::Control { node, .. } => Some((at, node)),
            _ => None,
        })
        .collect();
    assert_eq!(sent, [(S, 0), (3 * S, 2)]);
    // The fault on n4 has been waiting for its init.
    injector.on_init_listening(4 * S, 3);
    assert!(injector.advance(4 * S).iter().any(|action| {
        matches!(
            action,
            FaultAction::World(WorldCommand::Control { node: 3, .. })
        )
    }));
}
