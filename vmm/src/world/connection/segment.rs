//! TCP segments over IPv4, and the frames that a fault sends in their place.

use etherparse::{
    IpHeaders, LinkSlice, NetSlice, PacketBuilder, PacketBuilderStep, SlicedPacket, TcpHeader,
    TransportSlice,
};

pub(super) struct OutgoingSegment<'a> {
    /// The source and the destination, on the link and in IP.
    stations: [[u8; 6]; 2],
    hosts: [[u8; 4]; 2],
    ttl: u8,
    pub header: TcpHeader,
    pub payload: &'a [u8],
}

impl<'a> OutgoingSegment<'a> {
    pub fn of(packet: &SlicedPacket<'a>) -> Option<Self> {
        let (
            Some(LinkSlice::Ethernet2(link)),
            Some(NetSlice::Ipv4(ip)),
            Some(TransportSlice::Tcp(tcp)),
        ) = (&packet.link, &packet.net, &packet.transport)
        else {
            return None;
        };
        Some(Self {
            stations: [link.source(), link.destination()],
            hosts: [ip.header().source(), ip.header().destination()],
            ttl: ip.header().ttl(),
            header: tcp.to_header(),
            payload: tcp.payload(),
        })
    }

    fn packet(&self) -> PacketBuilderStep<IpHeaders> {
        PacketBuilder::ethernet2(self.stations[0], self.stations[1]).ipv4(
            self.hosts[0],
            self.hosts[1],
            self.ttl,
        )
    }

    /// A frame between the same ends. It is empty, and so gets dropped, if the payload does not fit.
    pub fn with(&self, header: TcpHeader, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        if self
            .packet()
            .tcp_header(header)
            .write(&mut frame, payload)
            .is_err()
        {
            frame.clear();
        }
        frame
    }

    /// A reset between the same ends. The receiver obeys it if it expects this sequence number next.
    pub fn reset(&self, sequence_number: u32) -> Vec<u8> {
        let own = &self.header;
        let mut header = TcpHeader::new(own.source_port, own.destination_port, sequence_number, 0);
        header.rst = true;
        self.with(header, &[])
    }
}
