//! Faults of one direction of a single TCP connection.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use etherparse::{LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use serde::{Deserialize, Serialize};

use super::fabric::{Fabric, FrameImpairment, LATENCY_MIN_NS};
use crate::time::VirtTime;

/// Held frames stay in flight with this delay, which no run reaches, until they are released.
const HOLD_NS: u64 = 1 << 60;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionFaultKind {
    /// They arrive this many nanoseconds later.
    Delay(u64),
    /// They are dropped.
    Stall,
    /// They are replaced with resets, as by a firewall that has lost its state.
    Reset,
    /// They arrive when the fault is disarmed. This also applies to the datagrams of a UDP flow.
    Hold,
}

/// A fault of the first connection that carries matching data while it is armed.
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

    /// Applies the faults to a frame from `node`.
    pub fn apply(&mut self, node: usize, frame: &mut Vec<u8>) -> FrameImpairment {
        let mut impairment = FrameImpairment::default();
        if self.0.is_empty() {
            return impairment;
        }
        let Ok(packet) = SlicedPacket::from_ethernet(frame) else {
            return impairment;
        };
        let Some((ends, has_payload)) = flow_of(&packet) else {
            return impairment;
        };
        let is_tcp = matches!(packet.transport, Some(TransportSlice::Tcp(_)));
        let mut resets = false;
        for (fault, connection) in self.0.values_mut() {
            if !is_tcp && fault.kind != ConnectionFaultKind::Hold {
                continue;
            }
            if has_payload
                && fault.from.contains(&node)
                && fault.to.as_ref().is_none_or(|to| to.contains(ends[1].ip()))
                && fault
                    .port
                    .is_none_or(|port| ends.iter().any(|end| end.port() == port))
            {
                connection.get_or_insert(ends);
            }
            match fault.kind {
                _ if *connection != Some(ends) => {}
                ConnectionFaultKind::Delay(by_ns) => {
                    impairment.delay_ns = impairment.delay_ns.max(by_ns)
                }
                ConnectionFaultKind::Hold => impairment.delay_ns = HOLD_NS,
                ConnectionFaultKind::Stall => impairment.drops = true,
                ConnectionFaultKind::Reset => resets = true,
            }
        }
        let mut reset = Vec::new();
        if resets
            && let Some(LinkSlice::Ethernet2(link)) = &packet.link
            && let Some(NetSlice::Ipv4(ip)) = &packet.net
            && let Some(TransportSlice::Tcp(tcp)) = &packet.transport
        {
            let ip = ip.header();
            // One reset is enough: the receiver answers the retransmission with its own.
            self.0.retain(|_, (fault, at)| {
                (fault.kind, *at) != (ConnectionFaultKind::Reset, Some(ends))
            });
            PacketBuilder::ethernet2(link.source(), link.destination())
                .ipv4(ip.source(), ip.destination(), ip.ttl())
                .tcp(
                    tcp.source_port(),
                    tcp.destination_port(),
                    tcp.sequence_number(),
                    0,
                )
                .rst()
                .write(&mut reset, &[])
                .expect("an empty segment fits into a packet");
        }
        drop(packet);
        if resets {
            *frame = reset;
        }
        impairment
    }
}
