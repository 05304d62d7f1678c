//! The virtio network device (virtio 1.2, 5.1).
//!
//! The only offload is the transmit checksum, which saves the guest from computing it and from
//! linearizing the packet. Otherwise frames pass through unchanged.

use serde::{Deserialize, Serialize};

use super::mmio::MmioTransport;
use super::queue::{BATCH_MAX, BufferSegment, VirtqueueError, gather, scatter, total_len};
use super::{ID_NET, VirtioContext};
use crate::devices::DeviceEffect;
use crate::validate::{Validity, require_counters};

const RECEIVE: usize = 0;
const TRANSMIT: usize = 1;

const FEATURE_CHECKSUM: u64 = 1 << 0;
const FEATURE_MAC: u64 = 1 << 5;
const FEATURE_MERGE_BUFFERS: u64 = 1 << 15;
const FEATURE_STATUS: u64 = 1 << 16;

/// The size of the `virtio_net_hdr` that precedes each frame (5.1.6).
const HEADER: usize = 12;
/// The header flag that requests a checksum.
const NEEDS_CHECKSUM: u8 = 1 << 0;
/// The header offset of `csum_start`.
const CHECKSUM_START: usize = 6;
/// The header offset of `csum_offset`.
const CHECKSUM_OFFSET: usize = 8;
/// The header offset of `num_buffers`.
const BUFFERS: usize = 10;
/// The smallest frame: an Ethernet header.
const FRAME_MIN: u64 = 14;
/// The largest frame: an Ethernet header, a VLAN tag and the largest IP packet.
const FRAME_MAX: u64 = 18 + 65_535;

/// The transport after reset.
pub(super) fn transport() -> MmioTransport {
    MmioTransport::new(
        ID_NET,
        FEATURE_CHECKSUM | FEATURE_MAC | FEATURE_MERGE_BUFFERS | FEATURE_STATUS,
        2,
    )
}

/// Frame counters of a network interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NicCounters {
    /// Frames that the guest sent.
    pub sent: u64,
    /// Invalid frames from the guest: too short, too long, or with a checksum offset out of range.
    pub malformed: u64,
    /// Frames delivered to the guest.
    pub received: u64,
    /// Frames that arrived while the guest had no buffers for them.
    pub dropped: u64,
}

/// The state of a virtio network device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetState {
    nic: usize,
    mac: [u8; 6],
    counters: NicCounters,
}

impl NetState {
    /// Creates network interface number `nic`.
    pub fn new(nic: usize, mac: [u8; 6]) -> Self {
        Self {
            nic,
            mac,
            counters: NicCounters::default(),
        }
    }

    /// The frame counters.
    pub fn counters(&self) -> &NicCounters {
        &self.counters
    }

    /// The configuration space: the MAC address and the status, which is always "link up".
    pub(super) fn config(&self) -> [u8; 8] {
        let [a, b, c, d, e, f] = self.mac;
        [a, b, c, d, e, f, 1, 0]
    }

    /// Transmits all queued frames.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub(super) fn service(
        &mut self,
        transport: &mut MmioTransport,
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<(), VirtqueueError> {
        for _ in 0..BATCH_MAX {
            let Some(chain) = transport.pop(env.memory, TRANSMIT)? else {
                break;
            };
            let checksums = transport.has(FEATURE_CHECKSUM);
            if let Some(bytes) = read_frame(env, &chain.readable, checksums)? {
                self.counters.sent += 1;
                let nic = self.nic;
                effects.push(DeviceEffect::Frame { nic, bytes });
            } else {
                self.counters.malformed += 1;
            }
            transport.push(env.memory, TRANSMIT, chain.head, 0)?;
        }
        Ok(())
    }

    /// Counts a frame that the guest could not receive.
    pub(super) fn count_drop(&mut self) {
        self.counters.dropped += 1;
    }

    /// Delivers a frame, or drops it if the guest has no buffers for it.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub(super) fn receive(
        &mut self,
        transport: &mut MmioTransport,
        env: &mut VirtioContext<'_>,
        frame: &[u8],
    ) -> Result<(), VirtqueueError> {
        let possible = (FRAME_MIN..=FRAME_MAX).contains(&(frame.len() as u64));
        let buffers = if possible && transport.is_live() {
            take_buffers(transport, env, HEADER + frame.len())?
        } else {
            None
        };
        let Some(buffers) = buffers else {
            self.count_drop();
            return Ok(());
        };
        self.counters.received += 1;
        let mut bytes = Vec::with_capacity(HEADER + frame.len());
        bytes.resize(HEADER, 0);
        let count = (buffers.len() as u16).to_le_bytes();
        bytes[BUFFERS..HEADER].copy_from_slice(&count);
        bytes.extend_from_slice(frame);
        let mut rest = &bytes[..];
        for (head, segments) in buffers {
            let written = scatter(env.memory, &segments, rest)?;
            rest = &rest[written as usize..];
            transport.push(env.memory, RECEIVE, head, written)?;
        }
        // `take_buffers` guarantees enough room. A truncated frame would silently corrupt guest
        // data.
        assert!(
            rest.is_empty(),
            "{} bytes of a frame did not fit its buffers",
            rest.len()
        );
        Ok(())
    }

    pub(super) fn validate(&self) -> Validity {
        let NicCounters {
            sent,
            malformed,
            received,
            dropped,
        } = self.counters;
        require_counters(&[sent, malformed, received, dropped])
    }
}

/// Reads a transmitted frame from its buffers, or returns `None` if it is invalid. `checksums` says
/// whether checksum offload was negotiated.
fn read_frame(
    env: &VirtioContext<'_>,
    readable: &[BufferSegment],
    checksums: bool,
) -> Result<Option<Vec<u8>>, VirtqueueError> {
    let len = total_len(readable).saturating_sub(HEADER as u64);
    if !(FRAME_MIN..=FRAME_MAX).contains(&len) {
        return Ok(None);
    }
    let mut frame = gather(env.memory, readable, u64::MAX)?;
    let header: Vec<u8> = frame.drain(..HEADER).collect();
    let number = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
    let asked = checksums && header[0] & NEEDS_CHECKSUM != 0;
    let (start, offset) = (number(CHECKSUM_START), number(CHECKSUM_OFFSET));
    if asked && !complete_checksum(&mut frame, start, offset) {
        return Ok(None);
    }
    Ok(Some(frame))
}

/// Computes the Internet checksum (RFC 1071) of `frame[start..]` and stores it at `start + offset`,
/// where the driver left the pseudo-header sum. Returns `false` if the frame is too short.
fn complete_checksum(frame: &mut [u8], start: usize, offset: usize) -> bool {
    let Some(packet) = frame.get_mut(start..) else {
        return false;
    };
    if packet.len() < offset + 2 {
        return false;
    }
    let words = packet.chunks(2).map(|pair| {
        let low = pair.get(1).copied().unwrap_or(0);
        u64::from(u16::from_be_bytes([pair[0], low]))
    });
    let mut sum: u64 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    // Use the one's complement negative zero, because UDP treats zero as "no checksum" (RFC 768).
    let checksum = match !(sum as u16) {
        0 => 0xffff,
        other => other,
    };
    packet[offset..offset + 2].copy_from_slice(&checksum.to_be_bytes());
    true
}

/// Receive buffers, each with the head index of its chain.
type ReceiveBuffers = Vec<(u16, Vec<BufferSegment>)>;

/// Pops receive buffers for `len` bytes (several if mergeable buffers were negotiated). Pops
/// nothing if there are too few.
fn take_buffers(
    transport: &mut MmioTransport,
    env: &VirtioContext<'_>,
    len: usize,
) -> Result<Option<ReceiveBuffers>, VirtqueueError> {
    let most = if transport.has(FEATURE_MERGE_BUFFERS) {
        usize::from(super::queue::SIZE_MAX)
    } else {
        1
    };
    let before = transport.queue(RECEIVE).position();
    let (mut buffers, mut room) = (Vec::new(), 0);
    while room < len as u64 {
        let chain = if buffers.len() < most {
            transport.pop(env.memory, RECEIVE)?
        } else {
            None
        };
        let Some(chain) = chain else {
            transport.queue(RECEIVE).rewind(before);
            return Ok(None);
        };
        room += total_len(&chain.writable);
        // The driver expects the whole header in the first buffer.
        if buffers.is_empty() && room < HEADER as u64 {
            return Err(VirtqueueError);
        }
        buffers.push((chain.head, chain.writable));
    }
    Ok(Some(buffers))
}
