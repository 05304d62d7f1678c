//! The final output filter, which neutralizes terminal escape sequences and CI log commands.

use std::fmt::Write;

use super::is_hidden;

/// Escapes everything that a terminal or a CI runner would act on. Line feeds and tabs stay, and
/// nothing is cut.
///
/// - [Hidden characters](is_hidden), which include the start of every escape sequence.
/// - `::` at the start of a line, after any white space: a GitHub workflow command.
/// - `##[` anywhere, GitHub's older form, and its relatives such as `##vso[` and `##teamcity[`.
///
/// The escapes are JSON's `\uXXXX`, so a JSON document has the same value after this filter. Applying it
/// twice changes nothing more.
pub fn inert(text: &str) -> String {
    filter(text, false)
}

/// Like [`inert`], but keeps color (SGR) sequences. Use it only if the untrusted parts of `text`
/// were escaped before colors were added.
pub fn inert_colored(text: &str) -> String {
    filter(text, true)
}

fn filter(text: &str, keep_colors: bool) -> String {
    let mut safe = String::with_capacity(text.len());
    // The current line without color sequences.
    let mut line = String::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        if keep_colors && let Some(sequence) = color_sequence(rest) {
            safe.push_str(sequence);
            rest = &rest[sequence.len()..];
            continue;
        }
        rest = &rest[character.len_utf8()..];
        let is_active = match character {
            '\r' if rest.starts_with('\n') => continue,
            '\n' | '\t' => false,
            ':' => (line.strip_suffix(':')).is_some_and(|start| start.trim_end().is_empty()),
            '[' => (line.trim_end_matches(|c: char| c.is_ascii_alphabetic())).ends_with("##"),
            _ => is_hidden(character),
        };
        let start = safe.len();
        if is_active {
            let _ = write!(safe, "\\u{:04x}", u32::from(character));
        } else {
            safe.push(character);
        }
        match character {
            '\n' => line.clear(),
            _ => line.push_str(&safe[start..]),
        }
    }
    safe
}

/// The SGR sequence (ECMA-48 §8.3.117) at the start of `text`, if there is one.
fn color_sequence(text: &str) -> Option<&str> {
    let parameters = text.strip_prefix("\u{1b}[")?;
    let end = parameters.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
    let rest = end.strip_prefix('m')?;
    Some(&text[..text.len() - rest.len()])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::outcome::text::strategy::{assert_inert, seeded, text};

    #[test]
    fn commands_and_escape_sequences_become_visible() {
        for (active, shown) in [
            ("\u{1b}]0;t\u{7}", r"\u001b]0;t\u0007"),
            ("a\rb\r\n", "a\\u000db\n"),
            ("a\n \u{a0}::error::b", "a\n \u{a0}:\\u003aerror::b"),
            (
                "a ###[group] ##vso[task",
                r"a ###\u005bgroup] ##vso\u005btask",
            ),
        ] {
            assert_eq!(inert(active), shown);
        }
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        let ordinary = "## Title\n\tchaosrun::run::stopped [::1]:80 #[test] ✓ größe\n";
        assert_eq!(inert(ordinary), ordinary);
    }

    #[test]
    fn only_colors_survive_in_colored_text() {
        let shown = inert_colored("\u{1b}[1;31m::x\u{1b}[0m\u{1b}[2J");
        assert_eq!(shown, "\u{1b}[1;31m:\\u003ax\u{1b}[0m\\u001b[2J");
    }

    proptest! {
        #![proptest_config(seeded(512))]

        #[test]
        fn any_text_becomes_inert_in_one_pass(text in text()) {
            let safe = inert(&text);
            assert_inert(&safe);
            prop_assert_eq!(inert(&safe), safe);
        }

        #[test]
        fn json_keeps_its_value(key in text(), text in text()) {
            let value = serde_json::json!({ key: [text] });
            let read: serde_json::Value = serde_json::from_str(&inert(&format!("{value:#}"))).unwrap();
            prop_assert_eq!(read, value);
        }
    }
}
