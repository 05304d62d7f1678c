//! The decoder of RESP2 and RESP3. It counts outstanding elements instead of recursing, because guests choose
//! how deeply they nest.

use super::decoder::{Decoder, MessageKind, MessageText, Side, Step};

/// After these commands, the server sends messages that answer no request.
const STREAMING: [&str; 6] = [
    "MONITOR",
    "PSUBSCRIBE",
    "PSYNC",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "SYNC",
];
const HANDSHAKES: [&str; 3] = ["AUTH", "HELLO", "SELECT"];

#[derive(Debug, Default)]
pub(super) struct RedisDecoder {
    /// For each side, the number of elements that its current message still lacks, and that message's kind.
    open: [Option<(u64, MessageKind)>; 2],
}

/// The kind of a request by its first element, or `None` if it starts a stream.
fn kind_of_command(name: &[u8]) -> Option<MessageKind> {
    let is_among = |names: &[&str]| {
        names
            .iter()
            .any(|it| it.as_bytes().eq_ignore_ascii_case(name))
    };
    match () {
        () if is_among(&STREAMING) => None,
        () if is_among(&HANDSHAKES) => Some(MessageKind::Handshake),
        () if is_among(&["CLIENT"]) => Some(MessageKind::Optional),
        () => Some(MessageKind::Request),
    }
}

impl Decoder for RedisDecoder {
    fn protocol(&self) -> &'static str {
        "Redis"
    }

    fn decode(&mut self, side: Side, bytes: &[u8], text: &mut MessageText) -> Step {
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
            return Step::Wait;
        };
        let [tag, line @ .., b'\r'] = &bytes[..end] else {
            return Step::Opaque;
        };
        let (lacking, mut kind) = self.open[side as usize].unwrap_or(match (side, tag) {
            (Side::Client, _) => (1, MessageKind::Request),
            (_, b'-' | b'!') => (1, MessageKind::ErrorReply),
            (_, b'>') => (1, MessageKind::Unsolicited),
            _ => (1, MessageKind::Reply),
        });
        let number = str::from_utf8(line)
            .ok()
            .and_then(|it| it.parse::<u32>().ok());
        let (mut length, mut added) = (end + 1, 0);
        match (tag, number) {
            (b'$' | b'*', None) if line == b"-1" => text.word("nil"),
            (b'_', _) => text.word("nil"),
            (b'+' | b'-' | b':' | b',' | b'#' | b'(', _) => text.word(line),
            (b'*' | b'~' | b'>', Some(count)) => added = u64::from(count),
            (b'%', Some(count)) => added = 2 * u64::from(count),
            (b'|', Some(count)) => added = 2 * u64::from(count) + 1,
            (b'$' | b'!' | b'=', Some(size)) => {
                let Some(value) = text.unit(bytes, length, size as usize) else {
                    return Step::Wait;
                };
                length += size as usize + 2;
                if side == Side::Client && text.shown.is_empty() {
                    let Some(named) = kind_of_command(value) else {
                        return Step::Opaque;
                    };
                    kind = named;
                    text.push(value);
                } else if kind != MessageKind::Handshake {
                    // The arguments of a handshake include passwords.
                    text.word(value);
                }
            }
            _ => return Step::Opaque,
        }
        let lacking = (lacking - 1).saturating_add(added);
        self.open[side as usize] = (lacking > 0).then_some((lacking, kind));
        if lacking > 0 {
            Step::Part(length)
        } else {
            Step::End(length, kind)
        }
    }
}
