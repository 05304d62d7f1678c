//! Tests of snapshot files that decode, but describe a state that no machine can reach.

use serde_json::{Value, json};

use super::*;
use crate::disk::VirtualDisk;
use crate::machine::boot::elf::tests::executable;
use crate::page_store::{self, PageStoreWriter};
use crate::validate::tampered;

/// Checks that a snapshot with `value` at `pointer` is refused with `problem`.
fn assert_refused(pointer: &str, value: Value, problem: &str) {
    let kernel = executable(0x10_0000, &[0xeb, 0xfe], 0x1000);
    let config = MachineConfig {
        memory: 2 << 20,
        control: true,
        disks: vec![VirtualDisk::blank("data", 4096).unwrap()],
        nics: vec![[2; 6]],
        ..MachineConfig::new(&kernel)
    };
    let mut machine = Machine::new(&config).unwrap();
    run(&mut machine, 10);
    let mut pages = PageStoreWriter::default();
    let header = machine.save().unwrap().pack(&mut pages);
    let refusal = |header: &SerializedMachine| {
        let mut file = Vec::new();
        page_store::write(&mut file, header, &pages).unwrap();
        VmSnapshot::read(&mut &file[..], &config)
            .err()
            .map(|error| error.to_string())
    };
    assert_eq!(refusal(&header), None);
    let message = refusal(&tampered(&header, pointer, value)).expect(pointer);
    assert!(message.contains(problem), "{pointer}: {message}");
}

#[test]
fn indices_out_of_range_are_refused() {
    assert_refused("/vcpus/0/Exact/code_add", json!(1 << 20), "outside RAM");
    assert_refused("/scheduler/current", json!(1), "unknown vCPU");
    assert_refused("/state/sdk/waiting", json!([1, 0]), "unknown vCPU");
    assert_refused("/state/signals", json!([]), "different vCPUs");
    assert_refused("/state/pic/chips/1/top", json!(8), "PIC priority");
    assert_refused("/state/lapics/0/requested/0", json!(1), "reserved vector");
    for slot in 0..3 {
        assert_refused(
            &format!("/state/virtio/slots/{slot}/transport/queues"),
            json!([]),
            "number of queues",
        );
    }
}

#[test]
fn states_that_would_stop_or_reverse_time_are_refused() {
    assert_refused("/state/clock/rate", json!(0), "rate");
    assert_refused("/state/clock/rate", json!(100_001), "rate");
    assert_refused("/state/clock/base", json!(u64::MAX), "time");
    assert_refused("/state/clock/base_retired", json!(11), "time");
    assert_refused("/state/introduced_at", json!(11), "future");
    assert_refused("/state/lapics/0/timer/crystal_hz", json!(0), "frequency");
    assert_refused("/state/rtc/anchor", json!(i64::MIN), "RTC");
    assert_refused("/stopped", json!("Reached"), "without a reason");
    assert_refused(
        "/scheduler/slice",
        json!({"Stalled": {"vcpu": 0, "until": 0}}),
        "stall",
    );
    let output = json!([{"time": 11, "kind": {"Event": {"Console": []}}}]);
    assert_refused("/outputs/waiting", output, "out of order");
}

#[test]
fn disk_writes_that_cannot_be_torn_are_refused() {
    assert_refused("/disks/0/cache/1", json!([0]), "no sectors");
    for (offset, length) in [(0, 0), (0, 1), (4096, 512)] {
        assert_refused(
            "/disks/0/interrupted_writes",
            json!([[offset, vec![0; length]]]),
            "invalid range",
        );
    }
}

#[test]
fn counters_that_would_overflow_are_refused() {
    for pointer in [
        "/vcpus/0/Exact/state/retired",
        "/tsc_reads",
        "/state/unclaimed",
        "/state/virtio/slots/0/device/Console/dropped",
        "/state/virtio/slots/1/device/Block/next",
        "/state/virtio/slots/2/device/Net/counters/sent",
        "/outputs/dropped",
        "/disks/0/counters/torn",
        "/scheduler/switches",
    ] {
        assert_refused(pointer, json!(u64::MAX), "counter");
    }
    assert_refused("/state/sdk/streams", json!({"a": u64::MAX}), "counter");
    assert_refused(
        "/state/pit/channels/0/phase",
        json!({"Stopped": u64::MAX}),
        "counter",
    );
}
