//! Rewrites the EDN that Clojure prints into the subset that the reader accepts, without moving any line.

/// The reader takes quadratic time for a number, and checkers compare none this long.
const MAX_NUMBER_BYTES: usize = 4096;

/// The character of the escape at the start of `text`, which follows a backslash, and the escape's length.
/// Returns `None` for the escapes that the reader knows, and for invalid ones.
fn escaped(text: &str) -> Option<(char, usize)> {
    let unit = |text: &str| {
        let digits = text
            .strip_prefix('u')?
            .get(..4)
            .filter(|it| !it.starts_with('+'))?;
        u16::from_str_radix(digits, 16).ok()
    };
    match text.bytes().next()? {
        b'b' => Some(('\u{8}', 1)),
        b'f' => Some(('\u{c}', 1)),
        b'u' => {
            let second = text
                .get(5..)
                .and_then(|rest| unit(rest.strip_prefix('\\')?));
            let character = char::decode_utf16([unit(text)?].into_iter().chain(second))
                .next()?
                .ok()?;
            Some((character, 6 * character.len_utf16() - 1))
        }
        _ => None,
    }
}

/// Copies the string at the start of `text`, which follows its opening quote. Returns what comes after it.
fn copy_string<'a>(mut text: &'a str, out: &mut String) -> &'a str {
    out.push('"');
    while let Some(at) = text.find(['"', '\\']) {
        out.push_str(&text[..at]);
        let rest = &text[at + 1..];
        if text[at..].starts_with('"') {
            out.push('"');
            return rest;
        }
        let length = match escaped(rest) {
            Some((special @ ('"' | '\\' | '\n' | '\r'), length)) => {
                out.extend(special.escape_default());
                length
            }
            Some((character, length)) => {
                out.push(character);
                length
            }
            None => {
                out.extend(text[at..].chars().take(2));
                rest.chars().next().map_or(0, char::len_utf8)
            }
        };
        text = &rest[length..];
    }
    out.push_str(text);
    ""
}

/// Resolves `\uXXXX`, `\b` and `\f` in strings, and turns `##Inf`, `##-Inf`, `##NaN`, vars and regular
/// expressions into strings.
///
/// # Errors
/// Returns the offset of a number that is too long.
pub(super) fn simplify(text: &str) -> Result<String, (usize, String)> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let ends_token = |c: char| c.is_whitespace() || "()[]{},;\"".contains(c);
    while let Some(first) = rest.chars().next() {
        // A regular expression has escapes of its own, and no checker reads it.
        if let Some(pattern) = rest.strip_prefix("#\"") {
            let mut copy = String::new();
            rest = copy_string(pattern, &mut copy);
            out.extend(["\"", &"\n".repeat(copy.matches('\n').count()), "\""]);
            continue;
        }
        let length = match first {
            '"' => {
                rest = copy_string(&rest[1..], &mut out);
                continue;
            }
            ';' => rest.find(['\n', '\r']).unwrap_or(rest.len()),
            // A character, which may be a quote.
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            _ if ends_token(first) => first.len_utf8(),
            _ => rest.find(ends_token).unwrap_or(rest.len()),
        };
        let (token, after) = rest.split_at(length);
        let is_number = token
            .trim_start_matches(['+', '-'])
            .starts_with(|c: char| c.is_ascii_digit());
        match token {
            _ if is_number && length > MAX_NUMBER_BYTES => {
                let why = format!("a number has more than {MAX_NUMBER_BYTES} digits");
                return Err((text.len() - rest.len(), why));
            }
            "##Inf" | "##-Inf" | "##NaN" => out.extend(["\"", token, "\""]),
            _ if token.starts_with("#'") => out.extend(["\"", &token.replace('\\', ""), "\""]),
            _ => out.push_str(token),
        }
        rest = after;
    }
    Ok(out)
}
