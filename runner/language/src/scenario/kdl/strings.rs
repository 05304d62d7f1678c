//! Checks of KDL string literals (escapes and multi-line indentation), and classification of bare
//! words, for syntax error messages.

use super::lexer::{is_newline, is_space};

/// An error inside a string literal. `at` and `len` give its byte range within the token.
pub(super) struct StringError {
    pub at: usize,
    pub len: usize,
    pub message: String,
    pub help: &'static str,
}

fn string_error(
    at: usize,
    len: usize,
    message: impl Into<String>,
    help: &'static str,
) -> Option<StringError> {
    Some(StringError {
        at,
        len,
        message: message.into(),
        help,
    })
}

/// Whether a quoted token uses triple quotes.
pub(super) fn is_multiline(token: &str) -> bool {
    let inner = token.trim_matches('#');
    inner.len() >= 6 && inner.starts_with("\"\"\"") && inner.ends_with("\"\"\"")
}

/// Returns the first error inside a quoted token.
pub(super) fn check_string(token: &str) -> Option<StringError> {
    let hashes = token.len() - token.trim_start_matches('#').len();
    let quotes = if is_multiline(token) { 3 } else { 1 };
    let base = hashes + quotes;
    let body = token.get(base..token.len().checked_sub(base)?)?;
    let escape = || (hashes == 0).then(|| escapes(body, base)).flatten();
    match quotes {
        1 => escape(),
        _ => indentation(body, hashes, base).or_else(escape),
    }
}

/// Returns the first invalid escape in `body`, which starts `base` bytes into its token.
fn escapes(body: &str, base: usize) -> Option<StringError> {
    let mut from = 0;
    while let Some(back) = body[from..].find('\\') {
        let at = from + back;
        let tail = &body[at + 1..];
        let c = tail.chars().next()?;
        from = at + 1 + c.len_utf8();
        match c {
            'n' | 'r' | 't' | 'b' | 'f' | 's' | '"' | '\\' => {}
            'u' if is_character(&tail[1..]) => {}
            'u' => {
                return string_error(
                    base + at,
                    2,
                    "`\\u` needs a code point in braces",
                    "e.g. `\\u{e9}` for é",
                );
            }
            c if is_space(c) || is_newline(c) => {}
            c => {
                return string_error(
                    base + at,
                    1 + c.len_utf8(),
                    format!("unknown escape `\\{c}`"),
                    "write `\\\\` for a backslash, or use a raw string: #\"...\"#",
                );
            }
        }
    }
    None
}

/// Whether `text` begins with a valid code point in braces, such as `{e9}`.
fn is_character(text: &str) -> bool {
    let digits = text.strip_prefix('{').and_then(|t| t.split_once('}'));
    digits.is_some_and(|(digits, _)| {
        (1..=6).contains(&digits.len())
            && digits.bytes().all(|b| b.is_ascii_hexdigit())
            && u32::from_str_radix(digits, 16).is_ok_and(|n| char::from_u32(n).is_some())
    })
}

/// Checks the layout of a multi-line string, whose closing line's indentation is removed from every
/// line.
fn indentation(body: &str, hashes: usize, base: usize) -> Option<StringError> {
    let body = body.replace("\r\n", "\n").replace(is_newline, "\n");
    let Some(lines) = body.strip_prefix('\n') else {
        return string_error(
            0,
            base,
            "text on the same line as the opening `\"\"\"`",
            "nothing may follow `\"\"\"` on its line, not even a space; use `\"` for a \
             single-line string",
        );
    };
    // KDL removes escaped line breaks before it checks the indentation.
    let lines = if hashes == 0 {
        join_escaped_breaks(lines)
    } else {
        lines.to_owned()
    };
    let (content, indent) = lines.rsplit_once('\n').unwrap_or(("", &lines));
    if !indent.chars().all(is_space) {
        return string_error(
            0,
            base,
            "text on the same line as the closing `\"\"\"`",
            "put the closing `\"\"\"` on its own line; its indentation is removed from every line",
        );
    }
    let bad = |line: &str| !line.chars().all(is_space) && !line.starts_with(indent);
    if lines.contains('\n') && content.split('\n').any(bad) {
        return string_error(
            0,
            base,
            "a line of this string is indented less than its closing `\"\"\"`",
            "indent every line at least as much as the closing `\"\"\"`, with the same whitespace",
        );
    }
    None
}

fn join_escaped_breaks(text: &str) -> String {
    let blank = |c| is_space(c) || is_newline(c);
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(back) = rest.find('\\') {
        out.push_str(&rest[..back]);
        let tail = &rest[back + 1..];
        let blanks = tail.len() - tail.trim_start_matches(blank).len();
        if blanks > 0 {
            rest = &tail[blanks..];
        } else {
            let len = tail.chars().next().map_or(0, char::len_utf8);
            out.push('\\');
            out.push_str(&tail[..len]);
            rest = &tail[len..];
        }
    }
    out.push_str(rest);
    out
}

/// The class of an unquoted word.
#[derive(Debug, PartialEq)]
pub(super) enum WordClass {
    /// A keyword or a number.
    Value,
    /// An unquoted string.
    Identifier,
    /// A keyword without the `#` that KDL 2 requires, such as `true`.
    Bare,
    /// An unknown keyword, such as `#yes`.
    UnknownKeyword,
    /// A word that starts like a number but is not one, such as `5s`. It needs quotes.
    AlmostNumber,
}

/// The keywords of KDL.
pub(super) const KEYWORDS: [&str; 6] = ["#true", "#false", "#null", "#inf", "#-inf", "#nan"];

/// Classifies an unquoted word.
pub(super) fn classify_word(text: &str) -> WordClass {
    if text.starts_with('#') {
        return match KEYWORDS.contains(&text) {
            true => WordClass::Value,
            false => WordClass::UnknownKeyword,
        };
    }
    if KEYWORDS.iter().any(|keyword| keyword[1..] == *text) {
        return WordClass::Bare;
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let plain = unsigned.strip_prefix('.').unwrap_or(unsigned);
    if !plain.starts_with(|c: char| c.is_ascii_digit()) {
        return WordClass::Identifier;
    }
    match is_number(unsigned) {
        true => WordClass::Value,
        false => WordClass::AlmostNumber,
    }
}

fn is_number(text: &str) -> bool {
    let digits = |text: &str, radix| {
        text.starts_with(|c: char| c.is_digit(radix))
            && text.chars().all(|c| c.is_digit(radix) || c == '_')
    };
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(rest) = text.strip_prefix(prefix) {
            return digits(rest, radix);
        }
    }
    // integer ('.' integer)? (('e' | 'E') sign? integer)?
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((m, e)) => (m, Some(e.strip_prefix(['+', '-']).unwrap_or(e))),
        None => (text, None),
    };
    let (whole, fraction) = match mantissa.split_once('.') {
        Some((w, f)) => (w, Some(f)),
        None => (mantissa, None),
    };
    let integer = |text| digits(text, 10);
    integer(whole) && fraction.is_none_or(integer) && exponent.is_none_or(integer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_in_strings_are_found() {
        for good in [
            r#""a\n\u{e9}\s\"""#,
            "\"a\\   \n  b\"",
            "#\"a\\q\"#",
            "\"\"\"\n    one\n      two\n\n    \"\"\"",
            "\"\"\"\n\"\"\"",
            "#\"\"\"\n a\\q\n \"\"\"#",
        ] {
            assert!(check_string(good).is_none(), "{good}");
        }
        for bad in [
            r#""\q""#,
            "\"\\u{110000}\"",
            "\"\"\"\n  a\n b\n  \"\"\"",
            "\"\"\"a\n\"\"\"",
            "\"\"\"\na\"\"\"",
            "\"\"\"\n\\q\n\"\"\"",
        ] {
            assert!(check_string(bad).is_some(), "{bad}");
        }
    }

    #[test]
    fn bare_words_are_classified() {
        for value in [
            "1_000",
            "-0x1F",
            "99999999999999999999",
            "1.5e3",
            "#-inf",
            "0b1_0",
        ] {
            assert_eq!(classify_word(value), WordClass::Value, "{value}");
        }
        for mistake in ["5s", "0x", "1._5", "1e", ".5", "0b2", "-5x"] {
            assert_eq!(classify_word(mistake), WordClass::AlmostNumber, "{mistake}");
        }
        for name in ["n1", "-", "+", ".", "-.a", "é"] {
            assert_eq!(classify_word(name), WordClass::Identifier, "{name}");
        }
        assert_eq!(classify_word("-inf"), WordClass::Bare);
        assert_eq!(classify_word("#yes"), WordClass::UnknownKeyword);
    }
}
