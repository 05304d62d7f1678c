//! Disk faults, observed by a guest program that bypasses the page cache.

use crate::faults::pair::{GuestEvent, Observed, faults, without_faults};

const EXERCISE: &str = r#"
scenario "disk" schema=1 {
    kernel "debian"
    guest "observer" crate="observer" { args "disk" "/dev/vda" }
    node "n1" { guest "observer"; disk "data" size="16MiB"; memory "128MiB" }
    FAULTS
    run duration="1s" seed=1
}"#;

/// Returns the disk accesses made while the fault was active.
fn blocks(observed: &Observed) -> Vec<GuestEvent> {
    observed.between("block", 300, 1000)
}

/// Counts the accesses whose field `key` is nonzero.
fn count(observed: &Observed, key: &str) -> usize {
    let nonzero = |event: &&GuestEvent| event.number(key) != 0;
    blocks(observed).iter().filter(nonzero).count()
}

const EIO: i64 = 5;

faults! { default_tier EXERCISE;
    "disk-read-error" => reads_fail_and_writes_do_not,
    r#"at "200ms" { disk-read-error "data" }"#,
    |with, without| {
        assert!(blocks(&with).iter().all(|event| event.number("read") == EIO));
        assert_eq!((count(&with, "write"), count(&with, "rewrite")), (0, 0));
        assert_eq!(count(&without, "read"), 0);
    }
    "disk-write-error" => writes_fail_and_reads_do_not,
    r#"at "200ms" { disk-write-error "data" }"#,
    |with, without| {
        assert!(blocks(&with).iter().all(|event| event.number("write") == EIO));
        assert!(blocks(&with).iter().all(|event| event.number("rewrite") == EIO));
        assert_eq!(count(&with, "read"), 0);
        assert_eq!((count(&without, "write"), count(&without, "rewrite")), (0, 0));
    }
    "misdirected-write" => written_data_is_missing_from_its_block,
    r#"at "200ms" { misdirected-write "data" }"#,
    |with, without| {
        let lost = |event: &GuestEvent| event.number("write") == 0 && event.number("wrong_bits") > 1_000;
        assert!(blocks(&with).iter().all(lost));
        assert_eq!(count(&without, "wrong_bits"), 0);
    }
    "bit-flip" => each_operation_flips_three_bits,
    r#"at "200ms" { bit-flip "data" bits=3 times=9 }"#,
    |with, without| {
        // Nine operations are three rounds of two writes and a read. One write and the read hit the
        // block that is compared.
        let blocks = with.events("block");
        let wrong: Vec<i64> = blocks.iter().map(|event| event.number("wrong_bits")).collect();
        let hit: Vec<i64> = wrong.iter().copied().filter(|bits| *bits != 0).collect();
        assert_eq!(hit, [6, 6, 6], "{wrong:?}");
        assert_eq!(count(&without, "wrong_bits"), 0);
    }
    "disk-full" => only_allocated_blocks_can_be_written,
    r#"at "200ms" { disk-full "data" }"#,
    |with, without| {
        assert_eq!(count(&with, "write"), blocks(&with).len());
        assert_eq!(count(&with, "rewrite"), 0);
        assert_eq!(count(&without, "write"), 0);
    }
    "disk-slow" => writes_take_longer,
    r#"at "200ms" { disk-slow "data" by="10ms..15ms" }"#,
    |with, without| {
        let times = |observed: &Observed| -> Vec<i64> {
            blocks(observed).iter().map(|event| event.number("write_us")).collect()
        };
        assert!(times(&with).iter().all(|us| (10_000..17_000).contains(us)), "{:?}", times(&with));
        assert!(times(&without).iter().all(|us| *us < 2_000), "{:?}", times(&without));
    }
}

/// The disk's configured latency, without any fault.
#[test]
#[ignore = "merge: needs the tiny kernel"]
fn each_access_takes_the_configured_latency() {
    let slow = EXERCISE.replace("size=\"16MiB\"", "size=\"16MiB\" latency=\"8ms\"");
    let times = |observed: &Observed| -> Vec<i64> {
        let blocks = observed.events("block");
        blocks
            .iter()
            .map(|event| event.number("write_us"))
            .collect()
    };
    let (slow, usual) = (
        times(&without_faults(&slow)),
        times(&without_faults(EXERCISE)),
    );
    assert!(
        slow.iter().all(|us| (8_000..10_000).contains(us)),
        "{slow:?}"
    );
    assert!(
        usual.iter().all(|us| (100..2_000).contains(us)),
        "{usual:?}"
    );
    assert!(slow.len() > 10 && usual.len() > slow.len());
}
