//! The decoder of the client/server protocol of MySQL and MariaDB. Only the first packet of a reply is read.

use std::collections::BTreeMap;

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step};

const CLIENT_COMPRESS: u32 = 1 << 5;
const CLIENT_SSL: u32 = 1 << 11;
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
const COM_BINLOG_DUMP_GTID: u8 = 0x1e;

const MAX_STATEMENTS: usize = 256;

#[derive(Debug, Default)]
enum Awaited {
    #[default]
    Nothing,
    Login,
    Result,
    /// The ID of the statement with this query.
    Statement(Vec<u8>),
}

#[derive(Debug, Default)]
pub(super) struct MysqlDecoder {
    /// The client's capabilities, once it has sent them.
    capabilities: Option<u32>,
    awaited: Awaited,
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
        let (mut awaited, mut kind) = (Awaited::Result, MessageKind::Request);
        match payload {
            _ if sequence != 0 => return Step::Part(length),
            [] | [COM_QUIT | COM_STMT_CLOSE | COM_STMT_SEND_LONG_DATA, ..] => {
                return Step::Part(length);
            }
            // Without the ends of results, replies to pipelined commands cannot be told apart.
            _ if !matches!(self.awaited, Awaited::Nothing) => return Step::Opaque,
            [COM_BINLOG_DUMP | COM_BINLOG_DUMP_GTID, ..] => return Step::Opaque,
            [COM_QUERY, 0, 1, query @ ..] if capabilities & CLIENT_QUERY_ATTRIBUTES != 0 => {
                text.push(query)
            }
            [COM_QUERY, query @ ..] => text.push(query),
            [COM_STMT_PREPARE, query @ ..] => {
                text.push([b"prepare ", query].concat());
                (awaited, kind) = (Awaited::Statement(query.to_vec()), MessageKind::Handshake);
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
                text.push(format!("command {command:#04x}"));
                text.hide(rest);
            }
        }
        self.awaited = awaited;
        Step::End(length, kind)
    }

    fn reply(&mut self, length: usize, payload: &[u8], text: &mut MessageText) -> Step {
        match (std::mem::take(&mut self.awaited), payload) {
            (Awaited::Nothing, _) => return Step::Part(length),
            (_, [0xff, low, high, message @ ..]) => {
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
            (_, [0, rows @ 1..=250, ..]) => text.push(format!("OK, {rows} changed")),
            (_, [0, ..]) => text.push("OK"),
            (Awaited::Login, _) => {
                self.awaited = Awaited::Login;
                return Step::Part(length);
            }
            _ => text.push("a result set"),
        }
        Step::End(length, MessageKind::Reply)
    }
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
