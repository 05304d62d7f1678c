//! One-way link failures, and partitions that outlast the neighbor (ARP) cache, observed by the
//! receiver of one-way datagrams.

use crate::faults::pair::{Observed, faults, without_faults};

macro_rules! base {
    ($link:literal, $duration:literal) => {
        concat!(
            r#"
scenario "cut" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer"
    network "lan" { "#,
            $link,
            r#" }
    node "near" { guest "observer" { args "shout" "far" }; network "lan"; memory "64MiB" }
    node "far" { guest "observer" { args "listen" }; network "lan"; memory "64MiB" }
    FAULTS
    run duration=""#,
            $duration,
            r#"" seed=1
}"#
        )
    };
}

/// Returns the minimum number of datagrams received in any second of `from_s..to_s`.
fn min_per_second(observed: &Observed, from_s: u64, to_s: u64) -> usize {
    let received = observed.events("heard");
    let seconds = from_s..to_s;
    let count = |second: u64| {
        received
            .iter()
            .filter(|event| event.at_ms / 1000 == second)
            .count()
    };
    seconds.map(count).min().expect("the range is not empty")
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn datagrams_arrive_when_the_reverse_link_is_down() {
    let observed = without_faults(base!(r#"link from="far" to="near" down=#true"#, "3s"));
    assert!(
        min_per_second(&observed, 0, 3) >= 19,
        "{}",
        min_per_second(&observed, 0, 3)
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn no_datagram_arrives_when_the_forward_link_is_down() {
    let observed = without_faults(base!(r#"link from="near" to="far" down=#true"#, "3s"));
    assert_eq!(observed.events("heard").len(), 0);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn at_the_ethernet_layer_datagrams_need_the_reverse_link() {
    let link = base!(
        r#"layer "ethernet"; link from="far" to="near" down=#true"#,
        "3s"
    );
    assert_eq!(without_faults(link).events("heard").len(), 0);
}

// In these guests, Linux considers a neighbor stale after 1.5 s and, a second later, probes it
// three times, a second apart. Nine seconds outlast all of that.
faults! { base!("", "12s");
    "partition" => a_long_reverse_partition_does_not_affect_forward_traffic,
    r#"at "1s" { partition "lan" one-way=#true for="9s" { side "far"; side "near" } }"#,
    |with, without| {
        assert!(min_per_second(&with, 0, 12) >= 19, "{}", min_per_second(&with, 0, 12));
        assert!(min_per_second(&without, 0, 12) >= 19);
    }
    "loss" => total_reverse_loss_does_not_affect_forward_traffic,
    r#"at "1s" { loss "lan" from="far" to="near" chance="100%" for="9s" }"#,
    |with, _without| {
        assert!(min_per_second(&with, 0, 12) >= 19, "{}", min_per_second(&with, 0, 12));
    }
    "partition" => after_a_long_partition_the_first_datagram_comes_through,
    r#"at "1s" { partition "lan" for="9s" { side "far"; side "near" } }"#,
    |with, _without| {
        let received: Vec<u64> = with.events("heard").iter().map(|event| event.at_ms).collect();
        assert!(received.iter().all(|at| !(1_002..10_000).contains(at)), "{received:?}");
        let first = received.iter().find(|at| **at >= 10_000);
        // A datagram is sent every 50 ms.
        assert!(first.is_some_and(|at| *at <= 10_052), "{first:?}");
    }
}
