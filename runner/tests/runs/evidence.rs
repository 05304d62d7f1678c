//! Lost guest output: every assertion that a program reports is either parsed or makes the run
//! inconclusive.

use std::fs;

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project};

/// Shell functions: `check MESSAGE CONDITION DETAILS` prints an assertion without a newline, and `pad N`
/// prints that many bytes.
const PRELUDE: &str = r#"#!/bin/sh
out=$ANTITHESIS_SDK_LOCAL_OUTPUT
check() {
    printf '{"antithesis_assert":{"details":%s,"message":"%s","condition":%s,' "$3" "$1" "$2"
    printf '"assert_type":"always","hit":true,"must_hit":true}}'
}
pad() { head -c "$1" /dev/zero | tr '\0' x; }
chaosrun-guest ready
"#;

/// Returns a project whose node runs `script` next to another program, so that init relays the
/// console.
fn script_project(script: &str, more: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "app" {{ packages "busybox"; file "/app" from="app.sh" mode="0755"; command "/app"; }}
    guest "idle" {{ packages "busybox"; command "sh" "-c" "chaosrun-guest ready; sleep 100"; }}
    node "a" {{ guest "app"; guest "idle"; memory "64MiB"; }}
    ready within="10s"
    run duration="2s" stop-on-failure=#false
    {more}
}}"#
    ));
    fs::write(project.path("app.sh"), format!("{PRELUDE}{script}\n")).unwrap();
    project
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn violations_are_read_from_irregular_lines_and_from_the_last_ones() {
    let script = r#"
        { printf '\357\273\277'; check bom false null; printf '\r\n'
          check nan false '[NaN,-Infinity]'; check surrogate false '"\udc80"'; echo
          check bytes false "\"$(printf '\377')\""; echo
          check large false "\"$(pad 90000)\""; echo
        } >> $out
        check fallback false null >> "$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
        echo "begin $(pad 40000) finish"
        { for i in $(seq 100); do check fine true null; echo; done; check last false null; } > /tmp/all
        exec dd if=/tmp/all of=$out bs=64k"#;
    let properties = r#"properties { assertions; never "long line" console="/begin x+ finish/"; }"#;
    let result = script_project(script, properties).run(&[]);
    result.exits(PROPERTY_FAILED).has_verdict("fine", "pass");
    for name in [
        "bom",
        "nan",
        "surrogate",
        "bytes",
        "large",
        "fallback",
        "last",
        "long line",
    ] {
        result.has_verdict(name, "fail");
    }
    assert!(
        !result.stdout.contains("could not be read"),
        "{}",
        result.stdout
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn unreadable_messages_are_counted_and_make_the_run_inconclusive() {
    let script = r#"
        echo '{"antithesis_assert":{"message":"no verdict"}}' >> $out
        chaosrun-guest alwys "misspelt" false
        chaosrun-guest history kv 1 invoke write x "$(pad 40000)"
        printf '{"antithesis_assert":{"mess' >> $out
        sleep 100"#;
    let result = script_project(script, "").run(&[]);
    let reason = result
        .exits(INCONCLUSIVE)
        .has_verdict("all evidence is read", "inconclusive");
    assert!(
        reason.starts_with("3 lines or messages from a could not be read"),
        "{reason}"
    );
    assert!(reason.contains("the rest never came"), "{reason}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_line_truncated_by_a_process_kill_is_not_lost_evidence() {
    let script = r#"
        { check fine true null; echo; } >> $out
        [ -e /tmp/again ] || printf '{"antithesis_assert":{"mess' >> $out
        touch /tmp/again; sleep 100"#;
    let more = r#"faults { at "500ms" { process-kill "a" process="app" restart-after="50ms"; }; }
        properties { assertions; }"#;
    script_project(script, more).run(&[]).exits(PASSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_does_not_pass_if_a_branch_lost_a_line() {
    let script = r#"
        sleep 0.2
        [ "$(chaosrun-guest random 2)" = 0 ] || echo 'not json' >> $out
        sleep 100"#;
    let project = script_project(script, r#"explore mode="random" rounds=1 branches=12"#);
    let seed = project.seed_that_exits(PASSED);
    let result = project.run(&["--seed", &seed]);
    let error = result
        .exits(INCONCLUSIVE)
        .error("chaosrun::explore::unjudged");
    assert!(error.contains("`not json` is not a JSON object"), "{error}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_program_that_never_starts_makes_the_run_inconclusive() {
    let scenario = r##"scenario "test" schema=1 {
    kernel "tiny"
    guest "app" { packages "busybox"; file "/app" content="#!/missing\n" mode="0755"; command "/app"; }
    node "a" { guest "app"; memory "64MiB"; }
    ready after="1s"
    run duration="1s"
}"##;
    let result = Project::new(scenario).run(&[]);
    let reason = result
        .exits(INCONCLUSIVE)
        .has_verdict("all programs start", "inconclusive");
    assert!(reason.contains("app on a could not be started"), "{reason}");
}
