//! Follows one TCP connection: it feeds both streams to a decoder, pairs requests with replies, and tells
//! from acknowledgements and resets what each side received.

use std::collections::VecDeque;
use std::net::SocketAddr;

use etherparse::TcpSlice;

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step, recognize};
use super::{NodeRequest, RequestOutcome};
use crate::outcome::time::counted;

/// Beyond these limits, a connection is no longer decoded.
const MAX_BUFFER_BYTES: usize = 16 << 10;
const MAX_EXCHANGES: usize = 1_000;
/// Linux delays an acknowledgement by at most this long.
const MAX_ACK_DELAY_NS: u64 = 200_000_000;
/// A request on an open connection counts as unanswered after this long.
const PATIENCE_NS: u64 = 10_000_000_000;

pub(super) struct TcpSegment<'a> {
    pub at: u64,
    pub arrives: Option<u64>,
    pub tcp: TcpSlice<'a>,
}

/// One direction. Offsets count the bytes after the SYN.
#[derive(Debug, Default)]
struct TcpDirection {
    initial_sequence: Option<u32>,
    sent: u64,
    acknowledged: u64,
    /// The offset that the decoder has reached, which may lie ahead of `sent`.
    decoded: u64,
    buffer: Vec<u8>,
    text: MessageText,
}

impl TcpDirection {
    /// The offset of a sequence number. Sequence numbers wrap around.
    fn offset(&self, sequence: u32) -> Option<u64> {
        let next = self
            .initial_sequence?
            .wrapping_add(1)
            .wrapping_add(self.sent as u32);
        self.sent
            .checked_add_signed((sequence.wrapping_sub(next) as i32).into())
    }
}

#[derive(Debug)]
struct Message {
    kind: MessageKind,
    text: MessageText,
    sent_ns: u64,
    /// The offset after its last byte.
    end: u64,
    /// When that byte first arrived.
    arrives: Option<u64>,
}

#[derive(Debug)]
struct Exchange {
    request: Message,
    reply: Option<Message>,
}

#[derive(Debug)]
pub(super) struct Connection {
    client: usize,
    server: SocketAddr,
    first_ns: u64,
    pub last_ns: u64,
    streams: [TcpDirection; 2],
    decoder: Option<Box<dyn Decoder>>,
    /// The time from which the connection is not decoded.
    opaque_ns: Option<u64>,
    exchanges: VecDeque<Exchange>,
    /// The first FIN or RST, with its sender.
    closed: Option<(u64, Side)>,
    /// Whether that was an RST.
    was_reset: bool,
}

impl Connection {
    pub fn new(client: usize, server: SocketAddr, syn: &TcpSegment<'_>) -> Self {
        Self {
            client,
            server,
            first_ns: syn.at,
            last_ns: syn.at,
            streams: Default::default(),
            decoder: None,
            opaque_ns: None,
            exchanges: VecDeque::new(),
            closed: None,
            was_reset: false,
        }
    }

    pub fn began_with(&self, syn: &TcpSegment<'_>) -> bool {
        self.streams[Side::Client as usize].initial_sequence == Some(syn.tcp.sequence_number())
    }

    /// Adds a segment that `side` sent, and appends the requests whose outcome is now certain.
    pub fn add(&mut self, side: Side, segment: &TcpSegment<'_>, done: &mut Vec<NodeRequest>) {
        let (tcp, own) = (&segment.tcp, side as usize);
        self.last_ns = self.last_ns.max(segment.at);
        if tcp.syn() {
            self.streams[own]
                .initial_sequence
                .get_or_insert(tcp.sequence_number());
        }
        // An RST can acknowledge bytes that no socket has received.
        let other = &mut self.streams[1 - own];
        if let Some(offset) = other
            .offset(tcp.acknowledgment_number())
            .filter(|_| tcp.ack() && !tcp.rst())
        {
            other.acknowledged = other.acknowledged.max(offset);
        }
        if let Some(start) = self.streams[own]
            .offset(tcp.sequence_number())
            .filter(|_| !tcp.rst())
        {
            self.add_bytes(side, start, segment);
        }
        if (tcp.fin() || tcp.rst()) && self.closed.is_none() {
            (self.closed, self.was_reset) = (Some((segment.at, side)), tcp.rst());
        }
        let acknowledged = self.streams[Side::Server as usize].acknowledged;
        let is_settled = |it: &mut Exchange| {
            it.reply
                .as_ref()
                .is_some_and(|reply| reply.end <= acknowledged)
        };
        while let Some(exchange) = self.exchanges.pop_front_if(is_settled) {
            done.extend(self.request(exchange, segment.at));
        }
    }

    fn add_bytes(&mut self, side: Side, start: u64, segment: &TcpSegment<'_>) {
        let (payload, stream) = (segment.tcp.payload(), &mut self.streams[side as usize]);
        let end = start + payload.len() as u64;
        let (is_new, has_gap) = (
            end > stream.sent && !payload.is_empty(),
            start > stream.sent,
        );
        if is_new {
            let known = stream.sent.max(stream.decoded).clamp(start, end);
            stream.buffer.extend(&payload[(known - start) as usize..]);
            stream.sent = end;
            if has_gap || self.opaque_ns.is_some() || !self.decode(side, segment.at) {
                self.opaque_ns.get_or_insert(segment.at);
                self.exchanges.retain(|exchange| exchange.reply.is_some());
                self.streams[side as usize].buffer = Vec::new();
            }
        }
        if side == Side::Server
            && segment.tcp.fin()
            && self.opaque_ns.is_none()
            && let Some(kind) = self
                .decoder
                .as_ref()
                .and_then(|decoder| decoder.reply_at_close())
        {
            self.end_message(side, kind, segment.at);
        }
        for exchange in &mut self.exchanges {
            let message = if side == Side::Client {
                Some(&mut exchange.request)
            } else {
                exchange.reply.as_mut()
            };
            if let Some(message) = message.filter(|it| start < it.end && it.end <= end) {
                message.arrives = message.arrives.or(segment.arrives);
            }
        }
    }

    /// Decodes the buffered bytes of a side. Returns whether the connection can still be decoded.
    fn decode(&mut self, side: Side, at: u64) -> bool {
        let mut buffer = std::mem::take(&mut self.streams[side as usize].buffer);
        if self.decoder.is_none() {
            self.decoder = recognize(side, &buffer);
        }
        let mut used = 0;
        while used < buffer.len() {
            let (Some(decoder), stream) = (&mut self.decoder, &mut self.streams[side as usize])
            else {
                return false;
            };
            let (length, kind) = match decoder.decode(side, &buffer[used..], &mut stream.text) {
                Step::Opaque => return false,
                Step::Wait => break,
                Step::Part(length) => (length, None),
                Step::End(length, kind) => (length, Some(kind)),
            };
            used += length;
            stream.decoded += length as u64;
            if let Some(kind) = kind {
                self.end_message(side, kind, at);
            }
        }
        buffer.drain(..used.min(buffer.len()));
        let fits = buffer.len() <= MAX_BUFFER_BYTES && self.exchanges.len() <= MAX_EXCHANGES;
        self.streams[side as usize].buffer = buffer;
        fits
    }

    fn end_message(&mut self, side: Side, kind: MessageKind, sent_ns: u64) {
        let stream = &mut self.streams[side as usize];
        let text = std::mem::take(&mut stream.text);
        let message = Message {
            kind,
            text,
            sent_ns,
            end: stream.decoded,
            arrives: None,
        };
        if side == Side::Client {
            self.exchanges.push_back(Exchange {
                request: message,
                reply: None,
            });
        } else if kind != MessageKind::Unsolicited {
            let answered = self
                .exchanges
                .partition_point(|exchange| exchange.reply.is_some());
            if let Some(exchange) = self.exchanges.get_mut(answered) {
                exchange.reply = Some(message);
            }
        }
    }

    /// The entry for an exchange, unless it is an uneventful handshake. The capture is known up to `now`.
    fn request(&self, Exchange { request, reply }: Exchange, now: u64) -> Option<NodeRequest> {
        let is_received = |message: &Message, sender: Side| {
            let may_be_delayed =
                |at: u64| self.closed.is_none() && now <= at.saturating_add(MAX_ACK_DELAY_NS);
            message.end <= self.streams[sender as usize].acknowledged
                || message.arrives.is_some_and(may_be_delayed)
        };
        // A client can close the connection before its kernel has acknowledged the reply.
        let heard = reply.as_ref().filter(|reply| {
            let arrived_in_time =
                |(at, side)| side == Side::Client && reply.arrives.is_some_and(|it| it <= at);
            is_received(reply, Side::Server) || self.closed.is_some_and(arrived_in_time)
        });
        let outcome = match (heard.map(|it| it.kind), reply.as_ref().map(|it| it.kind)) {
            (Some(MessageKind::ErrorReply), _) if request.kind != MessageKind::Optional => {
                RequestOutcome::Error
            }
            (Some(_), _) => RequestOutcome::Answered,
            _ if self.closed.is_none() && now < request.sent_ns.saturating_add(PATIENCE_NS) => {
                RequestOutcome::Pending
            }
            // A reply that is still streaming, such as a watch.
            (_, None) if self.closed.is_none() && !self.streams[1].text.shown.is_empty() => {
                RequestOutcome::Pending
            }
            (_, Some(MessageKind::Reply)) if request.kind == MessageKind::Request => {
                RequestOutcome::ReplyLost
            }
            (_, None) if !is_received(&request, Side::Client) && request.arrives.is_none() => {
                RequestOutcome::Undelivered
            }
            _ => RequestOutcome::Unanswered,
        };
        let end = heard.map(|reply| reply.arrives.unwrap_or(reply.sent_ns));
        (request.kind == MessageKind::Request || !outcome.is_ordinary()).then(|| NodeRequest {
            at: request.sent_ns,
            end: end
                .or(self.closed.map(|(at, _)| at))
                .unwrap_or(now)
                .max(request.sent_ns),
            protocol: self
                .decoder
                .as_ref()
                .map_or("TCP", |decoder| decoder.protocol()),
            text: request.text.shown.trim().to_owned(),
            reply: reply
                .as_ref()
                .map_or("", |reply| reply.text.shown.trim())
                .to_owned(),
            abandoned: end.is_none() && matches!(self.closed, Some((_, Side::Client))),
            identity: request
                .text
                .identity()
                .filter(|_| request.kind == MessageKind::Request),
            ..self.entry(outcome)
        })
    }

    /// The entry for the connection as a whole.
    fn entry(&self, outcome: RequestOutcome) -> NodeRequest {
        NodeRequest {
            at: self.first_ns,
            end: self.closed.map_or(self.last_ns, |(at, _)| at),
            from: self.client,
            server: self.server,
            protocol: "TCP",
            text: format!("connect to port {}", self.server.port()),
            reply: String::new(),
            outcome,
            abandoned: false,
            identity: None,
            repeats: None,
        }
    }

    /// Appends the remaining requests, and the connection itself unless all of it was decoded.
    pub fn finish(mut self, now: u64, done: &mut Vec<NodeRequest>) {
        for exchange in std::mem::take(&mut self.exchanges) {
            done.extend(self.request(exchange, now));
        }
        let [client, server] = &self.streams;
        if self.opaque_ns.is_none() && client.decoded > 0 {
            return;
        }
        let is_accepted =
            server.initial_sequence.is_some() && (client.sent > 0 || self.closed.is_some());
        let mut entry = self.entry(match self.closed {
            Some((_, Side::Server)) if server.initial_sequence.is_none() => RequestOutcome::Refused,
            None if server.initial_sequence.is_none()
                && now > self.first_ns.saturating_add(MAX_ACK_DELAY_NS) =>
            {
                RequestOutcome::Unreachable
            }
            None => RequestOutcome::Pending,
            Some(_) if self.was_reset => RequestOutcome::Reset,
            Some(_) => RequestOutcome::Answered,
        });
        if is_accepted || server.sent > 0 {
            let [sent, received] =
                [client, server].map(|stream| counted(stream.sent, "byte", "bytes"));
            entry.text = format!("{}, {sent}", entry.text);
            entry.reply = received;
        }
        done.push(entry);
    }
}
