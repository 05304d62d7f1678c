//! Faults of one connection, observed by a client that has two connections to the same port.

use chaosrun_faults::FaultCall;
use chaosrun_outcome::outcome::event::RunEventKind;

use crate::faults::pair::{Observed, faults, outcome, pair};

const TWO: &str = r#"
scenario "connections" schema=1 {
    kernel "debian"
    guest "server" crate="observer" { args "serve" }
    guest "client" crate="observer" { args "request" "{ip:server}" }
    network "lan" latency="1ms"
    node "server" { guest "server"; memory "128MiB"; network "lan" }
    node "client" { guest "client"; memory "128MiB"; network "lan" }
    FAULTS
    run duration="2s" seed=1
}"#;

/// The highest value of `key` on each connection, in ascending order.
fn worst(observed: &Observed, key: &str) -> [i64; 2] {
    let highest = |name| {
        observed
            .events(name)
            .iter()
            .map(|event| event.number(key))
            .max()
            .unwrap()
    };
    let mut both = ["request 0", "request 1"].map(highest);
    both.sort_unstable();
    both
}

faults! { default_tier TWO;
    "connection-delay" => one_direction_of_one_connection_is_delayed,
    r#"at "200ms" { connection-delay "client" to="server" port=7 by="50ms" for="500ms" }
       at "200ms" { connection-delay "client" port=8 by="90ms" }"#,
    |with, without| {
        assert!(matches!(worst(&with, "us"), [..5_000, 52_000..55_000]), "{:?}", worst(&with, "us"));
        assert!(worst(&without, "us")[1] < 5_000);
    }
    "connection-stall" => a_stalled_connection_recovers_while_the_other_continues,
    r#"before syscall="send" on="client" port=7 nth=9 { connection-stall any=1 for="500ms" }"#,
    |with, without| {
        assert!(matches!(worst(&with, "us"), [..5_000, 500_000..1_500_000]), "{:?}", worst(&with, "us"));
        assert_eq!(worst(&with, "errno"), worst(&without, "errno"));
    }
    "connection-hold" => held_data_arrives_as_soon_as_the_fault_ends,
    r#"before syscall="send" on="client" port=7 nth=9 { connection-hold any=1 for="900ms" }"#,
    |with, without| {
        // A retransmission would come after 1.4 seconds.
        assert!(matches!(worst(&with, "us"), [..5_000, 900_000..905_000]), "{:?}", worst(&with, "us"));
        assert_eq!(worst(&with, "errno"), worst(&without, "errno"));
    }
    "connection-reset" => a_request_is_served_but_its_reply_is_lost,
    r#"after syscall="receive" on="server" port=7 nth=9 { connection-reset any=1 }"#,
    |with, without| {
        assert_eq!((worst(&with, "errno"), worst(&without, "errno")), ([0, 104], [0, 0]));
        let counts = |id| ["request", "served"].map(|name| with.events(&format!("{name} {id}")).len());
        assert_eq!(counts(0).min(counts(1)), [5, 5]);
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_link_that_is_cut_at_a_call_is_the_one_of_its_connection() {
    let idle = r#"node "idle" replicas=4 { guest "server"; memory "128MiB"; network "lan" }
        FAULTS"#;
    for end in ["client", "server"] {
        let cut = format!(
            r#"before syscall="send" on="{end}" port=7 nth=9 {{ partition shape="link" for="500ms" }}"#
        );
        let (with, without) = pair(&TWO.replace("FAULTS", idle), "partition", &cut, "");
        assert!(worst(&with, "us")[1] >= 500_000, "{end}");
        assert!(worst(&without, "us")[1] < 5_000);
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn texts_from_one_place_have_the_site_of_their_first_words() {
    let base = r#"
        scenario "texts" schema=1 {
            kernel "debian"
            guest "talker" {
                packages "busybox"
                command "sh" "-c" "nc -l -p 7 -e sleep 9 & chaosrun-guest ready; sleep 0.3; \
                    for text in 'vote 1' 'vote 2' 'ping 1'; do echo $text; sleep 0.1; done \
                    | nc 127.0.0.1 7; sleep 9"
            }
            node "n" { guest "talker"; memory "128MiB" }
            FAULTS
            run duration="2s" seed=1
        }"#;
    let stalls = r#"before syscall="send" port=7 times=3 { call-hold for="1ms" }"#;
    let events = outcome(base, stalls).events;
    let sites = events.iter().filter_map(|event| match &event.kind {
        RunEventKind::Fault(record) => FaultCall::of(&record.fault)?.site,
        _ => None,
    });
    let mut sites = Vec::from_iter(sites);
    let count = sites.len();
    sites.dedup();
    assert!(count >= 3 && sites.len() == 2, "{count} calls at {sites:?}");
}
