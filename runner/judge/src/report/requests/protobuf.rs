//! Shows a message of Protocol Buffers without its schema, as in `{1: "key", 2: 7}`.

use crate::outcome::time::counted;

const MAX_DEPTH: usize = 4;
const MAX_FIELDS: usize = 16;
const MAX_STRING_CHARS: usize = 60;

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;
const FIXED_32: u64 = 5;

pub(super) fn describe(bytes: &[u8]) -> String {
    message(bytes, 0).unwrap_or_else(|| size(bytes))
}

fn size(bytes: &[u8]) -> String {
    counted(bytes.len() as u64, "byte", "bytes")
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = 1 + bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let groups = bytes.split_off(..length)?.iter().rev();
    Some(groups.fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

/// Returns `None` if the bytes are no message.
fn message(mut bytes: &[u8], depth: usize) -> Option<String> {
    let mut fields = Vec::new();
    while !bytes.is_empty() && fields.len() < MAX_FIELDS {
        let tag = take_varint(&mut bytes).filter(|tag| tag >> 3 > 0)?;
        let value = match tag & 7 {
            VARINT => take_varint(&mut bytes)?.to_string(),
            FIXED_64 => u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?).to_string(),
            FIXED_32 => u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).to_string(),
            BYTES => {
                let length = usize::try_from(take_varint(&mut bytes)?).ok()?;
                // Only the start of a long message has been read.
                let available = if depth == 0 {
                    length.min(bytes.len())
                } else {
                    length
                };
                text_or_message(bytes.split_off(..available)?, depth + 1)
            }
            _ => return None,
        };
        fields.push(format!("{}: {value}", tag >> 3));
    }
    let more = if bytes.is_empty() { "" } else { ", …" };
    Some(format!("{{{}{more}}}", fields.join(", ")))
}

/// The wire format does not say which of the two a field is.
fn text_or_message(bytes: &[u8], depth: usize) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => format!("\"{text:.MAX_STRING_CHARS$}\""),
        _ if depth < MAX_DEPTH
            && let Some(nested) = message(bytes, depth) =>
        {
            nested
        }
        _ => size(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_shown_by_number() {
        assert_eq!(
            describe(b"\x0a\x03key\x10\x96\x01\x1a\x02\x08\x07"),
            r#"{1: "key", 2: 150, 3: {1: 7}}"#
        );
        assert_eq!(describe(b"\x0a\x02\xff\xff"), "{1: 2 bytes}");
        assert_eq!(describe(b"\x0b"), "1 byte");
    }
}
