//! The decoder of HTTP/1.0 and 1.1. The lengths of bodies follow RFC 9112, section 6.3.

use std::collections::VecDeque;

use httparse::{EMPTY_HEADER, Header, Status};

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step};

const MAX_HEADERS: usize = 128;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    Head,
    Body(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
}

#[derive(Debug, Default)]
pub(super) struct HttpDecoder {
    expected: [Expected; 2],
    /// For each request without a reply, whether its method is `HEAD`.
    is_head: VecDeque<bool>,
    is_error: bool,
}

/// The framing of the body that the headers announce.
fn framing(headers: &[Header<'_>]) -> Option<Expected> {
    let value = |name: &str| {
        let header = headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))?;
        Some(
            String::from_utf8_lossy(header.value)
                .trim()
                .to_ascii_lowercase(),
        )
    };
    match value("transfer-encoding") {
        Some(codings) if codings.ends_with("chunked") => Some(Expected::ChunkSize),
        Some(_) => None,
        None => value("content-length")?.parse().ok().map(Expected::Body),
    }
}

impl HttpDecoder {
    /// Decodes a head, and returns its length with what follows it. `None` asks for more bytes.
    fn head(
        &mut self,
        side: Side,
        bytes: &[u8],
        text: &mut MessageText,
    ) -> Result<Option<(usize, Expected)>, ()> {
        let mut headers = [EMPTY_HEADER; MAX_HEADERS];
        if side == Side::Client {
            let mut request = httparse::Request::new(&mut headers);
            let Status::Complete(length) = request.parse(bytes).map_err(drop)? else {
                return Ok(None);
            };
            let method = request
                .method
                .filter(|method| *method != "CONNECT")
                .ok_or(())?;
            text.push(format!("{method} {} ", request.path.unwrap_or_default()));
            self.is_head.push_back(method == "HEAD");
            return Ok(Some((
                length,
                framing(request.headers).unwrap_or(Expected::Body(0)),
            )));
        }
        let mut reply = httparse::Response::new(&mut headers);
        let Status::Complete(length) = reply.parse(bytes).map_err(drop)? else {
            return Ok(None);
        };
        let code = reply.code.filter(|code| *code != 101).ok_or(())?;
        if code < 200 {
            return Ok(Some((length, Expected::Head)));
        }
        text.push(format!("{code} {} ", reply.reason.unwrap_or_default()));
        self.is_error = code >= 400;
        let is_empty = self.is_head.pop_front() == Some(true) || [204, 304].contains(&code);
        let body = framing(reply.headers).unwrap_or(Expected::UntilClose);
        Ok(Some((
            length,
            if is_empty { Expected::Body(0) } else { body },
        )))
    }

    fn advance(
        &mut self,
        side: Side,
        bytes: &[u8],
        text: &mut MessageText,
    ) -> Result<Option<(usize, Expected)>, ()> {
        let mut body = |left: u64| {
            let taken = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            text.push(&bytes[..taken]);
            (taken, left - taken as u64)
        };
        let line = || Some(bytes.iter().position(|byte| *byte == b'\n')? + 1);
        Ok(match self.expected[side as usize] {
            Expected::Head => return self.head(side, bytes, text),
            Expected::UntilClose => Some((body(u64::MAX).0, Expected::UntilClose)),
            Expected::Body(left) => {
                Some(body(left)).map(|(taken, left)| (taken, Expected::Body(left)))
            }
            Expected::Chunk(left) => match body(left) {
                (taken, 0) => Some((taken, Expected::ChunkEnd)),
                (taken, left) => Some((taken, Expected::Chunk(left))),
            },
            Expected::ChunkSize => match httparse::parse_chunk_size(bytes).map_err(drop)? {
                Status::Partial => None,
                Status::Complete((length, 0)) => Some((length, Expected::Trailers)),
                Status::Complete((length, size)) => Some((length, Expected::Chunk(size))),
            },
            Expected::ChunkEnd => line().map(|length| (length, Expected::ChunkSize)),
            Expected::Trailers => line().map(|length| {
                (
                    length,
                    if length > 2 {
                        Expected::Trailers
                    } else {
                        Expected::Body(0)
                    },
                )
            }),
        })
    }

    const fn reply_kind(&self) -> MessageKind {
        if self.is_error {
            MessageKind::ErrorReply
        } else {
            MessageKind::Reply
        }
    }
}

impl Decoder for HttpDecoder {
    fn protocol(&self) -> &'static str {
        "HTTP"
    }

    fn decode(&mut self, side: Side, bytes: &[u8], text: &mut MessageText) -> Step {
        match self.advance(side, bytes, text) {
            Err(()) => Step::Opaque,
            Ok(None) => Step::Wait,
            Ok(Some((length, Expected::Body(0)))) => {
                self.expected[side as usize] = Expected::Head;
                Step::End(
                    length,
                    if side == Side::Client {
                        MessageKind::Request
                    } else {
                        self.reply_kind()
                    },
                )
            }
            Ok(Some((length, next))) => {
                self.expected[side as usize] = next;
                Step::Part(length)
            }
        }
    }

    fn may_reply_early(&self) -> bool {
        true
    }

    fn reply_at_close(&self) -> Option<MessageKind> {
        (self.expected[Side::Server as usize] == Expected::UntilClose).then(|| self.reply_kind())
    }
}
