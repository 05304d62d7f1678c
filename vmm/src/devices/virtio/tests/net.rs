//! Tests of network interfaces.

use super::*;
use crate::devices::virtio::net::NicCounters;

const MERGE: u32 = 1 << 15;
const CHECKSUM: u32 = 1;

fn nics(count: usize, features: u32) -> (VirtioFixture, TestQueue, TestQueue) {
    let mut fixture = VirtioFixture::new(false, false, Vec::new(), count);
    let [receive, transmit] = set_up(&mut fixture, 0, features, 2, BASE)
        .try_into()
        .ok()
        .unwrap();
    (fixture, receive, transmit)
}

fn arrive(fixture: &mut VirtioFixture, nic: usize, frame: &[u8]) {
    fixture.with(|state, env, effects| state.receive_frame(nic, frame, env, effects));
}

fn counters(fixture: &VirtioFixture) -> NicCounters {
    *fixture.state.nics().next().unwrap().counters()
}

fn frame(len: usize) -> Vec<u8> {
    (0..len).map(|at| at as u8).collect()
}

#[test]
fn configuration_has_the_address_and_a_link() {
    let mut fixture = VirtioFixture::new(false, false, Vec::new(), 2);
    assert_eq!(fixture.state.read(1, 0x100, 8), 0x0001_0100_0000_0002);
    assert_eq!(fixture.state.read(1, 0x105, 1), 1);
    assert_eq!(fixture.state.read(1, 0x106, 2), 1);
    assert_eq!(fixture.state.read(1, 0xfff, 8), 0);
    let all = offered(&mut fixture, 0) & 0x7fff;
    assert_eq!(all, 1 << 5 | CHECKSUM, "no offload but of checksums");
}

#[test]
fn frames_leave_without_the_header() {
    let (mut fixture, _, mut transmit) = nics(1, 0);
    fixture.effects();
    transmit.add(
        &mut fixture,
        &[TestBuffer::Out(vec![0; 12]), TestBuffer::Out(frame(60))],
    );
    let mut joined = vec![0; 12];
    joined.extend(frame(1514));
    transmit.add(&mut fixture, &[TestBuffer::Out(joined)]);
    transmit.notify(&mut fixture);
    let frames: Vec<DeviceEffect> = [60, 1514]
        .map(|len| DeviceEffect::Frame {
            nic: 0,
            bytes: frame(len),
        })
        .into();
    assert_eq!(fixture.effects()[..2], frames);
    assert!(transmit.used(&mut fixture).is_some() && transmit.used(&mut fixture).is_some());
    assert_eq!(counters(&fixture).sent, 2);
}

/// Sends a frame with a header that asks for a checksum from byte `start` on, put at `offset` from there.
fn send_unfinished(
    fixture: &mut VirtioFixture,
    ring: &mut TestQueue,
    frame: &[u8],
    start: u16,
    offset: u16,
) {
    let mut bytes = vec![0; 12];
    bytes[0] = 1;
    bytes[6..8].copy_from_slice(&start.to_le_bytes());
    bytes[8..10].copy_from_slice(&offset.to_le_bytes());
    bytes.extend(frame);
    ring.add(fixture, &[TestBuffer::Out(bytes)]);
    ring.notify(fixture);
}

fn sent(fixture: &mut VirtioFixture) -> Vec<Vec<u8>> {
    let effects = fixture.effects().into_iter();
    effects
        .filter_map(|effect| match effect {
            DeviceEffect::Frame { bytes, .. } => Some(bytes),
            _ => None,
        })
        .collect()
}

#[test]
fn checksums_are_completed_if_the_driver_negotiated_that_and_asks() {
    let (mut fixture, _, mut transmit) = nics(1, CHECKSUM);
    fixture.effects();
    // UDP from 10.1.0.1:4096 to 10.1.0.2:8192, with three bytes and the sum of the pseudo header.
    let mut packet = vec![0; 34];
    packet.extend([0x10, 0, 0x20, 0, 0, 11, 0x14, 0x21, b'a', b'b', b'c']);
    send_unfinished(&mut fixture, &mut transmit, &packet, 34, 6);
    let mut whole = packet.clone();
    // The complement of 1000 + 2000 + 000b + 1421 + 6162 + 6300, folded.
    whole[40..42].copy_from_slice(&[0xf7, 0x70]);
    assert_eq!(sent(&mut fixture), [whole]);
    // A checksum of zero is sent as 0xffff.
    let mut ones = vec![0; 60];
    ones[58..].copy_from_slice(&[0xff, 0xff]);
    send_unfinished(&mut fixture, &mut transmit, &ones, 40, 2);
    ones[42..44].copy_from_slice(&[0xff, 0xff]);
    assert_eq!(sent(&mut fixture), [ones]);
}

#[test]
fn checksums_that_were_not_negotiated_are_left_alone() {
    let (mut fixture, _, mut transmit) = nics(1, 0);
    send_unfinished(&mut fixture, &mut transmit, &frame(60), 34, 6);
    assert_eq!(sent(&mut fixture), [frame(60)]);
}

#[test]
fn frames_with_a_checksum_outside_are_not_sent() {
    let (mut fixture, _, mut transmit) = nics(1, CHECKSUM);
    for (start, offset) in [(34, 25), (61, 0), (59, 0), (0, 59), (0xffff, 0xffff)] {
        send_unfinished(&mut fixture, &mut transmit, &frame(60), start, offset);
    }
    assert_eq!(sent(&mut fixture), Vec::<Vec<u8>>::new());
    assert_eq!(
        (counters(&fixture).sent, counters(&fixture).malformed),
        (0, 5)
    );
    send_unfinished(&mut fixture, &mut transmit, &frame(60), 58, 0);
    assert_eq!(counters(&fixture).sent, 1);
}

#[test]
fn frames_of_impossible_lengths_are_not_sent() {
    let (mut fixture, _, mut transmit) = nics(1, 0);
    for len in [4, 12, 12 + 13, 12 + 65_554] {
        transmit.add(&mut fixture, &[TestBuffer::Out(vec![0; len])]);
    }
    transmit.notify(&mut fixture);
    assert!(
        !fixture
            .effects()
            .iter()
            .any(|effect| matches!(effect, DeviceEffect::Frame { .. }))
    );
    assert_eq!(
        (counters(&fixture).sent, counters(&fixture).malformed),
        (0, 4)
    );
}

#[test]
fn frames_arrive_behind_a_header_that_counts_one_buffer() {
    let (mut fixture, mut receive, _) = nics(2, 0);
    let (head, addresses) = receive.add(&mut fixture, &[TestBuffer::In(12), TestBuffer::In(1514)]);
    arrive(&mut fixture, 1, &frame(60));
    assert_eq!(receive.used(&mut fixture), None, "for another interface");
    arrive(&mut fixture, 0, &frame(60));
    assert_eq!(receive.used(&mut fixture), Some((head, 72)));
    let header = bytes_at(&mut fixture, addresses[0], 12);
    assert_eq!(header, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
    assert_eq!(bytes_at(&mut fixture, addresses[1], 60), frame(60));
    assert_eq!(fixture.acknowledge(0), 1);
}

#[test]
fn frames_without_a_buffer_are_dropped_and_counted() {
    let (mut fixture, mut receive, _) = nics(1, 0);
    arrive(&mut fixture, 0, &frame(60));
    let (head, _) = receive.add(&mut fixture, &[TestBuffer::In(100)]);
    arrive(&mut fixture, 0, &frame(1000));
    arrive(&mut fixture, 0, &frame(5));
    assert_eq!(receive.used(&mut fixture), None);
    // The buffer that was too small for them is still there.
    arrive(&mut fixture, 0, &frame(88));
    assert_eq!(receive.used(&mut fixture), Some((head, 100)));
    assert_eq!(
        (counters(&fixture).received, counters(&fixture).dropped),
        (1, 3)
    );
}

#[test]
fn large_frames_take_several_buffers_of_a_driver_that_merges() {
    let (mut fixture, mut receive, _) = nics(1, MERGE);
    let addresses: Vec<u64> = (0..4)
        .map(|_| receive.add(&mut fixture, &[TestBuffer::In(1000)]).1[0])
        .collect();
    arrive(&mut fixture, 0, &frame(5000));
    assert_eq!(receive.used(&mut fixture), None);
    arrive(&mut fixture, 0, &frame(2500));
    let used: Vec<u32> = (0..3)
        .map(|_| receive.used(&mut fixture).unwrap().1)
        .collect();
    assert_eq!(used, [1000, 1000, 512]);
    assert_eq!(bytes_at(&mut fixture, addresses[0], 12)[10..], [3, 0]);
    let mut got = bytes_at(&mut fixture, addresses[0] + 12, 988);
    got.extend(bytes_at(&mut fixture, addresses[1], 1000));
    got.extend(bytes_at(&mut fixture, addresses[2], 512));
    assert_eq!(got, frame(2500));
    assert_eq!(counters(&fixture).dropped, 1);
}

#[test]
fn frames_to_an_interface_that_is_not_set_up_are_dropped() {
    let mut fixture = VirtioFixture::new(false, false, Vec::new(), 1);
    arrive(&mut fixture, 0, &frame(60));
    arrive(&mut fixture, 9, &frame(60));
    assert_eq!(counters(&fixture).dropped, 1);
    assert_eq!(fixture.effects(), []);
}
