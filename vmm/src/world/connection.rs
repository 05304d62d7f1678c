//! Faults of one direction of a single TCP connection.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use etherparse::{LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use serde::{Deserialize, Serialize};

use super::fabric::FrameImpairment;

/// What happens to a connection's segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ConnectionFaultKind {
    /// They arrive this many nanoseconds later.
    Delay(u64),
    /// They are dropped.
    Stall,
    /// They are replaced with resets, as by a firewall that has lost its state.
    Reset,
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
    /// Applies the faults to a frame from `node`.
    pub fn apply(&mut self, node: usize, frame: &mut Vec<u8>) -> FrameImpairment {
        let mut impairment = FrameImpairment::default();
        if self.0.is_empty() {
            return impairment;
        }
        let Ok(SlicedPacket {
            link: Some(LinkSlice::Ethernet2(link)),
            net: Some(NetSlice::Ipv4(ip)),
            transport: Some(TransportSlice::Tcp(tcp)),
            ..
        }) = SlicedPacket::from_ethernet(frame)
        else {
            return impairment;
        };
        let ip = ip.header();
        let ends = [
            SocketAddrV4::new(ip.source_addr(), tcp.source_port()),
            SocketAddrV4::new(ip.destination_addr(), tcp.destination_port()),
        ];
        let mut resets = false;
        for (fault, connection) in self.0.values_mut() {
            if !tcp.payload().is_empty()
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
                ConnectionFaultKind::Stall => impairment.drops = true,
                ConnectionFaultKind::Reset => resets = true,
            }
        }
        let mut reset = Vec::new();
        if resets {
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
            *frame = reset;
        }
        impairment
    }
}
