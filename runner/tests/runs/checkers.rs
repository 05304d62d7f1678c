//! History checkers, fed from inside a guest.

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project};

/// Records the same lost update in two histories, a third history in which nothing completes, and a
/// fourth that no property checks.
const SCRIPT: &str = r#"
chaosrun-guest ready
for name in weak strong; do
    for client in 1 2; do
        chaosrun-guest history $name $client invoke txn "" "[[\"r\",5,null],[\"append\",5,$client]]"
        chaosrun-guest history $name $client ok txn "" "[[\"r\",5,[]],[\"append\",5,$client]]"
    done
done
chaosrun-guest history silent 1 invoke read x
chaosrun-guest history silent 1 info read x
chaosrun-guest history forgotten 1 invoke read x
exec sleep 1000
"#;

pub fn client(script: &str, properties: &str) -> Project {
    Project::new(&format!(
        r###"scenario "test" schema=1 {{
    kernel "tiny"
    guest "client" {{
        packages "busybox"
        file "/run.sh" content=##"""{script}"""##
        command "sh" "/run.sh"
    }}
    node "n" {{ guest "client"; memory "64MiB"; }}
    properties {{
        {properties}
    }}
    run duration="1s"
}}"###
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn histories_get_the_verdict_that_their_evidence_supports() {
    let properties = r#"append-list "weak" level="read-committed"
        append-list "strong" level="snapshot-isolation"
        linearizable "silent" model="register""#;
    let project = client(SCRIPT, properties);
    let result = project.run(&[]);
    result.exits(PROPERTY_FAILED);
    result.has_verdict("append-list: weak", "pass");
    assert!(
        result
            .has_verdict("append-list: strong", "fail")
            .contains("lost update")
    );
    result.has_verdict("linearizable: silent", "inconclusive");
    result.has_note("`forgotten` was recorded but not checked");
    assert_eq!(result.stdout.matches("but not checked").count(), 1);
    let properties = result.report()["properties"].as_array().unwrap();
    let weak = properties
        .iter()
        .find(|one| one["name"] == "append-list: weak");
    assert_eq!(weak.unwrap()["checked"], "2 transactions on 1 key");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_written_history_gets_the_verdicts_of_its_run() {
    let script = r#"
chaosrun-guest ready
for name in strict eventual; do
    chaosrun-guest history $name 1 invoke add "" 7
    chaosrun-guest history $name 1 ok add ""
    for elements in '[]' '[7]'; do
        chaosrun-guest history $name 1 invoke read ""
        chaosrun-guest history $name 1 ok read "" "$elements"
    done
done
exec sleep 1000
"#;
    let properties = r#"history "strict" model="set"
        history "eventual" model="set" allow="stale-reads""#;
    let project = client(script, properties);
    let result = project.run(&[]);
    result.exits(PROPERTY_FAILED);
    let reason = result.has_verdict("history: strict", "fail");
    assert_eq!(reason, "a stale read missed acknowledged element 7");
    result.has_verdict("history: eventual", "pass");

    let file = result.out.join("histories/strict.json");
    let check = |options: &[&str]| {
        let command = ["history", "check", file.to_str().unwrap()];
        project.invoke(&[&command, options].concat())
    };
    check(&["--model=set"])
        .exits(PROPERTY_FAILED)
        .prints(reason);
    check(&["--model=set", "--allow=stale-reads"]).exits(PASSED);
    check(&["--model=bank"]).exits(INCONCLUSIVE);
    check(&["--model=set", "--total=1"])
        .exits(Some(2))
        .prints("remove `--total`");
    check(&["--model=set", "--name=other"])
        .exits(Some(2))
        .prints("--name NAME");
}

#[test]
fn an_option_that_the_model_would_ignore_is_an_error() {
    let project = client("\n", r#"history "h" model="set" level="serializable""#);
    project
        .run(&[])
        .exits(Some(3))
        .prints("`level` applies only to");
}

/// A client whose only operation completes with about every second seed.
pub fn sometimes_undecided() -> Project {
    let script = r#"
chaosrun-guest ready
sleep 0.2
chaosrun-guest history h 1 invoke read x
[ "$(chaosrun-guest random 2)" = 0 ] || chaosrun-guest history h 1 ok read x null
exec sleep 1000
"#;
    client(script, r#"linearizable "h" model="register""#)
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_does_not_pass_if_a_history_is_undecided_in_some_timelines() {
    let project = sometimes_undecided();
    let seed = project.seed_that_exits(PASSED);
    let search = [
        "explore",
        "test.kdl",
        "--out=out",
        "--mode=random",
        "--rounds=1",
        "--branches=16",
    ];
    let result = project.invoke(&[&search[..], &["--seed", &seed]].concat());
    result
        .exits(INCONCLUSIVE)
        .has_verdict("linearizable: h", "pass");
    let error = result.error("chaosrun::explore::unjudged");
    assert!(
        error.contains("`linearizable: h` could not be decided"),
        "{error}"
    );
}
