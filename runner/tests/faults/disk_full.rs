//! The `disk-full` fault, observed by a program that allocates space on a file system that init
//! mounted.

use crate::faults::pair::{GuestEvent, Observed, faults};

macro_rules! base {
    ($kernel:literal, $duration:literal) => {
        concat!(
            r#"
scenario "space" schema=1 {
    kernel ""#,
            $kernel,
            r#""
    guest "observer" crate="observer" { args "space" "/data" }
    node "n1" {
        guest "observer"
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
        memory "128MiB"
    }
    FAULTS
    run duration=""#,
            $duration,
            r#"" seed=1
}"#
        )
    };
}

const ENOSPC: i64 = 28;
/// The system calls with which the guest tries to allocate space.
const ALLOCATIONS: [&str; 4] = ["write", "fallocate", "creat", "mkdir"];

/// Whether the file system was full. Asserts that all allocations agree and that no other error
/// occurred.
fn is_full(event: &GuestEvent) -> bool {
    assert_eq!(event.number("flush"), 0, "{event:?}");
    assert_eq!(
        event.number("rewrite"),
        0,
        "existing blocks should stay writable: {event:?}"
    );
    let denied = ALLOCATIONS
        .iter()
        .filter(|call| event.number(call) == ENOSPC)
        .count();
    let none_left = (event.number("available"), event.number("inodes")) == (0, 0);
    assert_eq!(
        denied,
        if none_left { ALLOCATIONS.len() } else { 0 },
        "{event:?}"
    );
    assert!(
        ALLOCATIONS
            .iter()
            .all(|call| [0, ENOSPC].contains(&event.number(call))),
        "{event:?}"
    );
    none_left
}

fn all_full(observed: &Observed, from_ms: u64, to_ms: u64) {
    let events = observed.between("space", from_ms, to_ms);
    assert!(events.iter().all(is_full), "{events:?}");
}

fn none_full(observed: &Observed, from_ms: u64, to_ms: u64) {
    let events = observed.between("space", from_ms, to_ms);
    assert!(!events.iter().any(is_full), "{events:?}");
}

/// Returns the first attempt after each reboot.
fn first_after_reboots(observed: &Observed) -> Vec<GuestEvent> {
    let mut event = observed.events("space");
    event.retain(|event| event.number("number") == 1);
    event
}

/// Counts the directory entries that the guest program did not create, other than `.` and `..`.
fn foreign_entries(event: &GuestEvent) -> i64 {
    let made = 3 + 2 * (event.number("number"));
    event.number("entries") - made
}

mod tiny {
    use super::*;

    faults! { base!("tiny", "2s");
        "disk-full" => allocations_fail_while_the_disk_is_full,
        r#"at "400ms" { disk-full "data" for="600ms" }"#,
        |with, without| {
            none_full(&with, 0, 380);
            all_full(&with, 480, 1000);
            none_full(&with, 1060, 2000);
            none_full(&without, 0, 2000);
            // The fault leaves no visible file: there is only `lost+found`, as in the control.
            let (first, last) = (&with.events("space")[0], without.events("space"));
            assert_eq!(foreign_entries(first), 1);
            assert_eq!(foreign_entries(&last[last.len() - 1]), 1);
        }
        "disk-full" => overlapping_faults_keep_the_disk_full_until_the_last_ends,
        r#"at "400ms" { disk-full "data" for="600ms" }
           at "700ms" { disk-full "data" for="600ms" }"#,
        |with, _without| {
            all_full(&with, 480, 1300);
            none_full(&with, 1360, 2000);
        }
        "disk-full" => the_quiet_period_ends_the_fault,
        r#"at "400ms" { disk-full "data" }
           quiet "1s""#,
        |with, _without| {
            all_full(&with, 480, 1000);
            none_full(&with, 1060, 2000);
        }
        "disk-full" => a_fault_with_times_acts_on_the_device_and_gives_no_enospc,
        r#"at "400ms" { disk-full "data" times=1 for="600ms" }"#,
        |with, _without| {
            // A write that the device refuses is an I/O error, never ENOSPC.
            let events = with.between("space", 400, 2000);
            assert!(events.iter().all(|event| ALLOCATIONS.iter().all(|call| event.number(call) != ENOSPC)));
        }
    }
}

mod restarts {
    use super::*;

    faults! { base!("tiny", "4s");
        "disk-full" => the_disk_stays_full_across_a_restart,
        r#"at "400ms" { disk-full "data" for="2600ms" }
           at "800ms" { kill "n1" restart-after="200ms" }"#,
        |with, _without| {
            all_full(&with, 480, 800);
            let reboots = first_after_reboots(&with);
            assert_eq!(reboots.len(), 1, "{reboots:?}");
            assert!(reboots[0].at_ms < 2500 && is_full(&reboots[0]), "{reboots:?}");
            all_full(&with, 1000, 3000);
            none_full(&with, 3060, 4000);
        }
        "disk-full" => a_fault_that_ends_while_the_node_is_down_is_gone_after_the_restart,
        r#"at "400ms" { disk-full "data" for="600ms" }
           at "800ms" { kill "n1" restart-after="600ms" }"#,
        |with, _without| {
            all_full(&with, 480, 800);
            assert_eq!(first_after_reboots(&with).len(), 1);
            none_full(&with, 1400, 4000);
            // The crash left no orphaned inode.
            let all = |event: &GuestEvent| event.number("inodes") + event.number("entries");
            let events = with.events("space");
            assert_eq!(all(&events[0]), all(&events[events.len() - 1]));
        }
        "disk-full" => a_fault_that_begins_during_a_boot_applies_before_programs_start,
        r#"at "400ms" { kill "n1" restart-after="200ms" }
           at "610ms" { disk-full "data" for="2s" }"#,
        |with, _without| {
            let reboots = first_after_reboots(&with);
            assert_eq!(reboots.len(), 1, "{reboots:?}");
            assert!(is_full(&reboots[0]), "{reboots:?}");
            all_full(&with, 700, 2600);
            none_full(&with, 2670, 4000);
        }
        "disk-full" => a_fault_that_begins_and_ends_while_the_node_is_down_has_no_effect,
        r#"at "400ms" { kill "n1" restart-after="600ms" }
           at "600ms" { disk-full "data" for="200ms" }"#,
        |with, _without| {
            assert_eq!(first_after_reboots(&with).len(), 1);
            none_full(&with, 1000, 4000);
        }
    }
}

mod debian {
    use super::*;

    faults! { default_tier base!("debian", "5s");
        "disk-full" => the_disk_stays_full_across_a_restart_with_debians_kernel,
        r#"at "400ms" { disk-full "data" for="3600ms" }
           at "800ms" { kill "n1" restart-after="200ms" }"#,
        |with, without| {
            none_full(&with, 0, 380);
            all_full(&with, 500, 800);
            let reboots = first_after_reboots(&with);
            assert_eq!(reboots.len(), 1, "{reboots:?}");
            assert!(is_full(&reboots[0]), "{reboots:?}");
            all_full(&with, 1000, 4000);
            none_full(&with, 4100, 5000);
            none_full(&without, 0, 5000);
        }
    }
}

/// The fault kinds that this module tests.
pub const TESTED: &[&[&str]] = &[tiny::TESTED, restarts::TESTED, debian::TESTED];
