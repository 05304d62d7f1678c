//! Maelstrom workloads against correct and broken nodes, written in awk.

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project, RunResult};

const REPLICATED: &str = "acknowledged updates reach every node";

/// The awk functions that all test nodes share.
const PRELUDE: &str = r#"
function value(key, rest) {
    rest = substr($0, index($0, "\"" key "\":") + length(key) + 3)
    match(rest, /^("[^"]*"|-?[0-9]+)/)
    return substr(rest, 1, RLENGTH)
}
function say(to, body) {
    print "{\"src\":" me ",\"dest\":" to ",\"body\":{" body "}}"
    fflush()
}
function answer(more) {
    say(value("src"), "\"type\":\"" type "_ok\",\"in_reply_to\":" value("msg_id") more)
}
{ me = value("dest"); type = value("type"); gsub(/"/, "", type); other = "\"" others "\"" }
"#;

/// A node that echoes, generates ids, and forwards each update once. With `wrong` set, it does each
/// of these incorrectly.
const NODE: &str = r#"
type == "init" { answer("") }
type == "topology" { neighbor = other; answer("") }
type == "echo" { answer(",\"echo\":" (wrong ? "\"what?\"" : value("echo"))) }
type == "generate" { answer(",\"id\":" (wrong ? "" : ++made) length(me) "000" substr(me, 3, 1)) }
type == "read" {
    answer(",\"messages\":[" told "],\"value\":" (workload == "g-set" ? "[" told "]" : sum + 0))
}
type == "broadcast" || type == "add" || type == "pass" {
    field = type == "pass" || type == "broadcast" ? "message" : workload == "g-set" ? "element" : "delta"
    update = value(field)
    told = told (told == "" ? "" : ",") update
    sum += update
    if (type == "pass") next
    if (!wrong) say(type == "add" ? other : neighbor, "\"type\":\"pass\",\"message\":" update)
    answer("")
}
"#;

/// Runs a workload on two nodes. `rest` has the scenario's faults and duration.
fn run(node: &str, workload: &str, wrong: bool, rest: &str) -> RunResult {
    let wrong = if wrong { "1" } else { "" };
    let project = Project::new(&format!(
        r###"scenario "test" schema=1 {{
    kernel "tiny"
    guest "node" {{
        packages "busybox"
        command "chaosrun-guest" "maelstrom" "{{peers '{{node}}'}}" "awk" "-v" "wrong={wrong}" \
            "-v" "others={{others '{{node}}'}}" "-v" "workload={workload}" "-f" "/node"
        file "/node" content=##"""{PRELUDE}{node}"""##
    }}
    guest "clients" {{
        packages "busybox"
        command "chaosrun-guest" "maelstrom-client" "{workload}" "n1,n2"
    }}
    network "lan"
    node "n" replicas=2 {{ guest "node"; memory "64MiB"; network "lan"; }}
    node "c" {{ guest "clients"; memory "64MiB"; network "lan"; }}
    properties {{ assertions; }}
    {rest}
}}"###
    ));
    project.run(&["--seed", "1", "--check-determinism", "none"])
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn lin_kv_is_checked_without_a_property() {
    let invents_values = "\n{ answer(\",\\\"value\\\":9\") }\n";
    run(invents_values, "lin-kv", false, r#"run duration="1s""#)
        .has_verdict("linearizable: lin-kv", "fail");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn correct_nodes_pass_and_broken_ones_do_not() {
    for (workload, property) in [
        ("echo", "an echo is what was sent"),
        ("unique-ids", "an id is a new one"),
        ("broadcast", REPLICATED),
        ("g-set", REPLICATED),
        ("pn-counter", REPLICATED),
    ] {
        let run = |wrong| run(NODE, workload, wrong, r#"run duration="1s""#);
        run(false).exits(PASSED).has_verdict(property, "pass");
        let wrong = run(true);
        assert_ne!(wrong.code, PASSED, "{workload}: {wrong:?}");
        wrong.prints(property);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_broadcast_that_a_partition_loses_fails() {
    let rest = r#"faults {
        at "300ms" { partition for="300ms" { side "n1"; side "n2"; }; }
        quiet "10s"
    }
    run duration="11s""#;
    let result = run(NODE, "broadcast", false, rest);
    result
        .exits(PROPERTY_FAILED)
        .has_verdict(REPLICATED, "fail");
}

/// A node that answers `init` only after it has a timestamp, has stored a megabyte in `lin-kv`, and has
/// received a megabyte from the other node.
const DEMANDING: &str = r#"
type == "init" {
    large = "x"
    for (i = 0; i < 20; i++) large = large large
    say("\"lin-tso\"", "\"type\":\"ts\",\"msg_id\":1")
    say("\"lin-kv\"", "\"type\":\"write\",\"msg_id\":2,\"key\":" me ",\"value\":\"" large "\"")
    say(other, "\"type\":\"state\",\"all\":\"" large "\"")
}
type == "ts_ok" || type == "write_ok" || (type == "state" && length($0) > 1048576) {
    if (++received == 3) say("\"c0\"", "\"type\":\"init_ok\",\"in_reply_to\":1")
}
type == "echo" { answer(",\"echo\":" value("echo")) }
"#;

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn services_and_large_messages_work_during_init() {
    run(DEMANDING, "echo", false, r#"run duration="200ms""#).exits(PASSED);
}
