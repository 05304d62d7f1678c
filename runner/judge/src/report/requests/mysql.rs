//! The decoder of the client/server protocol of MySQL and MariaDB. The rows of a result are skipped.

use std::collections::BTreeMap;

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step};

const CLIENT_COMPRESS: u32 = 1 << 5;
const CLIENT_SSL: u32 = 1 << 11;
const CLIENT_DEPRECATE_EOF: u32 = 1 << 24;
const CLIENT_ZSTD: u32 = 1 << 26;
const CLIENT_QUERY_ATTRIBUTES: u32 = 1 << 27;

const COM_QUIT: u8 = 0x01;
const COM_QUERY: u8 = 0x03;
const COM_PING: u8 = 0x0e;
const COM_BINLOG_DUMP: u8 = 0x12;
const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;
const COM_STMT_SEND_LONG_DATA: u8 = 0x18;
const COM_STMT_CLOSE: u8 = 0x19;
const COM_STMT_FETCH: u8 = 0x1c;
const COM_BINLOG_DUMP_GTID: u8 = 0x1e;

const SERVER_MORE_RESULTS_EXISTS: u16 = 0x8;
const SERVER_STATUS_CURSOR_EXISTS: u16 = 0x40;

/// A packet of this length is continued by the next.
const MAX_PACKET_BYTES: usize = 4 + 0xff_ffff;
const MAX_STATEMENTS: usize = 256;

#[derive(Debug, Default)]
enum Awaited {
    #[default]
    Nothing,
    Login,
    /// A reply of one packet.
    Status,
    Result,
    /// The EOF after the columns of a result set.
    Columns,
    Rows,
    /// The ID of the statement with this query.
    Statement(Vec<u8>),
}

#[derive(Debug, Default)]
pub(super) struct MysqlDecoder {
    /// The client's capabilities, once it has sent them.
    capabilities: Option<u32>,
    awaited: Awaited,
    /// Whether the last command can have several results.
    is_query: bool,
    /// Whether the server's next packet is the rest of the last.
    is_continued: bool,
    statements: BTreeMap<[u8; 4], Vec<u8>>,
}

impl MysqlDecoder {
    fn request(
        &mut self,
        length: usize,
        sequence: u8,
        payload: &[u8],
        text: &mut MessageText,
    ) -> Step {
        let Some(capabilities) = self.capabilities else {
            self.capabilities = payload.first_chunk().copied().map(u32::from_le_bytes);
            if self
                .capabilities
                .is_none_or(|it| it & (CLIENT_SSL | CLIENT_COMPRESS | CLIENT_ZSTD) != 0)
            {
                return Step::Opaque;
            }
            self.awaited = Awaited::Login;
            text.push("log in");
            return Step::End(length, MessageKind::Handshake);
        };
        let mut awaited = Awaited::Result;
        let mut kind = MessageKind::Request;
        match payload {
            _ if sequence != 0 => return Step::Part(length),
            [] | [COM_QUIT | COM_STMT_CLOSE | COM_STMT_SEND_LONG_DATA, ..] => {
                return Step::Part(length);
            }
            // Only one reply is awaited at a time.
            _ if !matches!(self.awaited, Awaited::Nothing) => return Step::Opaque,
            [COM_BINLOG_DUMP | COM_BINLOG_DUMP_GTID, ..] => return Step::Opaque,
            [COM_QUERY, 0, 1, query @ ..] if capabilities & CLIENT_QUERY_ATTRIBUTES != 0 => {
                text.push(query)
            }
            [COM_QUERY, query @ ..] => text.push(query),
            [COM_STMT_PREPARE, query @ ..] => {
                text.push([b"prepare ", query].concat());
                awaited = Awaited::Statement(query.to_vec());
                kind = MessageKind::Handshake;
            }
            [COM_STMT_EXECUTE, a, b, c, d, parameters @ ..] => {
                text.push(
                    self.statements
                        .get(&[*a, *b, *c, *d])
                        .map_or(&b"execute a statement"[..], Vec::as_slice),
                );
                text.hide(parameters);
            }
            [COM_PING] => text.push("ping"),
            [command, rest @ ..] => {
                awaited = if *command == COM_STMT_FETCH {
                    Awaited::Rows
                } else {
                    Awaited::Status
                };
                text.push(format!("command {command:#04x}"));
                text.hide(rest);
            }
        }
        self.is_query = matches!(awaited, Awaited::Result);
        self.awaited = awaited;
        Step::End(length, kind)
    }

    fn reply(&mut self, length: usize, payload: &[u8], text: &mut MessageText) -> Step {
        let has_eof = self
            .capabilities
            .is_some_and(|it| it & CLIENT_DEPRECATE_EOF == 0);
        let is_continued = std::mem::replace(&mut self.is_continued, length == MAX_PACKET_BYTES);
        let ends_list = payload.first() == Some(&0xfe) && length < MAX_PACKET_BYTES;
        let status = if ends_list && has_eof {
            eof_status(payload)
        } else {
            ok_status(payload)
        };
        match (std::mem::take(&mut self.awaited), payload) {
            (Awaited::Nothing, _) => return Step::Part(length),
            (awaited, _) if is_continued => return self.go_on(awaited, length),
            // MariaDB reports its progress in the form of an error.
            (awaited, [0xff, 0xff, 0xff, ..]) => return self.go_on(awaited, length),
            (_, [0xff, low, high, message @ ..]) => {
                *text = MessageText::default();
                text.push(format!("ERROR {}: ", u16::from_le_bytes([*low, *high])));
                // An SQL state of five characters follows `#`.
                text.push(
                    message
                        .strip_prefix(b"#")
                        .and_then(|it| it.get(5..))
                        .unwrap_or(message),
                );
                return Step::End(length, MessageKind::ErrorReply);
            }
            (Awaited::Statement(query), [0, a, b, c, d, ..]) => {
                if self.statements.len() >= MAX_STATEMENTS {
                    self.statements.pop_first();
                }
                self.statements.insert([*a, *b, *c, *d], query);
            }
            (Awaited::Columns, _) if ends_list && status & SERVER_STATUS_CURSOR_EXISTS == 0 => {
                return self.go_on(Awaited::Rows, length);
            }
            (Awaited::Columns | Awaited::Rows, _) if ends_list => {}
            (awaited @ (Awaited::Columns | Awaited::Rows), _) => {
                return self.go_on(awaited, length);
            }
            (_, [0, rows @ 1..=250, ..]) => text.word(format!("OK, {rows} changed")),
            (_, [0, ..]) => text.word("OK"),
            (Awaited::Login, _) => return self.go_on(Awaited::Login, length),
            // The server asks for the file of `LOAD DATA LOCAL`.
            (Awaited::Result, [0xfb, ..]) => return self.go_on(Awaited::Result, length),
            (Awaited::Result, _) => {
                text.word("a result set");
                return self.go_on(
                    if has_eof {
                        Awaited::Columns
                    } else {
                        Awaited::Rows
                    },
                    length,
                );
            }
            _ => text.word("a reply"),
        }
        match self.is_query && status & SERVER_MORE_RESULTS_EXISTS != 0 {
            true => self.go_on(Awaited::Result, length),
            false => Step::End(length, MessageKind::Reply),
        }
    }

    fn go_on(&mut self, awaited: Awaited, length: usize) -> Step {
        self.awaited = awaited;
        Step::Part(length)
    }
}

fn eof_status(payload: &[u8]) -> u16 {
    payload
        .get(3..)
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |it| u16::from_le_bytes(*it))
}

/// The status flags of an OK packet, which follow two integers of variable length.
fn ok_status(payload: &[u8]) -> u16 {
    let after_integer = |start: usize| match payload.get(start) {
        Some(0xfc) => start + 3,
        Some(0xfd) => start + 4,
        Some(0xfe) => start + 9,
        _ => start + 1,
    };
    let flags = payload.get(after_integer(after_integer(1))..);
    flags
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |it| u16::from_le_bytes(*it))
}

impl Decoder for MysqlDecoder {
    fn protocol(&self) -> &'static str {
        "MySQL"
    }

    fn decode(&mut self, side: Side, bytes: &[u8], text: &mut MessageText) -> Step {
        let Some(&[low, middle, high, sequence]) = bytes.first_chunk() else {
            return Step::Wait;
        };
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        let Some(payload) = text.unit(bytes, 4, length) else {
            return Step::Wait;
        };
        match side {
            Side::Client => self.request(4 + length, sequence, payload, text),
            Side::Server => self.reply(4 + length, payload, text),
        }
    }
}
