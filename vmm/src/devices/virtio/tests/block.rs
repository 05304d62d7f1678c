//! Tests of block devices.

use super::*;
use crate::disk::{DiskConfig, DiskFault, DiskFaultKind, LATENCY};

const FLUSH: u32 = 1 << 9;
const CONFIG_WCE: u32 = 1 << 11;

const READ: u32 = 0;
const WRITE: u32 = 1;
const FLUSH_CACHE: u32 = 4;
const GET_ID: u32 = 8;
const DISCARD: u32 = 11;
const WRITE_ZEROES: u32 = 13;

fn disk() -> VirtualDisk {
    VirtualDisk::blank("data", 1 << 20).unwrap()
}

/// A block device for `disk` whose driver has accepted `features`.
fn device(disk: VirtualDisk, features: u32) -> (VirtioFixture, TestQueue) {
    let mut fixture = VirtioFixture::new(false, false, vec![disk], 0);
    let ring = set_up(&mut fixture, 0, features, 1, BASE).remove(0);
    (fixture, ring)
}

fn header(kind: u32, sector: u64) -> TestBuffer {
    let mut bytes = kind.to_le_bytes().to_vec();
    bytes.extend([0; 4]);
    bytes.extend(sector.to_le_bytes());
    TestBuffer::Out(bytes)
}

/// A request's head index and the addresses of its data and status.
struct SubmittedRequest {
    head: u16,
    data: u64,
    status: u64,
}

fn submit(
    fixture: &mut VirtioFixture,
    ring: &mut TestQueue,
    kind: u32,
    sector: u64,
    data: TestBuffer,
) -> SubmittedRequest {
    let (head, addresses) = ring.add(fixture, &[header(kind, sector), data, TestBuffer::In(1)]);
    assert!(fixture.ram.write(addresses[2], &[0xff]));
    ring.notify(fixture);
    SubmittedRequest {
        head,
        data: addresses[1],
        status: addresses[2],
    }
}

/// Submits and completes a request. Returns its status, the bytes written and its data.
fn complete(
    fixture: &mut VirtioFixture,
    ring: &mut TestQueue,
    kind: u32,
    sector: u64,
    data: TestBuffer,
) -> (u8, u32, Vec<u8>) {
    let len = match &data {
        TestBuffer::Out(bytes) => bytes.len(),
        TestBuffer::In(len) | TestBuffer::InAt(_, len) => *len as usize,
    };
    let placed = submit(fixture, ring, kind, sector, data);
    fixture.finish();
    let (head, written) = ring.used(fixture).unwrap();
    assert_eq!(head, placed.head);
    let status = bytes_at(fixture, placed.status, 1)[0];
    (status, written, bytes_at(fixture, placed.data, len))
}

fn range(sector: u64, sectors: u32, flags: u32) -> TestBuffer {
    let mut bytes = sector.to_le_bytes().to_vec();
    bytes.extend(sectors.to_le_bytes());
    bytes.extend(flags.to_le_bytes());
    TestBuffer::Out(bytes)
}

fn lose_power(fixture: &mut VirtioFixture) {
    fixture.disks[0].power_loss(
        chaosrun_chance::Chance::NEVER,
        &mut Tape::new(1).stream("n/power"),
    );
}

#[test]
fn configuration_tells_capacity_sectors_and_limits() {
    let (fixture, _) = device(disk(), 0);
    let word = |at: u64| fixture.state.read(0, 0x100 + at, 4);
    assert_eq!((word(0), word(4)), (2048, 0));
    assert_eq!((word(12), word(20)), (126, 512));
    assert_eq!(fixture.state.read(0, 0x120, 1), 1);
    assert_eq!(fixture.state.read(0, 0x100, 8), 2048);
    assert_eq!((word(40), word(52)), (1, 1));
}

#[test]
fn features_follow_the_disk() {
    let config = |read_only, writeback| DiskConfig {
        serial: String::new(),
        size: 4096,
        base: crate::disk::DiskBase::Blank,
        read_only,
        writeback,
        latency: LATENCY,
    };
    let features = |read_only, writeback| {
        let disk = VirtualDisk::new(config(read_only, writeback)).unwrap();
        let mut fixture = VirtioFixture::new(false, false, vec![disk], 0);
        offered(&mut fixture, 0) & !INDIRECT
    };
    let (read_only, blocks) = (1 << 5, 1 << 2 | 1 << 6);
    let (cache, zeros) = (FLUSH | CONFIG_WCE, 1 << 13 | 1 << 14);
    assert_eq!(features(false, true), blocks | cache | zeros);
    assert_eq!(features(false, false), blocks | zeros);
    assert_eq!(features(true, false), blocks | read_only);
}

#[test]
fn request_completes_when_its_time_is_over_and_not_before() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    let placed = submit(
        &mut fixture,
        &mut ring,
        WRITE,
        8,
        TestBuffer::Out(vec![7; 4096]),
    );
    assert_eq!(fixture.state.deadline(), Some(fixture.now.after(104_096)));
    fixture.wait(104_095);
    assert_eq!(ring.used(&mut fixture), None);
    assert_eq!(fixture.effects(), []);
    fixture.wait(1);
    assert_eq!(ring.used(&mut fixture), Some((placed.head, 1)));
    assert_eq!(bytes_at(&mut fixture, placed.status, 1), [0]);
    assert_eq!(fixture.acknowledge(0), 1);
    let (status, written, bytes) = complete(&mut fixture, &mut ring, READ, 8, TestBuffer::In(4096));
    assert_eq!((status, written), (0, 4097));
    assert_eq!(bytes, [7; 4096]);
}

#[test]
fn small_request_overtakes_a_large_one() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    let large = submit(
        &mut fixture,
        &mut ring,
        WRITE,
        0,
        TestBuffer::Out(vec![1; 65_536]),
    );
    fixture.wait(1000);
    let small = submit(&mut fixture, &mut ring, READ, 0, TestBuffer::In(512));
    fixture.finish();
    let heads = [ring.used(&mut fixture), ring.used(&mut fixture)].map(|used| used.unwrap().0);
    assert_eq!(heads, [small.head, large.head]);
    assert_eq!(
        bytes_at(&mut fixture, small.data, 1),
        [0],
        "read before the write"
    );
}

#[test]
fn flush_makes_writes_durable() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    for (sector, flushed) in [(0, true), (8, false)] {
        let data = TestBuffer::Out(vec![9; 512]);
        assert_eq!(complete(&mut fixture, &mut ring, WRITE, sector, data).0, 0);
        if flushed {
            let result = complete(&mut fixture, &mut ring, FLUSH_CACHE, 0, TestBuffer::In(4));
            assert_eq!(result.0, 0);
        }
    }
    lose_power(&mut fixture);
    let mut byte =
        |sector: u64| complete(&mut fixture, &mut ring, READ, sector, TestBuffer::In(512)).2[0];
    assert_eq!((byte(0), byte(8)), (9, 0));
}

#[test]
fn driver_without_flush_or_with_the_cache_off_writes_through() {
    for (features, cache, kept) in [
        (0, None, 9),
        (FLUSH, None, 0),
        (FLUSH | CONFIG_WCE, None, 0),
        (FLUSH | CONFIG_WCE, Some(0), 9),
        (FLUSH | CONFIG_WCE, Some(1), 0),
        (FLUSH, Some(0), 0),
    ] {
        let (mut fixture, mut ring) = device(disk(), features);
        if let Some(mode) = cache {
            fixture.state.write(0, 0x120, 1, mode, &mut fixture.effects);
        }
        complete(
            &mut fixture,
            &mut ring,
            WRITE,
            0,
            TestBuffer::Out(vec![9; 512]),
        );
        lose_power(&mut fixture);
        let read = complete(&mut fixture, &mut ring, READ, 0, TestBuffer::In(512)).2;
        assert_eq!(read[0], kept, "{features:#x} {cache:?}");
    }
}

#[test]
fn serial_number_is_padded_with_zeros() {
    let (mut fixture, mut ring) = device(disk(), 0);
    let (status, _, bytes) = complete(&mut fixture, &mut ring, GET_ID, 0, TestBuffer::In(20));
    assert_eq!(status, 0);
    assert_eq!(bytes, b"data\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
}

#[test]
fn discarded_and_zeroed_sectors_read_as_zeros() {
    for kind in [DISCARD, WRITE_ZEROES] {
        let (mut fixture, mut ring) = device(disk(), FLUSH);
        complete(
            &mut fixture,
            &mut ring,
            WRITE,
            0,
            TestBuffer::Out(vec![5; 8192]),
        );
        assert_eq!(
            complete(&mut fixture, &mut ring, kind, 0, range(1, 9, 0)).0,
            0
        );
        let bytes = complete(&mut fixture, &mut ring, READ, 0, TestBuffer::In(8192)).2;
        let expected: Vec<u8> = (0..16)
            .flat_map(|sector| [if (1..10).contains(&sector) { 0 } else { 5 }; 512])
            .collect();
        assert_eq!(bytes, expected);
    }
}

#[test]
fn wrong_requests_get_an_error_and_do_nothing() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    let (error, unsupported) = (1, 2);
    for (kind, sector, data, expected) in [
        (READ, 2048, TestBuffer::In(512), error),
        (READ, u64::MAX, TestBuffer::In(512), error),
        (READ, u64::MAX / 512, TestBuffer::In(1024), error),
        (READ, 0, TestBuffer::In(100), error),
        (WRITE, 2047, TestBuffer::Out(vec![1; 1024]), error),
        (WRITE, 0, TestBuffer::Out(vec![1; 511]), error),
        (77, 0, TestBuffer::In(512), unsupported),
        (2, 0, TestBuffer::In(512), unsupported),
        (DISCARD, 0, range(0, 8, 1), unsupported),
        (WRITE_ZEROES, 0, range(0, 8, 2), unsupported),
        (DISCARD, 0, range(2047, 2, 0), error),
        (DISCARD, 0, range(u64::MAX, 1, 0), error),
        (DISCARD, 0, range(0, u32::MAX, 0), error),
        (DISCARD, 0, TestBuffer::Out(vec![0; 15]), error),
        (DISCARD, 0, TestBuffer::Out(vec![0; 32]), error),
    ] {
        let (status, written, _) = complete(&mut fixture, &mut ring, kind, sector, data.clone());
        assert_eq!((status, written), (expected, 1), "{kind} {sector} {data:?}");
    }
    assert_eq!(fixture.disks[0].pages_written(), 0);
}

#[test]
fn faults_of_the_disk_are_errors_of_the_request() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    fixture.disks[0].arm(1, DiskFault::always(DiskFaultKind::ReadError));
    let read = complete(&mut fixture, &mut ring, READ, 0, TestBuffer::In(512));
    assert_eq!((read.0, read.1), (1, 1));
    fixture.disks[0].arm(1, DiskFault::always(DiskFaultKind::WriteError));
    let data = TestBuffer::Out(vec![1; 512]);
    assert_eq!(complete(&mut fixture, &mut ring, WRITE, 0, data).0, 1);
    fixture.disks[0].disarm(1);
    assert_eq!(
        complete(&mut fixture, &mut ring, READ, 0, TestBuffer::In(512)).0,
        0
    );
}

#[test]
fn slow_disk_completes_later() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    let slow = DiskFaultKind::Slow {
        min: 5_000_000,
        max: 5_000_000,
    };
    fixture.disks[0].arm(1, DiskFault::always(slow));
    submit(&mut fixture, &mut ring, FLUSH_CACHE, 0, TestBuffer::In(4));
    assert_eq!(fixture.state.deadline(), Some(fixture.now.after(5_100_000)));
}

#[test]
fn reset_drops_in_flight_requests() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    submit(
        &mut fixture,
        &mut ring,
        WRITE,
        0,
        TestBuffer::Out(vec![1; 512]),
    );
    fixture.write(0, driver::STATUS, 0);
    assert_eq!(fixture.state.deadline(), None);
    assert_eq!(fixture.read(0, driver::STATUS), 0);
    fixture.wait(1_000_000);
    assert_eq!(ring.used(&mut fixture), None);
    let mut ring = set_up(&mut fixture, 0, FLUSH, 1, BASE).remove(0);
    assert_eq!(
        complete(&mut fixture, &mut ring, READ, 0, TestBuffer::In(512)).2[0],
        0
    );
}

#[test]
fn power_off_interrupts_in_flight_writes() {
    for torn in [false, true] {
        let (mut fixture, mut ring) = device(disk(), FLUSH);
        if torn {
            fixture.disks[0].arm(1, DiskFault::always(DiskFaultKind::Torn));
        }
        submit(
            &mut fixture,
            &mut ring,
            WRITE,
            0,
            TestBuffer::Out(vec![1; 2048]),
        );
        fixture.with(|state, env, _| state.interrupt_disks(env.memory, env.disks));
        let mut bytes = [0; 2048];
        fixture.disks[0].peek(0, &mut bytes);
        assert_eq!(bytes[0] == 1, torn);
        assert_eq!(bytes[2047], 0);
    }
}

#[test]
fn header_status_and_data_may_lie_in_any_pieces() {
    let (mut fixture, mut ring) = device(disk(), FLUSH);
    complete(
        &mut fixture,
        &mut ring,
        WRITE,
        0,
        TestBuffer::Out(vec![3; 1024]),
    );
    let TestBuffer::Out(bytes) = header(READ, 0) else {
        unreachable!()
    };
    let (front, back) = bytes.split_at(5);
    let (_, addresses) = ring.add(
        &mut fixture,
        &[
            TestBuffer::Out(front.to_vec()),
            TestBuffer::Out(back.to_vec()),
            TestBuffer::In(1000),
            // 24 bytes of data and the status.
            TestBuffer::In(25),
        ],
    );
    ring.notify(&mut fixture);
    fixture.finish();
    assert_eq!(ring.used(&mut fixture).unwrap().1, 1025);
    assert_eq!(bytes_at(&mut fixture, addresses[2], 1000), [3; 1000]);
    let mut last = [3; 25];
    last[24] = 0;
    assert_eq!(bytes_at(&mut fixture, addresses[3], 25), last);
}

#[test]
fn only_model_2_advertises_a_segment_size_and_its_largest_request_fits() {
    use crate::model::MachineModel;
    const SIZE_MAX: u64 = 1 << 1;
    let limits = |model| {
        let disks = [disk()];
        let parts = VirtioDeviceSet {
            disks: &disks,
            ..VirtioDeviceSet::default()
        };
        let state = VirtioState::new(&parts, model);
        let offered = state.read(0, 0x10, 4) & SIZE_MAX != 0;
        (offered, state.read(0, 0x108, 4), state.read(0, 0x10c, 4))
    };
    assert_eq!(limits(MachineModel::V1), (false, 0, 126));
    let (offered, size_max, seg_max) = limits(MachineModel::V2);
    assert!(offered && size_max >= 4096);
    assert!(size_max * seg_max <= crate::disk::OPERATION_MAX);
}
