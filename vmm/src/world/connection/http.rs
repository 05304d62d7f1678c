//! Error replies to HTTP requests, as from a proxy between a client and its server.
//!
//! An error ends its connection, so no later sequence numbers need to be translated. It always takes the
//! place of a frame from the server, and so meets the same link and the same faults as a real reply.

use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

use super::OutgoingFrame;
use super::segment::OutgoingSegment;
use crate::trace::{RequestKind, TracedRequest, http2_headers};
use crate::world::fabric::FrameImpairment;

/// The most requests that one fault answers.
const MAX_EXCHANGES: usize = 1_000;
const LOST: FrameImpairment = FrameImpairment {
    delay_ns: 0,
    drops: true,
};

/// A fault that answers HTTP requests with an error, and the requests that it has chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpErrors {
    status: u16,
    is_handled: bool,
    left: u64,
    exchanges: Vec<HttpExchange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct HttpExchange {
    /// The client and the server.
    ends: [SocketAddrV4; 2],
    /// The sequence numbers of the request's first byte, and after the last one that the client has sent.
    request: [u32; 2],
    /// The request's stream, if it is in HTTP/2.
    stream: Option<u32>,
    stage: ExchangeStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum ExchangeStage {
    AwaitsServer,
    /// The error is on its way, and the server expects this sequence number.
    Answered(u32),
    /// The server has got a reset.
    Closed,
}

impl HttpErrors {
    /// Answers this many `requests`. If they are to be `handled`, the server gets them, and its replies are
    /// replaced.
    pub const fn new(status: u16, is_handled: bool, requests: u64) -> Self {
        Self {
            status,
            is_handled,
            left: requests,
            exchanges: Vec::new(),
        }
    }

    /// The frames that take the place of `frame`, if any do. It `matches` if it may begin a chosen request.
    pub(super) fn apply(
        &mut self,
        ends: [SocketAddrV4; 2],
        matches: bool,
        segment: &OutgoingSegment<'_>,
        frame: &[u8],
    ) -> Option<Vec<OutgoingFrame>> {
        if segment.header.syn {
            self.exchanges.retain(|it| it.ends != ends);
            return None;
        }
        if matches
            && self.left > 0
            && self.exchanges.len() < MAX_EXCHANGES
            && let Some(stream) = TracedRequest::of(segment.payload).and_then(|it| match it.kind {
                RequestKind::Http => Some(None),
                RequestKind::Http2(stream) => Some(Some(stream)),
                RequestKind::Rows(_) | RequestKind::Other => None,
            })
            && self.exchanges.iter().all(|it| it.ends != ends)
        {
            self.left -= 1;
            self.exchanges.push(HttpExchange {
                ends,
                request: [segment.header.sequence_number; 2],
                stream,
                stage: ExchangeStage::AwaitsServer,
            });
        }
        let reverse = [ends[1], ends[0]];
        let exchange =
            (self.exchanges.iter_mut()).find(|it| it.ends == ends || it.ends == reverse)?;
        let bytes = match (exchange.stage, exchange.ends == ends) {
            (ExchangeStage::AwaitsServer, true) if self.is_handled => return None,
            (ExchangeStage::AwaitsServer, true) => {
                let probe = exchange.probe(segment)?;
                return Some(vec![
                    (frame.to_vec(), LOST),
                    (probe, FrameImpairment::default()),
                ]);
            }
            (ExchangeStage::AwaitsServer, false) => {
                exchange.answer(segment, self.status, self.is_handled)?
            }
            (ExchangeStage::Answered(expected), true) => {
                exchange.stage = ExchangeStage::Closed;
                segment.reset(expected)
            }
            // The server's answer to any more would be a reset, which could overtake the client's read.
            (ExchangeStage::Answered(_) | ExchangeStage::Closed, _) => return Some(Vec::new()),
        };
        Some(vec![(bytes, FrameImpairment::default())])
    }
}

impl HttpExchange {
    /// What the server gets instead of a part of the request: a byte that it has had already. Its kernel
    /// acknowledges that at once (RFC 9293, 3.8.4), and its program sees nothing.
    fn probe(&mut self, segment: &OutgoingSegment<'_>) -> Option<Vec<u8>> {
        let mut header = segment.header.clone();
        if header.sequence_number == self.request[1] {
            self.request[1] = self.request[1].wrapping_add(segment.payload.len() as u32);
        }
        (header.sequence_number, header.fin) = (self.request[0].wrapping_sub(1), false);
        (!segment.payload.is_empty()).then(|| segment.with(header, &[0]))
    }

    /// The error, if it can take the place of this segment of the server.
    fn answer(
        &mut self,
        segment: &OutgoingSegment<'_>,
        status: u16,
        is_handled: bool,
    ) -> Option<Vec<u8>> {
        let mut header = segment.header.clone();
        let is_due = match segment.payload {
            [] => !is_handled && !header.rst,
            _ if !is_handled => false,
            reply if let Some(stream) = self.stream => http2_headers(reply).any(|it| it == stream),
            // A status of 1xx precedes the real reply.
            reply => reply.starts_with(b"HTTP/1.") && reply.get(9).is_some_and(|it| *it != b'1'),
        };
        if !is_due {
            return None;
        }
        self.stage = ExchangeStage::Answered(header.acknowledgment_number);
        if !is_handled {
            header.acknowledgment_number = self.request[1];
        }
        (header.psh, header.fin) = (true, true);
        let reply = match self.stream {
            // Without a length, the end of the connection ends the empty body (RFC 9112, 6.3).
            None => format!("HTTP/1.1 {status} {}\r\n\r\n", reason_of(status)).into_bytes(),
            Some(stream) => http2_reply(stream, status),
        };
        Some(segment.with(header, &reply))
    }
}

/// Empty settings, with which a server must begin, and headers that end the stream. Their only field is
/// `:status`, as a literal that leaves the client's table alone (RFC 7541, 6.2.2).
fn http2_reply(stream: u32, status: u16) -> Vec<u8> {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const HEADERS: &[u8] = &[0, 0, 5, 1, 5];
    let digits = status.to_string();
    [
        SETTINGS,
        HEADERS,
        &stream.to_be_bytes(),
        &[8, 3],
        digits.as_bytes(),
    ]
    .concat()
}

const fn reason_of(status: u16) -> &'static str {
    match status {
        429 => "Too Many Requests",
        500 => "Internal Server Error",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        _ => "Error",
    }
}
