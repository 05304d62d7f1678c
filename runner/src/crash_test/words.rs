//! The words of shell commands, as far as they can name files.

/// The characters that end a word of a command.
pub(super) const SEPARATORS: &str = " \t\r\n;|&()<>`'\"=";

/// A word with the text that leads up to it.
pub(crate) struct ShellWord<'a> {
    /// The separators before it.
    pub gap: &'a str,
    /// As it is written.
    pub text: &'a str,
    /// Without backslashes before spaces.
    pub name: String,
    pub previous: &'a str,
    /// Whether it follows `.` or `source` in the same command, perhaps after a substitution.
    pub is_in_source_command: bool,
}

impl ShellWord<'_> {
    /// Whether the shell reads its file as a script.
    pub fn is_sourced(&self) -> bool {
        self.is_in_source_command && [".", "source"].contains(&self.previous)
    }

    pub fn is_class_path(&self) -> bool {
        precedes_class_path(self.previous)
    }
}

pub(super) fn precedes_class_path(word: &str) -> bool {
    ["-cp", "-classpath", "--class-path"].contains(&word)
}

/// Splits a command, also inside quotes, which may hold another command. Quoted text with spaces is one word
/// if it `is_file`. The last word may be empty.
pub(crate) fn split(command: &str, is_file: impl Fn(&str) -> bool) -> Vec<ShellWord<'_>> {
    let is_separator = |letter: char| SEPARATORS.contains(letter);
    let mut words = Vec::new();
    let mut rest = command;
    let mut previous = "";
    let mut quote = None;
    while !rest.is_empty() {
        let (gap, after) = rest.split_at(rest.find(|it| !is_separator(it)).unwrap_or(rest.len()));
        // In `"$(dirname "$0")/a b"`, the quote that opened the word is further back.
        let earlier_quote = if gap == ")" { quote } else { None };
        quote = gap
            .chars()
            .rfind(|it| ['\'', '"'].contains(it))
            .or(earlier_quote);
        let quoted = quote
            .and_then(|it| after.find(it))
            .filter(|end| is_file(&after[..*end]));
        let mut ends = after.match_indices(is_separator);
        let plain = ends.find(|(at, letter)| *letter != " " || !after[..*at].ends_with('\\'));
        let (text, later) = after.split_at(quoted.or(plain.map(|it| it.0)).unwrap_or(after.len()));
        let was_in_source = words
            .last()
            .is_some_and(|it: &ShellWord<'_>| it.is_in_source_command);
        let is_in_source_command = (was_in_source || [".", "source"].contains(&previous))
            && !gap.contains(['\n', ';', '|', '&', '<', '>']);
        words.push(ShellWord {
            gap,
            text,
            name: text.replace("\\ ", " "),
            previous,
            is_in_source_command,
        });
        rest = later;
        previous = text;
    }
    words
}

/// `path` as a part of a shell word, whichever quotes are open after `before`. Within the argument of
/// `sh -c`, it is quoted for both shells.
pub(crate) fn quoted(path: &str, before: &str) -> String {
    let is_closed_by = |quote: &&str| shlex::split(&format!("{before}{quote}")).is_some();
    let open = ["", "'", "\""]
        .into_iter()
        .find(is_closed_by)
        .unwrap_or_default();
    let start = if open.is_empty() {
        None
    } else {
        before
            .rmatch_indices(open)
            .find(|(at, _)| shlex::split(&before[..*at]).is_some())
    };
    let path = &match start {
        Some((at, _)) if before[..at].trim_end().ends_with("sh -c") => {
            quoted(path, &before[at + 1..])
        }
        _ => path.to_owned(),
    };
    match shlex::try_quote(path) {
        Ok(word) if word != *path => format!("{open}{word}{open}"),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_a_space_is_one_word_and_no_text_is_lost() {
        let command = r#"'./a b.sh' x; ./a\ b.sh && sh -c "cat c" ; . lib "#;
        let words = split(command, |it| it == "./a b.sh");
        let names = Vec::from_iter(words.iter().map(|it| &*it.name));
        assert_eq!(
            names,
            [
                "./a b.sh", "x", "./a b.sh", "sh", "-c", "cat", "c", ".", "lib", ""
            ]
        );
        assert!(words[8].is_sourced() && !words[1].is_sourced());
        assert_eq!(
            String::from_iter(words.iter().flat_map(|it| [it.gap, it.text])),
            command
        );
    }
}
