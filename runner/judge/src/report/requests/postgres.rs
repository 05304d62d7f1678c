//! The decoder of PostgreSQL's protocol, version 3. A request ends with Query or Sync, and its reply with
//! `ReadyForQuery`.

use std::collections::BTreeMap;

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step};

/// The codes of `SSLRequest` and `GSSENCRequest`, which the server answers with one byte.
const ENCRYPTION_REQUESTS: [u32; 2] = [80_877_103, 80_877_104];
const MAX_STATEMENTS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct PostgresDecoder {
    has_started: bool,
    awaits_encryption: bool,
    is_error: bool,
    /// Whether the last request ended with Sync, and whether that was the one which a COPY makes the server
    /// ignore.
    was_synced: bool,
    is_copying: bool,
    /// The query of each prepared statement.
    statements: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn take<'b>(bytes: &mut &'b [u8], length: usize) -> Option<&'b [u8]> {
    bytes.split_off(..length)
}

fn take_u16(bytes: &mut &[u8]) -> Option<usize> {
    Some(u16::from_be_bytes(take(bytes, 2)?.try_into().ok()?).into())
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(take(bytes, 4)?.try_into().ok()?))
}

fn take_string<'b>(bytes: &mut &'b [u8]) -> &'b [u8] {
    let end = bytes
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(bytes.len());
    let string = &bytes[..end];
    *bytes = bytes.get(end + 1..).unwrap_or_default();
    string
}

/// Adds the values of a row or of a statement's parameters.
fn push_values(mut bytes: &[u8], text: &mut MessageText) -> Option<()> {
    let count = take_u16(&mut bytes).filter(|count| *count > 0)?;
    for index in 0..count {
        if index == 0 {
            text.word("(")
        } else {
            text.push(", ")
        }
        match take_u32(&mut bytes)? {
            u32::MAX => text.push("NULL"),
            length => match take(&mut bytes, length as usize)? {
                // A value in the binary format.
                value if value.iter().any(|byte| *byte < b'\t') => {
                    text.push("0x");
                    value
                        .iter()
                        .for_each(|byte| text.push(format!("{byte:02x}")));
                }
                value => text.push(value),
            },
        }
    }
    text.push(")");
    Some(())
}

impl PostgresDecoder {
    fn startup(&mut self, mut bytes: &[u8], text: &mut MessageText) -> Step {
        let (Some(length), Some(code)) = (take_u32(&mut bytes), take_u32(&mut bytes)) else {
            return Step::Wait;
        };
        if length == 8 && ENCRYPTION_REQUESTS.contains(&code) {
            self.awaits_encryption = true;
            text.push("start a session");
            return Step::End(8, MessageKind::Handshake);
        }
        if length < 8 || code >> 16 != 3 {
            return Step::Opaque;
        }
        self.has_started = true;
        text.push("log in");
        Step::End(length as usize, MessageKind::Handshake)
    }

    fn request(&mut self, tag: u8, mut body: &[u8], text: &mut MessageText) -> Option<MessageKind> {
        match tag {
            b'd' | b'c' | b'f' => {
                self.is_copying = self.was_synced && text.shown.is_empty();
                return None;
            }
            b'S' if std::mem::take(&mut self.is_copying) => return None,
            b'Q' => text.word(take_string(&mut body)),
            b'S' if text.shown.is_empty() => {
                text.push("prepare a statement");
                return Some(MessageKind::Handshake);
            }
            b'S' => {}
            b'P' => {
                if self.statements.len() >= MAX_STATEMENTS {
                    self.statements.pop_first();
                }
                self.statements.insert(
                    take_string(&mut body).to_vec(),
                    take_string(&mut body).to_vec(),
                );
                return None;
            }
            b'B' => {
                let _portal = take_string(&mut body);
                let name = take_string(&mut body);
                text.word(self.statements.get(name).map_or(name, Vec::as_slice));
                let formats = take_u16(&mut body)?;
                take(&mut body, 2 * formats)?;
                push_values(body, text);
                return None;
            }
            _ => return None,
        }
        Some(MessageKind::Request)
    }

    fn reply(&mut self, tag: u8, mut body: &[u8], text: &mut MessageText) -> Option<MessageKind> {
        match tag {
            b'D' => drop(push_values(body, text)),
            b'C' => text.word(take_string(&mut body)),
            b'E' => {
                *text = MessageText::default();
                let mut is_fatal = false;
                while let [field, value @ ..] = take_string(&mut body) {
                    match field {
                        b'V' => is_fatal = value != b"ERROR",
                        b'S' => {
                            // Poolers and old servers send only this field, which may be translated.
                            is_fatal |= value == b"FATAL" || value == b"PANIC";
                            text.push([value, b":"].concat());
                        }
                        b'M' => text.word(value),
                        _ => {}
                    }
                }
                self.is_error = !is_fatal;
                return is_fatal.then_some(MessageKind::ErrorReply);
            }
            b'Z' if std::mem::take(&mut self.is_error) => return Some(MessageKind::ErrorReply),
            b'Z' => return Some(MessageKind::Reply),
            _ => {}
        }
        None
    }
}

impl Decoder for PostgresDecoder {
    fn protocol(&self) -> &'static str {
        "PostgreSQL"
    }

    fn reply_at_close(&self) -> Option<MessageKind> {
        self.is_error.then_some(MessageKind::ErrorReply)
    }

    fn decode(&mut self, side: Side, bytes: &[u8], text: &mut MessageText) -> Step {
        if side == Side::Client && !self.has_started {
            return self.startup(bytes, text);
        }
        if side == Side::Server && std::mem::take(&mut self.awaits_encryption) {
            return if bytes[0] == b'N' {
                Step::End(1, MessageKind::Reply)
            } else {
                Step::Opaque
            };
        }
        let Some(length) = take_u32(&mut &bytes[1..]) else {
            return Step::Wait;
        };
        // `CopyBothResponse` starts replication.
        if length < 4 || (side, bytes[0]) == (Side::Server, b'W') {
            return Step::Opaque;
        }
        let Some(body) = text.unit(bytes, 5, length as usize - 4) else {
            return Step::Wait;
        };
        let kind = match side {
            Side::Client => self
                .request(bytes[0], body, text)
                .inspect(|_| self.was_synced = bytes[0] == b'S'),
            Side::Server => self.reply(bytes[0], body, text),
        };
        let length = 1 + length as usize;
        kind.map_or(Step::Part(length), |kind| Step::End(length, kind))
    }
}
