//! Scheduling of test commands by the rules of Antithesis's test composer.

use std::fs;

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// Returns a project whose test commands each emit an event, and whose `eventually_` command exits
/// with `last`. During the run the commands are killed once, and later the node loses power.
fn bank_project(last: u32) -> Project {
    let command = |name: &str, script: &str| {
        format!(r##"file "/tests/bank/{name}" mode="0755" content="#!/bin/sh\n{script}""##)
    };
    let commands = [
        command("first_open", "chaosrun-guest event first"),
        command(
            "parallel_driver_move",
            "chaosrun-guest event parallel; sleep 0.02",
        ),
        command(
            "serial_driver_audit",
            "chaosrun-guest event serial; sleep 0.02",
        ),
        command("anytime_look", "chaosrun-guest event look"),
        command(
            "eventually_balance",
            &format!("chaosrun-guest event last; exit {last}"),
        ),
        command("helper_numbers", "exit 1"),
    ];
    Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "bank" {{
        packages "busybox"
        tests "/tests"
        {}
    }}
    node "a" {{ guest "bank"; memory "64MiB"; }}
    ready within="10s"
    faults {{ at "400ms" {{ process-kill "a" restart-after="50ms"; }}; at "700ms" {{ power-loss "a" restart-after="100ms"; }}; quiet "1s"; }}
    properties {{ assertions; }}
    run duration="3s"
}}"#,
        commands.join("\n        ")
    ))
}

/// Returns the times of the events that mention `name`.
fn event_times(events: &str, name: &str) -> Vec<u64> {
    let events = events.lines().map(|line| {
        let event: serde_json::Value = serde_json::from_str(line).expect("valid JSON");
        event
    });
    let named = events.filter(|event| event.to_string().contains(&format!("\"{name}\"")));
    named
        .filter_map(|event| event["vtime_ns"].as_u64())
        .collect()
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn commands_are_scheduled_by_their_name_prefix() {
    let project = bank_project(0);
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let text = result.document.to_string();
    for name in [
        "first_open",
        "parallel_driver_move",
        "serial_driver_audit",
        "eventually_balance",
    ] {
        assert!(
            text.contains(&format!("{name} ends with code 0")),
            "{name}: {text}"
        );
    }
    assert!(!text.contains("helper_numbers ends"), "{text}");
    let events = fs::read_to_string(project.path("out/events.jsonl")).unwrap();
    let [first, parallel, serial, look, last] =
        ["first", "parallel", "serial", "look", "last"].map(|name| event_times(&events, name));
    // The guest's main program only lists the commands; it starts once, and again after each fault.
    let own = events.lines().filter(|line| line.contains("\"bank\""));
    let starts = event_times(&own.collect::<Vec<_>>().join("\n"), "process started").len();
    assert_eq!(starts, 3, "both faults should hit: {events}");
    // `first_` and `eventually_` run once, although the node booted twice and the guest started
    // three times.
    assert_eq!((first.len(), last.len()), (1, 1), "{events}");
    let others = [&parallel, &serial, &look]
        .map(|times| times.as_slice())
        .concat();
    assert!(
        others.len() > 10 && !parallel.is_empty() && !serial.is_empty(),
        "{events}"
    );
    assert!(others.iter().all(|time| (first[0]..last[0]).contains(time)));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_command_with_a_nonzero_exit_code_fails() {
    let result = bank_project(3).run(&["--seed", "1"]);
    assert_eq!(result.code, PROPERTY_FAILED, "{result:?}");
    assert!(
        result
            .stdout
            .contains("eventually_balance ends with code 0"),
        "{result:?}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn scheduling_rules_hold_across_nodes() {
    let command = |name: &str, word: &str| {
        let script = format!(
            "#!/bin/sh\\nchaosrun-guest event {word}-begins; sleep 0.03; chaosrun-guest event {word}-ends"
        );
        format!(r#"file "/tests/bank/{name}" mode="0755" content="{script}""#)
    };
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "bank" {{
        packages "busybox"
        tests "/tests"
        {}
        {}
        {}
        {}
    }}
    node "n" replicas=3 {{ guest "bank"; memory "64MiB"; }}
    ready within="10s"
    faults {{ quiet "500ms"; }}
    properties {{ assertions; }}
    run duration="3s"
}}"#,
        command("first_open", "first"),
        command("parallel_driver_move", "parallel"),
        command("serial_driver_audit", "serial"),
        command("finally_balance", "last"),
    ));
    let mut together = 0;
    for seed in ["1", "2"] {
        let result = project.run(&["--seed", seed]);
        assert_eq!(result.code, PASSED, "{result:?}");
        let mut running: Vec<String> = Vec::new();
        let (mut first, mut serial, mut last) = (0, 0, 0);
        for name in project.event_names() {
            if let Some(word) = name.strip_suffix("-begins") {
                running.push(word.to_owned());
                let alone = running.len() == 1;
                match word {
                    "first" => first += 1,
                    "serial" => serial += 1,
                    "last" => last += 1,
                    _ => together = together.max(running.len()),
                }
                assert!(
                    alone || running.iter().all(|word| word == "parallel"),
                    "{running:?}"
                );
            } else if let Some(word) = name.strip_suffix("-ends") {
                let at = running.iter().position(|other| other == word);
                running.remove(at.expect("the command began before it ended"));
            }
        }
        assert_eq!((first, last), (1, 1));
        assert!(serial > 2, "{serial}");
    }
    assert!(together > 1);
}
