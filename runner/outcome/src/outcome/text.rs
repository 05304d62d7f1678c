//! Sanitizers for untrusted text, such as guest output and file names.
//!
//! A guest controls its console and its assertion messages, so any such string can contain escape
//! sequences, invalid UTF-8, characters that XML forbids, or a gigabyte on one line. These
//! functions bound the length and replace control characters with visible escapes.

mod inert;

#[cfg(test)]
pub(crate) mod strategy;

pub use inert::{inert, inert_colored};

/// Maximum length of a line in a report, in characters.
pub const MAX_LINE_CHARS: usize = 400;
/// Maximum size of a text block in a report, in bytes.
pub const MAX_BLOCK_BYTES: usize = 64 * 1024;
/// Maximum number of lines of a text block in a report.
pub const MAX_BLOCK_LINES: usize = 400;

/// Sanitizes `text` into one line, truncated after `max_chars` characters.
///
/// Terminal escape sequences are removed, line breaks become `⏎`, tabs become spaces, and every
/// other control or bidi character is written as `\u{…}`.
pub fn line(text: &str, max_chars: usize) -> String {
    if text.len() <= max_chars && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.to_owned();
    }
    let mut safe = String::new();
    let mut shown = 0;
    let plain = without_escapes(
        text.trim_end_matches(['\r', '\n']),
        max_chars.saturating_mul(8),
    );
    for character in plain.chars() {
        if shown >= max_chars {
            safe.push('…');
            break;
        }
        shown += push_visible(&mut safe, character);
    }
    safe
}

/// Calls [`line()`] with [`MAX_LINE_CHARS`].
pub fn short_line(text: &str) -> String {
    line(text, MAX_LINE_CHARS)
}

/// Sanitizes multi-line text. Like [`line()`], but keeps line breaks and bounds both lines and
/// bytes.
pub fn block(text: &str) -> String {
    let mut safe = String::new();
    let mut lines = text.lines();
    for (count, source) in lines.by_ref().enumerate() {
        if count >= MAX_BLOCK_LINES || safe.len() >= MAX_BLOCK_BYTES {
            safe.push_str("… (truncated)\n");
            break;
        }
        safe.push_str(&line(source, MAX_LINE_CHARS));
        safe.push('\n');
    }
    safe.truncate(safe.trim_end_matches('\n').len());
    safe
}

/// Truncates `text` to `max_bytes` at a character boundary, and appends the number of omitted
/// bytes.
pub fn clip(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(max_bytes);
    format!("{}… ({} more bytes)", &text[..end], text.len() - end)
}

/// Truncates `text` in place to `max_bytes` at a character boundary, and appends an ellipsis if it
/// was longer.
pub fn cut(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes));
        text.push('…');
    }
}

/// Appends a visible form of `character` and returns its length in characters.
fn push_visible(safe: &mut String, character: char) -> usize {
    match character {
        '\n' => safe.push('⏎'),
        '\r' => return 0,
        '\t' => safe.push(' '),
        _ if is_hidden(character) => {
            let escaped = format!("\\u{{{:x}}}", character as u32);
            safe.push_str(&escaped);
            return escaped.len();
        }
        _ => safe.push(character),
    }
    1
}

pub use chaosrun_language::scenario::print::is_hidden;

/// Removes terminal escape sequences (ECMA-48 §5.4 CSI, and OSC, DCS, SOS, PM and APC strings).
/// Stops once the result exceeds `max_chars` characters.
// Every console line passes here, so it is compiled with its optimized caller.
#[inline]
pub fn without_escapes(text: &str, max_chars: usize) -> String {
    let mut plain = String::new();
    let mut kept = 0;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        if kept > max_chars {
            break;
        }
        match character {
            '\u{1b}' => match characters.next() {
                Some('[') => skip_control_sequence(&mut characters),
                Some(']' | 'P' | 'X' | '^' | '_') => skip_control_string(&mut characters),
                _ => {}
            },
            '\u{9b}' => skip_control_sequence(&mut characters),
            '\u{9d}' | '\u{90}' => skip_control_string(&mut characters),
            _ => {
                plain.push(character);
                kept += 1;
            }
        }
    }
    plain
}

type PeekableChars<'a> = std::iter::Peekable<std::str::Chars<'a>>;

/// Skips the parameters and final byte of a control sequence. Stops at any other character, so that
/// an unterminated sequence cannot hide the text after it.
fn skip_control_sequence(characters: &mut PeekableChars<'_>) {
    while let Some(&next) = characters.peek() {
        if !('\u{20}'..='\u{7e}').contains(&next) {
            return;
        }
        characters.next();
        if next >= '\u{40}' {
            return;
        }
    }
}

/// Skips a control string up to its terminator (BEL or ST). The limit of 256 characters keeps an
/// unterminated string from swallowing the rest of the console.
fn skip_control_string(characters: &mut PeekableChars<'_>) {
    for _ in 0..256 {
        match characters.next() {
            Some('\u{1b}') => {
                characters.next_if_eq(&'\\');
                return;
            }
            Some('\u{07}' | '\u{9c}') | None => return,
            Some(_) => {}
        }
    }
}

/// Quotes an argument list for a POSIX shell, so that it can be pasted as one line.
pub fn shell_line<S: AsRef<str>>(arguments: &[S]) -> String {
    let quoted: Vec<String> = arguments
        .iter()
        .map(|word| shell_word(word.as_ref()))
        .collect();
    quoted.join(" ")
}

/// A path as an argument of a command. One that starts with a dash would be taken for an option.
pub fn path_argument(path: impl AsRef<std::path::Path>) -> String {
    let path = path.as_ref().to_string_lossy();
    match path.starts_with('-') {
        true => format!("./{path}"),
        false => path.into_owned(),
    }
}

/// Quotes one word for a POSIX shell, unless it needs no quoting.
///
/// Hidden characters and CI command markers use the `$'…'` form. Reports then never have to escape
/// a command, which would change its arguments.
fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    let has_marker = word.contains("[[") || (word.contains("##") && word.contains('['));
    if !has_marker && !word.chars().any(is_hidden) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let mut quoted = String::from("$'");
    for character in word.chars() {
        // Avoid `\'`: in a shell without `$'…'`, such as dash, it would close the quote.
        if matches!(character, '\'' | '\\' | '[') || is_hidden(character) {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                quoted.push_str(&format!("\\{byte:03o}"));
            }
        } else {
            quoted.push(character);
        }
    }
    quoted.push('\'');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn escape_sequences_disappear_and_the_text_stays() {
        assert_eq!(
            short_line("\u{1b}[31mred\u{1b}[0m \u{1b}]0;title\u{7}end"),
            "red end"
        );
        assert_eq!(short_line("\u{1b}[31"), "");
        assert_eq!(short_line("a\u{1b}[3\nb"), "a⏎b");
    }

    #[test]
    fn control_and_direction_characters_become_visible() {
        assert_eq!(
            short_line("a\u{0}b\u{202e}c\u{8}"),
            "a\\u{0}b\\u{202e}c\\u{8}"
        );
    }

    #[test]
    fn a_huge_line_is_cut_with_a_mark() {
        let cut = line(&"x".repeat(10_000_000), 10);
        assert_eq!(cut, "xxxxxxxxxx…");
    }

    #[test]
    fn a_clip_keeps_whole_characters() {
        assert_eq!(clip("äöü", 3), "ä… (4 more bytes)");
        assert_eq!(clip("äöü", 6), "äöü");
    }

    #[test]
    fn a_block_is_bounded_in_lines() {
        let many = "line\n".repeat(100_000);
        assert_eq!(block(&many).lines().count(), MAX_BLOCK_LINES + 1);
    }

    #[test]
    fn shell_words_are_quoted_only_where_they_must_be() {
        let line = shell_line(&["chaosrun", "a b.kdl", "it's", "", "--seed=7", "x\ny"]);
        assert_eq!(line, r"chaosrun 'a b.kdl' 'it'\''s' '' --seed=7 $'x\012y'");
    }

    /// The arguments that `shell` passes to a command for each of the quoted `words`.
    fn arguments_in(shell: &str, words: &[String]) -> Vec<String> {
        let script = format!("printf '%s\\0' {}", shell_line(words));
        let mut command = std::process::Command::new(shell);
        let output = command.args(["-c", &script]).output().unwrap();
        assert!(output.status.success(), "{script}");
        let printed = String::from_utf8_lossy(&output.stdout);
        printed.split_terminator('\0').map(str::to_owned).collect()
    }

    proptest! {
        #![proptest_config(strategy::seeded(256))]

        #[test]
        fn a_safe_line_never_holds_a_control_character(text in strategy::text(), max in 0usize..200) {
            let safe = line(&text, max);
            prop_assert!(!safe.chars().any(is_hidden));
            prop_assert!(safe.chars().count() <= max + 12);
        }
    }

    proptest! {
        #![proptest_config(strategy::seeded(8))]

        #[test]
        fn printed_commands_pass_any_text_as_one_argument(
            words in prop::collection::vec(strategy::text(), 1..40),
        ) {
            // An argument cannot contain NUL.
            let words: Vec<String> = words.iter().map(|word| word.replace('\0', "")).collect();
            prop_assert_eq!(&arguments_in("bash", &words), &words);
            // A shell without `$'…'` gets other bytes, but still one argument for each word.
            prop_assert_eq!(arguments_in("sh", &words).len(), words.len());
            let command = format!("chaosrun {}", shell_line(&words));
            prop_assert_eq!(&inert(&line(&command, usize::MAX)), &command);
            prop_assert!(!command.contains("[["));
        }
    }
}
