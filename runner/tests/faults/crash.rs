//! Crash faults: whether the machine reboots, and which disk writes survive.

use crate::faults::pair::{GuestEvent, Observed, faults};

macro_rules! base {
    ($mode:literal) => {
        concat!(
            r#"
scenario "crash" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer" { args ""#,
            $mode,
            r#"" "/dev/vda" }
    node "n1" { guest "observer"; disk "data" size="1MiB"; memory "64MiB" }
    FAULTS
    run duration="2s" seed=1
}"#
        )
    };
}

/// Asserts that the machine rebooted exactly once, and returns the guest's report from that boot.
fn second_boot(observed: &Observed) -> GuestEvent {
    let boots = observed.events("life");
    assert_eq!(boots.len(), 1, "{boots:?}\n{}", observed.consoles());
    assert_eq!(boots[0].number("number"), 2);
    let uptime: f64 = boots[0].text("uptime").parse().expect("uptime is a number");
    assert!(uptime < 0.5, "{uptime}");
    boots[0].clone()
}

fn never_restarted(observed: &Observed) {
    assert!(observed.events("life").is_empty());
}

mod unflushed {
    use super::*;

    faults! { base!("crash");
        "kill" => a_killed_node_restarts_without_unflushed_writes,
        r#"at "1s" { kill "n1" restart-after="200ms" }"#,
        |with, without| {
            let boot = second_boot(&with);
            assert!((1_200..1_500).contains(&boot.at_ms), "{}", boot.at_ms);
            assert_eq!((boot.number("highest_round"), boot.number("torn_blocks")), (0, 0));
            never_restarted(&without);
        }
        "restart" => a_reset_node_restarts_with_its_unflushed_writes,
        r#"at "1s" { restart "n1" }"#,
        |with, without| {
            let boot = second_boot(&with);
            assert!((1_000..1_300).contains(&boot.at_ms), "{}", boot.at_ms);
            assert!(boot.number("highest_round") > 5, "{boot:?}");
            assert_eq!(boot.number("torn_blocks"), 0);
            never_restarted(&without);
        }
        "power-loss" => a_power_loss_tears_some_unflushed_writes,
        r#"at "1s" { power-loss "n1" restart-after="200ms" torn="50%" }"#,
        |with, without| {
            let torn = second_boot(&with).number("torn_blocks");
            assert!((15..50).contains(&torn), "{torn}");
            never_restarted(&without);
        }
        "torn-write" => a_kill_tears_unflushed_writes,
        r#"at "200ms" { torn-write "data" }
           at "1s" { kill "n1" restart-after="200ms" }"#
        - r#"at "1s" { kill "n1" restart-after="200ms" }"#,
        |with, without| {
            assert!(second_boot(&with).number("torn_blocks") > 50);
            assert_eq!(second_boot(&without).number("torn_blocks"), 0);
        }
    }
}

mod flushed {
    use super::*;

    /// Returns the last round of writes whose flush was acknowledged before the crash.
    fn durable(observed: &Observed) -> i64 {
        let flushed = observed.between("flushed", 0, 1000);
        flushed[flushed.len() - 1].number("round")
    }

    faults! { base!("flush");
        "lost-flush" => flushed_writes_are_lost_after_a_kill,
        r#"at "200ms" { lost-flush "data" }
           at "1s" { kill "n1" restart-after="200ms" }"#
        - r#"at "1s" { kill "n1" restart-after="200ms" }"#,
        |with, without| {
            assert!(second_boot(&with).number("highest_round") < durable(&with) - 5);
            assert!(second_boot(&without).number("lowest_round") >= durable(&without));
        }
    }
}

/// The fault kinds that this module tests.
pub const TESTED: &[&[&str]] = &[unflushed::TESTED, flushed::TESTED];
