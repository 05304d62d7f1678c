//! Faults of one connection, observed by a client that has two connections to the same port.

use crate::faults::pair::{Observed, faults};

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
