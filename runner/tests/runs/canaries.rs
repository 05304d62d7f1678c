//! `--canaries`: each is caught by the property that is meant for it, and missed without that property.

use serde_json::{Value, json};

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project};

const COUNTER: &str = "cd /tmp; : >n; busybox httpd; \
                       while busybox sleep 0.2; do n=$((n+1)); echo $n >new; busybox mv new n; done";

/// Two servers that count, and a client that runs the script `client`.
fn counters(client: &str, properties: &str) -> Project {
    Project::new(&format!(
        r##"scenario test schema=1 {{
            guest counter {{
                packages busybox
                command busybox sh "-c" #"{COUNTER}"#
                ready port=80
            }}
            guest client {{
                packages busybox
                command busybox sh "-c" #"{client}"#
                ready {{ command busybox "true" }}
            }}
            node n replicas=2 {{ guest counter; network lan }}
            node client {{ guest client; network lan; role client }}
            network lan
            faults {{ quiet "10s" }}
            properties {{ {properties} }}
            run duration="14s"
        }}"##
    ))
}

const WATCHER: &str = "last=0; while busybox sleep 0.5; do n=$(busybox wget -qO- http://n2/n) || continue; \
                       [ ${n:-0} -ge $last ] || echo went back; last=${n:-0}; done";

fn canaries(report: &Value) -> &Value {
    &report["exercised"]["canaries"]
}

#[test]
#[ignore = "merge: takes seconds"]
fn each_canary_is_caught_by_its_property() {
    let properties = r#"service-checks; never console="went back" name="order""#;
    let result = counters(WATCHER, properties).run(&["--canaries"]);
    result
        .exits(PASSED)
        .prints(r#"canary "all servers lose data": caught by never: order"#);
    let expected = json!({
        "all servers lose data": ["never: order"],
        "n2 stays behind": ["never: order"],
        "counter stays down": ["services-recover"],
    });
    assert_eq!(*canaries(result.report()), expected);
}

#[test]
fn a_missed_canary_is_inconclusive_and_gets_advice() {
    let project = counters("exec busybox sleep 99", "");
    let result = project.run(&["--canaries"]);
    result.exits(INCONCLUSIVE);
    for (canary, advice) in [
        ("all servers lose data", "would not notice lost data"),
        ("n2 stays behind", "read from every replica"),
        ("counter stays down", "add `service-checks`"),
    ] {
        let reason = result.has_verdict(&format!("canary: {canary}"), "inconclusive");
        assert!(reason.contains(advice), "{reason}");
        assert_eq!(canaries(result.report())[canary], json!([]));
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_failing_scenario_needs_no_canary() {
    let project = counters(
        "echo went back; exec busybox sleep 99",
        r#"never console="went back""#,
    );
    project
        .run(&["--canaries"])
        .exits(PROPERTY_FAILED)
        .has_note("the canaries were not run");
}
