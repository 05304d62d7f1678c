//! Conversion of the output of common JSON writers to strict JSON.
//!
//! `NaN` and `Infinity` become strings. Invalid UTF-8, lone surrogates and unknown escapes are
//! spelled out instead of replaced, so that distinct values in a history stay distinct.

use std::fmt::Write;

/// The spellings of non-finite numbers, in lower case and without a sign.
const NOT_FINITE: [&str; 3] = ["nan", "inf", "infinity"];

/// The object as strict JSON without white space, if it has no other defects.
pub fn repair(object: &[u8]) -> String {
    let text = spell_out_invalid_bytes(object);
    let mut repaired = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c| !is_in_word(c)).unwrap_or(rest.len());
        if first == '"' {
            rest = copy_string(&rest[1..], &mut repaired);
        } else if word > 0 {
            copy_word(&rest[..word], &mut repaired);
            rest = &rest[word..];
        } else {
            if !first.is_ascii_whitespace() {
                repaired.push(first);
            }
            rest = &rest[first.len_utf8()..];
        }
    }
    repaired
}

fn spell_out_invalid_bytes(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '+' | '-' | '.')
}

/// Copies a number or a literal.
fn copy_word(word: &str, out: &mut String) {
    // Two words in a row must not become one.
    if out.ends_with(is_in_word) {
        out.push(' ');
    }
    let unsigned = word.trim_start_matches(['+', '-']);
    if NOT_FINITE
        .iter()
        .any(|name| name.eq_ignore_ascii_case(unsigned))
    {
        let _ = write!(out, "\"{word}\"");
    } else {
        out.push_str(word);
    }
}

/// Copies a string, given the text after its opening quote. Returns the text after its closing
/// quote.
fn copy_string<'a>(mut rest: &'a str, out: &mut String) -> &'a str {
    out.push('"');
    while let Some(at) = rest
        .bytes()
        .position(|byte| matches!(byte, b'"' | b'\\' | 0..b' '))
    {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let mut length = 1;
        match (rest.as_bytes()[0], escape_length(rest)) {
            (b'"', _) => {
                out.push('"');
                return &rest[1..];
            }
            (_, Some(escape)) => {
                length = escape;
                out.push_str(&rest[..length]);
            }
            (b'\\', None) => out.push_str("\\\\"),
            (control, None) => {
                let _ = write!(out, "\\u{control:04x}");
            }
        }
        rest = &rest[length..];
    }
    ""
}

/// The length of the valid escape at the start of a text (RFC 8259, section 7).
fn escape_length(text: &str) -> Option<usize> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16)
            .ok()
            .filter(|_| !digits.starts_with('+'))
    };
    match text.strip_prefix('\\')?.chars().next()? {
        '"' | '\\' | '/' | 'b' | 'f' | 'n' | 'r' | 't' => Some(2),
        _ => match unit(0)? {
            0xd800..0xdc00 => (0xdc00..0xe000).contains(&unit(6)?).then_some(12),
            0xdc00..0xe000 => None,
            _ => Some(6),
        },
    }
}
