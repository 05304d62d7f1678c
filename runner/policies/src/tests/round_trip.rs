//! Tests that an injected fault, rendered as scenario text, has the same effect when it is run
//! again.

use super::*;
use chaosrun_language::scenario::units::duration;

/// The commands sent to the world, as text without fault and request IDs.
fn normalized_commands(actions: &[(u64, FaultAction)]) -> Vec<String> {
    let number = regex::Regex::new(r"\bid: \d+").expect("the pattern is valid");
    let commands = commands(actions).into_iter();
    // Requests to init also contain IDs.
    let commands = commands.filter(|(_, command)| !matches!(command, WorldCommand::Control { .. }));
    let lines = commands.map(|(at, command)| format!("{at} {command:?}"));
    let mut lines: Vec<String> = lines
        .map(|text| number.replace_all(&text, "id").into_owned())
        .collect();
    // Faults with the same time may be injected in another order.
    lines.sort();
    lines
}

/// An `at` block for each fault that began.
fn rendered_faults(actions: &[(u64, FaultAction)]) -> Vec<String> {
    let lines = actions.iter().filter_map(|(at, action)| match action {
        FaultAction::Record {
            stage: FaultTransition::Begin | FaultTransition::Instant,
            fault,
            ..
        } => Some(format!(
            "at \"{}\" {{ {} }}",
            duration(*at),
            fault_to_kdl(fault)
        )),
        _ => None,
    });
    lines.collect()
}

#[test]
fn every_kind_renders_as_a_valid_fault_of_that_kind() {
    for kind in FaultKind::ALL
        .iter()
        .filter(|kind| !waits_for_a_call(**kind))
    {
        let before = match kind {
            FaultKind::Node(NodeKind::Resume) => r#"at "2s" { pause }; "#,
            _ => "",
        };
        let text = format!(r#"{before}at "3s" {{ {} }}"#, minimal_fault_text(*kind));
        let lines = rendered_faults(&play(&plan(&text), 1));
        let again = rendered_faults(&play(&plan(&lines.join("\n")), 1));
        let has_kind = |line: &String| line.contains(&format!("{{ {} ", kind.name()));
        assert!(again.iter().any(has_kind), "{lines:?} became {again:?}");
    }
}

#[test]
fn a_heal_keeps_its_network() {
    let mut plan = plan(r#"at "1s" { heal "lan" }"#);
    let mut other = plan.networks[0].clone();
    "wan".clone_into(&mut other.name);
    plan.networks.push(other);
    assert_eq!(
        rendered_faults(&play(&plan, 1)),
        [r#"at "1s" { heal network="lan" }"#]
    );
}

#[test]
fn random_faults_rendered_as_kdl_have_the_same_effect() {
    let mut different = Vec::new();
    for (family, rate) in [
        ("network", "9/s"),
        ("disk", "9/s"),
        ("node", "1/s"),
        ("clock", "2/s"),
        ("interrupt", "2/s"),
        ("process", "1/s"),
        ("memory", "1/s"),
    ] {
        for seed in 1..=5 {
            let text =
                format!("random rate=\"{rate}\" from=\"{family}\" for=\"100ms..2s\"; quiet \"5s\"");
            let drawn = play(&plan(&text), seed);
            let lines = rendered_faults(&drawn);
            assert!(lines.len() > 3, "{family}: {lines:?}");
            let written = play(&plan(&format!("{}\nquiet \"5s\"", lines.join("\n"))), seed);
            let (drawn, written) = (normalized_commands(&drawn), normalized_commands(&written));
            let only = |a: &[String], b: &[String]| -> Vec<String> {
                a.iter()
                    .filter(|one| !b.contains(one))
                    .take(3)
                    .cloned()
                    .collect()
            };
            if drawn != written {
                let (missing, more) = (only(&drawn, &written), only(&written, &drawn));
                different.push(format!("{family} {seed}: not {missing:#?}, but {more:#?}"));
            }
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

#[test]
fn exec_and_restart_faults_render_as_written() {
    for written in [
        r#"exec "n1" guest="app" may-fail=#true { command "sh" "-c" "a b" "{node}" }"#,
        r#"exec "n1" "n2" { command "check" }"#,
        r#"process-restart "n1" grace="2s" process="app" signal="QUIT""#,
        r#"process-restart "n3""#,
    ] {
        let actions = play(&plan(&format!("at \"1s\" {{ {written} }}")), 1);
        let rendered = actions.iter().find_map(|(_, action)| match action {
            FaultAction::Record { fault, .. } => Some(fault_to_kdl(fault)),
            _ => None,
        });
        assert_eq!(rendered.as_deref(), Some(written));
    }
}
