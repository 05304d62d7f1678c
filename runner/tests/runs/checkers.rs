//! Checkers of histories, fed from inside a guest.

use crate::program::{PROPERTY_FAILED, Place};

/// Records the same lost update in two histories, and a third history in which nothing completes.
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
exec sleep 1000
"#;

#[test]
fn histories_get_the_verdict_that_their_evidence_supports() {
    let place = Place::new(&format!(
        r###"scenario "test" schema=1 {{
    kernel "tiny"
    guest "client" {{
        packages "busybox"
        file "/run.sh" content=##"""{SCRIPT}"""##
        command "sh" "/run.sh"
    }}
    node "n" {{ guest "client"; memory "64MiB"; }}
    properties {{
        append-list "weak" level="read-committed"
        append-list "strong" level="snapshot-isolation"
        linearizable "silent" model="register"
    }}
    run duration="1s"
}}"###
    ));
    let ran = place.run(&[]);
    ran.exits(PROPERTY_FAILED);
    ran.judges("append-list: weak", "pass");
    assert!(
        ran.judges("append-list: strong", "fail")
            .contains("lost update")
    );
    ran.judges("linearizable: silent", "inconclusive");
    let properties = ran.report()["properties"].as_array().unwrap();
    let weak = properties
        .iter()
        .find(|one| one["name"] == "append-list: weak");
    assert_eq!(weak.unwrap()["checked"], "2 transactions on 1 key");
}
