//! Faults of TCP connections, which are applied to their frames.

mod http;
mod segment;
mod sql;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use serde::{Deserialize, Serialize};

pub use self::http::HttpErrors;
use self::segment::OutgoingSegment;
pub use self::sql::SqlConflict;
use super::fabric::{Fabric, FrameImpairment, LATENCY_MIN_NS};
use crate::time::VirtTime;

/// Held frames stay in flight with this delay, which no run reaches, until they are released.
const HOLD_NS: u64 = 1 << 60;
/// The time between the parts of a split message. The receiver must get to read the first one alone.
const SPLIT_GAP_NS: u64 = 10_000_000;

/// A frame that is about to enter the fabric.
type OutgoingFrame = (Vec<u8>, FrameImpairment);

/// The source and destination of a TCP segment or UDP datagram, and whether it has a payload.
fn flow_of(packet: &SlicedPacket<'_>) -> Option<([SocketAddrV4; 2], bool)> {
    let Some(NetSlice::Ipv4(ip)) = &packet.net else {
        return None;
    };
    let (from, to, payload) = match packet.transport.as_ref()? {
        TransportSlice::Tcp(tcp) => (tcp.source_port(), tcp.destination_port(), tcp.payload()),
        TransportSlice::Udp(udp) => (udp.source_port(), udp.destination_port(), udp.payload()),
        _ => return None,
    };
    let ends = [
        SocketAddrV4::new(ip.header().source_addr(), from),
        SocketAddrV4::new(ip.header().destination_addr(), to),
    ];
    Some((ends, !payload.is_empty()))
}

/// What happens to a connection's segments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionFaultKind {
    /// They arrive this many nanoseconds later.
    Delay(u64),
    /// They are dropped.
    Stall,
    /// They are replaced with resets, as by a firewall that has lost its state.
    Reset,
    /// They arrive when the fault is disarmed. This also applies to the datagrams of a UDP flow.
    Hold,
    /// Each that ends a message arrives in two parts, on all matching connections. The first part has this
    /// many bytes, or else a number that differs between messages.
    Split(Option<u16>),
    /// HTTP requests on any matching connection get an error as their reply.
    HttpErrors(HttpErrors),
    /// A statement on any matching connection fails with a conflict.
    SqlConflict(SqlConflict),
}

/// A fault of the connections that carry matching data while it is armed. Most kinds hit only the first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionFault {
    /// The indices of the nodes that may be the sender.
    pub from: Vec<usize>,
    /// The addresses that the receiver may have, or `None` for any.
    pub to: Option<Vec<Ipv4Addr>>,
    /// A port that one of the two ends must have.
    pub port: Option<u16>,
    /// The effect.
    pub kind: ConnectionFaultKind,
}

/// The armed faults by ID, each with the source and destination of its connection once it has one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ArmedConnectionFaults(
    pub BTreeMap<u64, (ConnectionFault, Option<[SocketAddrV4; 2]>)>,
);

impl ArmedConnectionFaults {
    /// Disarms a fault, and lets the frames that it has held arrive.
    pub fn disarm(&mut self, id: u64, fabric: &mut Fabric, now: VirtTime) {
        let kind = self.0.get(&id).map(|(fault, _)| &fault.kind);
        if matches!(kind, Some(ConnectionFaultKind::SqlConflict(it)) if it.is_open()) {
            return;
        }
        let Some((fault, Some(ends))) = self.0.remove(&id) else {
            return;
        };
        if fault.kind == ConnectionFaultKind::Hold {
            fabric.expedite(now.after(LATENCY_MIN_NS), |arrival, bytes| {
                let flow = || flow_of(&SlicedPacket::from_ethernet(bytes).ok()?);
                arrival.0 >= HOLD_NS && flow().is_some_and(|(own, _)| own == ends)
            });
        }
    }

    /// Applies the faults to a frame from `node`, and passes the frames that result to `send`.
    pub fn apply(
        &mut self,
        node: usize,
        frame: Vec<u8>,
        mut send: impl FnMut(Vec<u8>, FrameImpairment),
    ) {
        let (impairment, replacement) = match self.0.is_empty() {
            true => None,
            false => self.impair(node, &frame),
        }
        .unwrap_or_default();
        let Some(frames) = replacement else {
            return send(frame, impairment);
        };
        for (bytes, own) in frames {
            let both = FrameImpairment {
                delay_ns: impairment.delay_ns.max(own.delay_ns),
                drops: impairment.drops || own.drops,
            };
            send(bytes, both);
        }
    }

    /// How a frame is impaired, and the frames that take its place if there are any.
    fn impair(
        &mut self,
        node: usize,
        frame: &[u8],
    ) -> Option<(FrameImpairment, Option<Vec<OutgoingFrame>>)> {
        let packet = SlicedPacket::from_ethernet(frame).ok()?;
        let (ends, has_payload) = flow_of(&packet)?;
        let segment = OutgoingSegment::of(&packet);
        let (mut impairment, mut replacement, mut resets) =
            (FrameImpairment::default(), None, false);
        for (fault, connection) in self.0.values_mut() {
            let matches = has_payload
                && fault.from.contains(&node)
                && fault.to.as_ref().is_none_or(|to| to.contains(ends[1].ip()))
                && fault
                    .port
                    .is_none_or(|port| ends.iter().any(|end| end.port() == port));
            let mut is_hit = || {
                *connection = connection.or(matches.then_some(ends));
                *connection == Some(ends)
            };
            let frames = match (&mut fault.kind, &segment) {
                (ConnectionFaultKind::Split(at), Some(segment)) if matches => split(segment, *at),
                (ConnectionFaultKind::HttpErrors(errors), Some(segment)) => {
                    errors.apply(ends, matches, segment, frame)
                }
                (ConnectionFaultKind::SqlConflict(conflict), Some(segment)) => {
                    conflict.apply(ends, matches, segment)
                }
                (kind, _) => {
                    match (kind, segment.is_some()) {
                        (ConnectionFaultKind::Delay(by_ns), true) if is_hit() => {
                            impairment.delay_ns = impairment.delay_ns.max(*by_ns);
                        }
                        (ConnectionFaultKind::Hold, _) if is_hit() => impairment.delay_ns = HOLD_NS,
                        (ConnectionFaultKind::Stall, true) if is_hit() => impairment.drops = true,
                        (ConnectionFaultKind::Reset, true) if is_hit() => resets = true,
                        _ => {}
                    }
                    None
                }
            };
            if frames.is_some() {
                connection.get_or_insert(ends);
                // An error's frames must not be replaced with parts of the reply that it replaces.
                let is_split = matches!(fault.kind, ConnectionFaultKind::Split(_));
                replacement = if is_split {
                    replacement.or(frames)
                } else {
                    frames
                };
            }
        }
        self.0.retain(|_, (fault, _)| {
            !matches!(&fault.kind, ConnectionFaultKind::SqlConflict(it) if it.is_done())
        });
        if let Some(segment) = segment.filter(|_| resets) {
            // One reset is enough: the receiver answers the retransmission with its own.
            self.0.retain(|_, (fault, at)| {
                (&fault.kind, *at) != (&ConnectionFaultKind::Reset, Some(ends))
            });
            let reset = segment.reset(segment.header.sequence_number);
            replacement = Some(vec![(reset, FrameImpairment::default())]);
        }
        Some((impairment, replacement))
    }
}

/// The two parts of a segment that ends a message, unless it is too short.
fn split(segment: &OutgoingSegment<'_>, at: Option<u16>) -> Option<Vec<OutgoingFrame>> {
    let mut header = segment.header.clone();
    // Linux starts each connection at a random sequence number.
    let drawn = header.sequence_number.wrapping_mul(0x9e37_79b1) >> 8;
    let drawn = 1 + (drawn as usize).checked_rem(segment.payload.len().checked_sub(1)?)?;
    let (first, second) = (segment.payload).split_at_checked(at.map_or(drawn, usize::from))?;
    if !header.psh || first.is_empty() || second.is_empty() {
        return None;
    }
    let is_last = std::mem::take(&mut header.fin);
    let head = segment.with(header.clone(), first);
    header.fin = is_last;
    header.sequence_number = header.sequence_number.wrapping_add(first.len() as u32);
    let late = FrameImpairment {
        delay_ns: SPLIT_GAP_NS,
        drops: false,
    };
    Some(vec![
        (head, FrameImpairment::default()),
        (segment.with(header, second), late),
    ])
}
