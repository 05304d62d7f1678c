//! Extracts the messages between nodes from a run's packet captures, for display on timelines.

use std::collections::BTreeMap;
use std::io::Read;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use pcap_file::pcapng::blocks::enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption};
use pcap_file::pcapng::blocks::interface_description::InterfaceDescriptionOption;
use pcap_file::pcapng::blocks::opt_common::CommonOption;
use pcap_file::pcapng::{Block, PcapNgReader, PcapNgState};
use serde_json::{Value, json};
use thiserror::Error;

use super::RunTimeline;

/// The number of messages kept while a capture is read.
const MAX_MESSAGES: usize = 200_000;
/// The code of chaosrun's custom pcapng option that lists a frame's deliveries. Each entry is the
/// receiving interface (`u32`) and the arrival time in nanoseconds (`u64`, or `u64::MAX` if
/// dropped).
const DELIVERIES_OPTION: u16 = 0x8001;

/// A packet capture could not be parsed.
#[derive(Debug, Error)]
#[error("cannot read the packet capture: {0}")]
pub struct TrafficError(String);

/// The delivery of one frame from one node to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeMessage {
    pub at: u64,
    /// The sender's node index. `to` is the receiver's.
    pub from: usize,
    pub to: usize,
    /// The arrival time; `None` if the frame was dropped.
    pub arrives: Option<u64>,
    /// The id of the interned description.
    pub text: usize,
}

/// What is taken from the frames of a capture.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FrameUse {
    Messages,
    MessagesAndRequests,
}

impl RunTimeline {
    /// Adds the messages in a pcapng file written by chaosrun. Bare TCP ACKs, ARP and ICMPv6 are
    /// skipped. If there are too many messages, those closest to a failure or to the end are kept.
    ///
    /// # Errors
    /// Fails if the file is corrupt. Messages before the corruption are kept.
    pub fn add_traffic(&mut self, file: impl Read) -> Result<(), TrafficError> {
        let result = self.add_frames(file, FrameUse::MessagesAndRequests);
        self.requests.end_capture();
        result
    }

    /// Like [`Self::add_traffic`], but faster, because it decodes no requests. A trace does not show them.
    pub fn add_messages(&mut self, file: impl Read) -> Result<(), TrafficError> {
        self.add_frames(file, FrameUse::Messages)
    }

    /// Adds a frame that arrives at once to the list of requests, for the fuzz target.
    pub fn add_request_frame(&mut self, at: u64, from: usize, frame: &[u8]) {
        self.requests.add_frame(at, from, Some(at), frame);
    }

    fn add_frames(&mut self, file: impl Read, purpose: FrameUse) -> Result<(), TrafficError> {
        let failed = |error: &dyn std::fmt::Display| TrafficError(error.to_string());
        let mut reader = PcapNgReader::new(file).map_err(|error| failed(&error))?;
        while let Some(block) = reader.next_block() {
            let (block, state) = block.map_err(|error| failed(&error))?;
            if let Block::EnhancedPacket(packet) = block {
                self.add_frame(&packet, state, purpose);
            }
            if self.messages.len() >= 2 * MAX_MESSAGES {
                self.truncate_messages(MAX_MESSAGES);
            }
        }
        Ok(())
    }

    fn add_frame(
        &mut self,
        packet: &EnhancedPacketBlock<'_>,
        state: &PcapNgState,
        purpose: FrameUse,
    ) {
        let node = |interface: u32| self.node_of(interface, state);
        let Some(from) = node(packet.interface_id) else {
            return;
        };
        let copies = packet.options.iter().find_map(|option| match option {
            EnhancedPacketOption::Common(CommonOption::Unknown(own))
                if own.code == DELIVERIES_OPTION =>
            {
                Some(&own.value)
            }
            _ => None,
        });
        let copies = copies.into_iter().flat_map(|bytes| bytes.as_chunks().0);
        let copies = copies.filter_map(|copy: &[u8; 12]| {
            let (interface, arrival) = copy.split_first_chunk::<4>()?;
            let arrival = u64::from_le_bytes(*arrival.first_chunk()?);
            let to = node(u32::from_le_bytes(*interface))?;
            Some((to, Some(arrival).filter(|time| *time < UNKNOWN_ARRIVAL_NS)))
        });
        let copies: Vec<(usize, Option<u64>)> = copies.collect();
        let at = u64::try_from(packet.timestamp.as_nanos()).unwrap_or(u64::MAX);
        if purpose == FrameUse::MessagesAndRequests {
            let arrives = copies.iter().filter_map(|(_, arrives)| *arrives).min();
            self.requests.add_frame(at, from, arrives, &packet.data);
        }
        if copies.is_empty() {
            return;
        }
        let Some(about) = describe_frame(&packet.data) else {
            return;
        };
        // The description has no text of a guest, so it needs no sanitizing.
        let next = self.texts.len();
        let text = *self.texts.entry(about).or_insert(next);
        self.messages
            .extend(copies.into_iter().map(|(to, arrives)| NodeMessage {
                at,
                from,
                to,
                arrives,
                text,
            }));
    }

    /// The index of the node that a capture interface is named after.
    fn node_of(&self, interface: u32, state: &PcapNgState) -> Option<usize> {
        let interface = state.interfaces().get(interface as usize)?;
        let name = interface.options.iter().find_map(|option| match option {
            InterfaceDescriptionOption::IfName(name) => Some(name),
            _ => None,
        })?;
        self.nodes.iter().position(|node| node == name)
    }

    /// Limits the number of messages, keeping those closest to a failure, or to the end if nothing
    /// failed.
    pub fn truncate_messages(&mut self, max: usize) {
        if self.messages.len() > max {
            let kept = self.nearest(self.messages.iter().map(|message| (message.at, 1)), max);
            self.messages_left_out += self.messages.len() - kept.len();
            self.messages = kept.iter().map(|at| self.messages[*at].clone()).collect();
        }
    }
}

/// Encodes messages for the HTML page, in the same columnar form as marks. `text` maps interned ids
/// to the page's string table.
pub(super) fn to_json(messages: &[NodeMessage], text: &mut dyn FnMut(usize) -> usize) -> Value {
    let mut sorted: Vec<&NodeMessage> = messages.iter().collect();
    sorted.sort_by_key(|message| message.at);
    let mut columns = BTreeMap::<&str, Vec<Value>>::new();
    let mut last = 0;
    for message in sorted {
        let took = message.arrives.map(|time| time.saturating_sub(message.at));
        let row = [
            (
                "at",
                json!(message.at - std::mem::replace(&mut last, message.at)),
            ),
            ("from", json!(message.from)),
            ("to", json!(message.to)),
            ("took", json!(took)),
            ("text", json!(text(message.text))),
        ];
        for (name, value) in row {
            columns.entry(name).or_default().push(value);
        }
    }
    json!(columns)
}

/// Describes an Ethernet frame in a few words. Returns `None` for bare TCP ACKs, ARP and ICMPv6.
#[must_use]
pub fn describe_frame(frame: &[u8]) -> Option<String> {
    let Ok(packet) = SlicedPacket::from_ethernet(frame) else {
        return Some(format!("malformed frame, {} bytes", frame.len()));
    };
    let sized = |what: String, bytes: usize| Some(format!("{what}, {bytes} bytes"));
    match (&packet.transport, &packet.net) {
        (Some(TransportSlice::Tcp(tcp)), _) => {
            let flags = [
                (tcp.syn(), " SYN"),
                (tcp.fin(), " FIN"),
                (tcp.rst(), " RST"),
            ];
            let flags: String = flags
                .iter()
                .filter(|flag| flag.0)
                .map(|flag| flag.1)
                .collect();
            let (from, to) = (tcp.source_port(), tcp.destination_port());
            let bytes = tcp.payload().len();
            match (bytes, flags.is_empty()) {
                (0, true) => None,
                (0, false) => Some(format!("TCP {from} → {to}{flags}")),
                _ => sized(format!("TCP {from} → {to}{flags}"), bytes),
            }
        }
        (Some(TransportSlice::Udp(udp)), _) => {
            let (from, to) = (udp.source_port(), udp.destination_port());
            sized(format!("UDP {from} → {to}"), udp.payload().len())
        }
        (Some(TransportSlice::Icmpv6(_)), _) | (_, Some(NetSlice::Arp(_))) => None,
        (Some(TransportSlice::Icmpv4(_)), _) => sized("ICMP".to_owned(), frame.len()),
        (_, Some(_)) => sized("IP".to_owned(), frame.len()),
        (_, None) => sized("Ethernet".to_owned(), frame.len()),
    }
}

/// A frame that is lost, or that `connection-hold` has taken, is captured with at least this arrival time.
const UNKNOWN_ARRIVAL_NS: u64 = 1 << 60;

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::time::Duration;

    use etherparse::PacketBuilder;
    use pcap_file::pcapng::PcapNgWriter;
    use pcap_file::pcapng::blocks::interface_description::{
        InterfaceDescriptionBlock, InterfaceTsResolution,
    };
    use pcap_file::pcapng::blocks::opt_common::UnknownOption;

    use super::*;

    /// Builds an Ethernet frame with a TCP segment.
    fn segment(syn: bool, payload: &[u8]) -> Vec<u8> {
        let builder =
            PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4([10, 0, 0, 1], [10, 0, 0, 2], 64);
        let mut builder = builder.tcp(7000, 40112, 1, 64);
        if syn {
            builder = builder.syn();
        }
        let mut bytes = Vec::new();
        builder
            .write(&mut bytes, payload)
            .expect("writing to a Vec cannot fail");
        bytes
    }

    /// A frame's send time, its bytes, and the receiver and arrival time of each delivery.
    type TestFrame<'a> = (u64, Vec<u8>, &'a [(u32, u64)]);

    /// Builds a pcapng file of frames sent by the first node.
    fn traffic(frames: &[TestFrame<'_>]) -> Vec<u8> {
        let mut writer = PcapNgWriter::new(Vec::new()).expect("writing to a Vec cannot fail");
        for name in ["n1", "n2", "unknown node"] {
            let name = InterfaceDescriptionOption::IfName(name.into());
            let interface = InterfaceDescriptionBlock {
                options: vec![
                    name,
                    InterfaceDescriptionOption::IfTsResol(InterfaceTsResolution::NANO),
                ],
                ..InterfaceDescriptionBlock::new(pcap_file::DataLink::ETHERNET, 0)
            };
            writer.write_pcapng_block(interface).expect("a valid block");
        }
        for (at, bytes, copies) in frames {
            let copy = |(to, arrival): &(u32, u64)| {
                [&to.to_le_bytes()[..], &arrival.to_le_bytes()].concat()
            };
            let copies: Vec<u8> = copies.iter().flat_map(copy).collect();
            let own = UnknownOption::new(DELIVERIES_OPTION, &copies);
            let packet = EnhancedPacketBlock {
                interface_id: 0,
                timestamp: Duration::from_nanos(*at),
                original_len: bytes.len() as u32,
                data: Cow::Borrowed(bytes),
                options: vec![EnhancedPacketOption::Common(CommonOption::Unknown(own))],
            };
            writer.write_pcapng_block(packet).expect("a valid block");
        }
        writer.into_inner()
    }

    #[test]
    fn a_payload_becomes_one_message_per_known_receiver() {
        let hello = segment(false, b"hello");
        let file = traffic(&[
            (5, segment(true, b""), &[(1, 9)]),
            (6, segment(false, b""), &[(1, 9)]),
            (7, hello.clone(), &[(1, 12), (2, 13), (1, u64::MAX)]),
            (8, hello, &[]),
        ]);
        let mut timeline = RunTimeline::of_nodes(["n1", "n2"]);
        timeline.add_traffic(&file[..]).expect("a valid capture");
        let texts: BTreeMap<usize, &str> = timeline
            .texts
            .iter()
            .map(|(text, id)| (*id, text.as_str()))
            .collect();
        let seen = timeline.messages.iter().map(|message| {
            assert_eq!((message.from, message.to), (0, 1));
            (message.at, message.arrives, texts[&message.text])
        });
        let said = "TCP 7000 → 40112, 5 bytes";
        let expected = [
            (5, Some(9), "TCP 7000 → 40112 SYN"),
            (7, Some(12), said),
            (7, None, said),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_damaged_file_is_an_error_and_keeps_earlier_frames() {
        let mut file = traffic(&[(5, segment(false, b"hello"), &[(1, 9)])]);
        let good = file.len();
        file.extend(&file.clone()[good - 40..]);
        for damaged in [&file[..], &file[..good - 3], b"rubbish", b""] {
            let mut timeline = RunTimeline::of_nodes(["n1", "n2"]);
            assert!(timeline.add_traffic(damaged).is_err());
            assert_eq!(timeline.messages.len(), usize::from(damaged.len() > good));
        }
    }

    #[test]
    fn messages_next_to_the_end_are_kept() {
        let hello = segment(false, b"hello");
        let frames: Vec<_> = (0..10)
            .map(|at| (at, hello.clone(), &[(1, 20)][..]))
            .collect();
        let mut timeline = RunTimeline::of_nodes(["n1", "n2"]);
        timeline.end = 9;
        timeline
            .add_traffic(&traffic(&frames)[..])
            .expect("a valid capture");
        timeline.truncate(3);
        let kept: Vec<u64> = timeline.messages.iter().map(|message| message.at).collect();
        assert_eq!((kept, timeline.messages_left_out), (vec![7, 8, 9], 7));
    }
}
