//! A lossless tokenizer for KDL.
//!
//! It does not validate or interpret the text; the `kdl` crate does that. The tokens are used to
//! bound the crate's input, to format files, and to explain syntax errors.

use super::strings::KEYWORDS;

/// The kind of a KDL token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KdlTokenKind {
    /// Whitespace between tokens.
    Space,
    /// A line break.
    Newline,
    /// `// ...` up to the end of the line.
    LineComment,
    /// `/* ... */`, which nests.
    BlockComment,
    /// `/-`, which comments out the next item.
    Slashdash,
    /// `\` and the line break after it.
    Continuation,
    /// `{`
    Open,
    /// `}`
    Close,
    /// `(`
    ParenOpen,
    /// `)`
    ParenClose,
    /// `;`
    Semicolon,
    /// `=`
    Equals,
    /// A quoted string of any form, e.g. `"a"`, `#"a"#`, `"""`.
    Quoted,
    /// An identifier, number or keyword; the parser decides which.
    Word,
    /// A character that is invalid outside a string, or a comment that begins with `#`.
    Illegal,
    /// An unterminated string or comment.
    Unterminated,
}

/// A token with its byte range in the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KdlToken {
    pub kind: KdlTokenKind,
    pub start: usize,
    pub end: usize,
}

/// Whether `c` is a line break in KDL. CRLF counts as one break.
pub(super) fn is_newline(c: char) -> bool {
    matches!(
        c,
        '\r' | '\n' | '\u{85}' | '\u{b}' | '\u{c}' | '\u{2028}' | '\u{2029}'
    )
}

/// Whether `c` is whitespace in KDL.
pub(super) fn is_space(c: char) -> bool {
    matches!(
        c,
        '\t' | ' ' | '\u{a0}' | '\u{1680}' | '\u{2000}'
            ..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}'
    )
}

/// Whether KDL forbids the character everywhere, even in strings and comments.
pub(super) fn is_disallowed(c: char) -> bool {
    matches!(c, '\0'..='\u{8}' | '\u{e}'..='\u{1f}' | '\u{7f}')
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(c, '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn is_word(c: char) -> bool {
    !is_space(c)
        && !is_newline(c)
        && !is_disallowed(c)
        && !matches!(
            c,
            '\\' | '/' | '(' | ')' | '{' | '}' | ';' | '[' | ']' | '"' | '=' | '#'
        )
}

/// Splits the text into tokens that cover every byte. A leading byte order mark counts as
/// whitespace.
pub(super) fn tokens(text: &str) -> Vec<KdlToken> {
    let mut lexer = KdlLexer {
        text,
        at: 0,
        no_plain: false,
        no_raw: usize::MAX,
    };
    let mut out = Vec::with_capacity(text.len() / 4);
    if text.starts_with('\u{feff}') {
        lexer.at = 3;
        out.push(KdlToken {
            kind: KdlTokenKind::Space,
            start: 0,
            end: 3,
        });
    }
    while let Some(c) = lexer.peek() {
        let start = lexer.at;
        let kind = lexer.next_kind(c);
        out.push(KdlToken {
            kind,
            start,
            end: lexer.at,
        });
    }
    out
}

struct KdlLexer<'a> {
    text: &'a str,
    at: usize,
    /// Set once a search has found no closing `"""` in the rest of the text, so that the search is
    /// not repeated.
    no_plain: bool,
    /// The same for raw strings: those with at least this many `#` are known to be unterminated.
    no_raw: usize,
}

impl KdlLexer<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn skip_while(&mut self, test: impl Fn(char) -> bool) {
        let rest = self.rest();
        self.at += rest.find(|c| !test(c)).unwrap_or(rest.len());
    }

    fn take(&mut self, bytes: usize, kind: KdlTokenKind) -> KdlTokenKind {
        self.at += bytes;
        kind
    }

    fn next_kind(&mut self, c: char) -> KdlTokenKind {
        match c {
            '{' => self.take(1, KdlTokenKind::Open),
            '}' => self.take(1, KdlTokenKind::Close),
            '(' => self.take(1, KdlTokenKind::ParenOpen),
            ')' => self.take(1, KdlTokenKind::ParenClose),
            ';' => self.take(1, KdlTokenKind::Semicolon),
            '=' => self.take(1, KdlTokenKind::Equals),
            '"' => self.quoted(0),
            '#' => self.hash(),
            '/' => self.slash(),
            '\\' => self.continuation(),
            _ if is_newline(c) => self.newline(c),
            _ if is_space(c) => {
                self.skip_while(is_space);
                KdlTokenKind::Space
            }
            _ if is_word(c) => {
                self.skip_while(is_word);
                KdlTokenKind::Word
            }
            _ => self.take(c.len_utf8(), KdlTokenKind::Illegal),
        }
    }

    fn newline(&mut self, c: char) -> KdlTokenKind {
        let len = if self.rest().starts_with("\r\n") {
            2
        } else {
            c.len_utf8()
        };
        self.take(len, KdlTokenKind::Newline)
    }

    fn slash(&mut self) -> KdlTokenKind {
        let rest = self.rest();
        if rest.starts_with("/-") {
            return self.take(2, KdlTokenKind::Slashdash);
        }
        if rest.starts_with("//") {
            self.skip_while(|c| !is_newline(c));
            return KdlTokenKind::LineComment;
        }
        if rest.starts_with("/*") {
            return self.block_comment();
        }
        self.take(1, KdlTokenKind::Illegal)
    }

    fn block_comment(&mut self) -> KdlTokenKind {
        let bytes = self.text.as_bytes();
        let (mut depth, mut at) = (0usize, self.at);
        while at < bytes.len() {
            match &bytes[at..(at + 2).min(bytes.len())] {
                b"/*" => {
                    depth += 1;
                    at += 2;
                }
                b"*/" => {
                    depth -= 1;
                    at += 2;
                    if depth == 0 {
                        self.at = at;
                        return KdlTokenKind::BlockComment;
                    }
                }
                _ => at += 1,
            }
        }
        self.at = bytes.len();
        KdlTokenKind::Unterminated
    }

    /// Scans `\`, optional whitespace and comments, and then a line break or the end of the text.
    fn continuation(&mut self) -> KdlTokenKind {
        let from = self.at;
        self.at += 1;
        loop {
            self.skip_while(is_space);
            let rest = self.rest();
            if rest.starts_with("/*") {
                if self.block_comment() == KdlTokenKind::Unterminated {
                    return KdlTokenKind::Unterminated;
                }
            } else if rest.starts_with("//") {
                self.skip_while(|c| !is_newline(c));
            } else {
                break;
            }
        }
        match self.peek() {
            None => KdlTokenKind::Continuation,
            Some(c) if is_newline(c) => {
                self.newline(c);
                KdlTokenKind::Continuation
            }
            Some(_) => {
                self.at = from;
                self.take(1, KdlTokenKind::Illegal)
            }
        }
    }

    /// Scans a keyword such as `#true`, a raw string, or a shell-style comment.
    fn hash(&mut self) -> KdlTokenKind {
        let rest = self.rest();
        let hashes = rest.len() - rest.trim_start_matches('#').len();
        if rest[hashes..].starts_with('"') {
            self.at += hashes;
            return self.quoted(hashes);
        }
        let start = self.at;
        self.at += 1;
        self.skip_while(is_word);
        let word = &self.text[start..self.at];
        let before = self.text[..start].trim_end_matches(is_space);
        let begins_line = before.is_empty() || before.ends_with(is_newline);
        if word == "#" || begins_line && !KEYWORDS.contains(&word) {
            self.skip_while(|c| !is_newline(c));
            return KdlTokenKind::Illegal;
        }
        KdlTokenKind::Word
    }

    /// Scans a string from its opening quote. `hashes` is the number of `#` of a raw string.
    fn quoted(&mut self, hashes: usize) -> KdlTokenKind {
        let multi = self.rest().starts_with("\"\"\"");
        // `""` is an empty string, and `"""` begins a multi-line string.
        let quotes = if multi { 3 } else { 1 };
        let close = format!("{}{}", "\"".repeat(quotes), "#".repeat(hashes));
        self.at += quotes;
        let start = self.at;
        if multi && (hashes >= self.no_raw || hashes == 0 && self.no_plain) {
            self.at = forward_to_newline(self.text, start);
            return KdlTokenKind::Unterminated;
        }
        let mut from = start;
        while let Some(c) = self.text[from..].chars().next() {
            let rest = &self.text[from..];
            if rest.starts_with(&close) {
                self.at = from + close.len();
                return KdlTokenKind::Quoted;
            }
            if c == '\\' && hashes == 0 {
                // An escaped character can't end the string, and escaped whitespace may include
                // line breaks.
                from += 1 + rest[1..].chars().next().map_or(0, char::len_utf8);
                let blanks = &self.text[from..];
                if rest[1..].starts_with(|c| is_space(c) || is_newline(c)) {
                    from += blanks.len()
                        - blanks
                            .trim_start_matches(|c| is_space(c) || is_newline(c))
                            .len();
                }
                continue;
            }
            if !multi && is_newline(c) {
                // Assume that the error extends to the end of the line.
                self.at = from;
                return KdlTokenKind::Unterminated;
            }
            from += c.len_utf8();
        }
        match hashes {
            _ if !multi => {}
            0 => self.no_plain = true,
            _ => self.no_raw = hashes,
        }
        // For an unterminated multi-line string, blame only its first line and continue after it.
        self.at = if multi {
            forward_to_newline(self.text, start)
        } else {
            from
        };
        KdlTokenKind::Unterminated
    }
}

fn forward_to_newline(text: &str, at: usize) -> usize {
    text[at..].find(is_newline).map_or(text.len(), |n| at + n)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(text: &str) -> Vec<KdlTokenKind> {
        tokens(text)
            .into_iter()
            .map(|t| t.kind)
            .filter(|k| *k != KdlTokenKind::Space)
            .collect()
    }

    #[test]
    fn tokens_cover_the_text_without_a_gap() {
        let text = "a \"b\\\" c\" #\"raw \" \"# /* x /* y */ */ { 1_000; } // end\r\nb \\ // \
            c\n 2 \"open\n/-x [";
        let mut at = 0;
        for t in tokens(text) {
            assert_eq!(t.start, at);
            at = t.end;
        }
        assert_eq!(at, text.len());
    }

    #[test]
    fn strings_comments_and_words_are_distinguished() {
        use KdlTokenKind::*;
        assert_eq!(kinds("a=\"\" #true"), [Word, Equals, Quoted, Word]);
        assert_eq!(kinds("##\"a\"#b\"##"), [Quoted]);
        assert_eq!(kinds("\"\"\"\n x\n \"\"\""), [Quoted]);
        assert_eq!(
            kinds("/-a /*b*/ //c"),
            [Slashdash, Word, BlockComment, LineComment]
        );
        assert_eq!(kinds("\"abc\n/* x"), [Unterminated, Newline, Unterminated]);
    }
}
