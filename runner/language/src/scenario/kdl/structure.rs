//! What is wrong with the structure of a text, found before the `kdl` package is asked.
//!
//! Strings and comments without an end, braces that don't match, characters that stand where none of
//! their kind may: these are mistakes in every KDL text. The package would take a stack frame or a search
//! through the rest of the text for each of some of them, so it is given texts without. It also knows two
//! rules of KDL 2 less than there are, which are added here, whatever the size of the text: no character
//! U+007F (nor any other that KDL disallows, in comments), and none behind `#"""` on its line.

use std::ops::Range;

use super::MAX_SYNTAX_ERRORS;
use super::lexer::{KdlToken, KdlTokenKind, is_disallowed, is_newline, tokens};
use super::patched::PatchedText;
use super::strings::is_multiline;
use crate::scenario::codes::{self, DiagCode};
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::{MAX_DEPTH, Span};

/// Tells what is wrong with a text's structure, and returns the text without.
pub(super) fn recover(text: &str, file: u32, diags: &mut Diags) -> PatchedText {
    let mut pass = StructureChecker {
        text,
        file,
        tokens: tokens(text),
        draft: PatchedText::new(text),
        open: Vec::new(),
        line: 0,
        indent: 0,
        misclosed: None,
        error_count: 0,
        diags,
    };
    pass.begin_line(0);
    let mut at = 0;
    while let Some(token) = pass.tokens.get(at).copied() {
        at = pass.token(at, token);
        if let Some(end) = text[token.start..token.end].rfind('\n') {
            pass.begin_line(token.start + end + 1);
        }
    }
    pass.end();
    pass.draft
}

struct StructureChecker<'a> {
    text: &'a str,
    file: u32,
    tokens: Vec<KdlToken>,
    draft: PatchedText,
    /// The blocks that are open, each with the indentation of its line.
    open: Vec<(KdlToken, usize)>,
    /// Where the line begins that is looked at, and how far it is indented.
    line: usize,
    indent: usize,
    /// The first block that was closed by a `}` that by its indentation belongs to an outer one: the
    /// place of both.
    misclosed: Option<(KdlToken, KdlToken)>,
    error_count: usize,
    diags: &'a mut Diags,
}

impl<'a> StructureChecker<'a> {
    fn str(&self, token: KdlToken) -> &'a str {
        &self.text[token.start..token.end]
    }

    fn span(&self, range: Range<usize>) -> Span {
        Span::new(self.file, range.start, range.end)
    }

    fn begin_line(&mut self, at: usize) {
        let line = &self.text[at..];
        self.line = at;
        self.indent = line.len() - line.trim_start_matches([' ', '\t']).len();
    }

    /// Looks at a token and returns the number of the next one.
    fn token(&mut self, at: usize, token: KdlToken) -> usize {
        let next = at + 1;
        match token.kind {
            KdlTokenKind::Illegal | KdlTokenKind::Unterminated => {
                self.misplaced(token);
                return self.skip_line(at);
            }
            KdlTokenKind::Open => {
                if self.open.len() >= MAX_DEPTH {
                    self.too_deep(token);
                    return self.tokens.len();
                }
                self.open.push((token, self.indent));
            }
            KdlTokenKind::Close => match self.open.pop() {
                Some((open, indent)) => self.note_indentation(open, indent, token),
                None => {
                    self.error(
                        token.start..token.end,
                        "a `}` without a `{`",
                        "nothing is open here",
                        "remove it, or look for a `}` above that closes too early",
                    );
                    self.draft.break_line(token.start..token.end);
                }
            },
            KdlTokenKind::Slashdash => self.slashdash(at, token),
            KdlTokenKind::Quoted => self.quoted(token),
            KdlTokenKind::LineComment | KdlTokenKind::BlockComment | KdlTokenKind::Continuation => {
                self.disallowed(token, "a control character inside a comment", "remove it")
            }
            _ => {}
        }
        next
    }

    fn error(&mut self, range: Range<usize>, message: impl Into<String>, label: &str, help: &str) {
        self.error_as(codes::KDL_SYNTAX, range, message, label, help);
    }

    fn error_as(
        &mut self,
        code: &'static DiagCode,
        range: Range<usize>,
        message: impl Into<String>,
        label: &str,
        help: &str,
    ) {
        let span = self.span(range);
        self.error_count += 1;
        if self.error_count <= MAX_SYNTAX_ERRORS {
            let diag = Diag::error(code, message).label(span, label);
            self.diags.push(diag.help(help));
        }
    }

    fn misplaced(&mut self, token: KdlToken) {
        let (text, range) = (self.str(token), token.start..token.end);
        match token.kind {
            KdlTokenKind::Unterminated if text.starts_with("/*") => self.error(
                range,
                "this comment has no end",
                "opened here",
                "close it with `*/`; comments of this kind nest",
            ),
            KdlTokenKind::Unterminated => self.error(
                range,
                "this string has no end",
                "opened here",
                "close it with `\"` on the same line; a string of several lines is \
                 written in `\"\"\"`",
            ),
            _ if text.starts_with('#') => self.error(
                range,
                "`#` does not begin a comment in KDL",
                "not a comment",
                "write `//` instead of `#`",
            ),
            _ if text.starts_with(['[', ']']) => self.error(
                range,
                format!("`{text}` has no meaning in KDL"),
                "unexpected",
                "write a list as several arguments: `side \"n1\" \"n2\"`; tables in \
                 brackets are TOML",
            ),
            _ => {
                let help = match text.chars().next() {
                    Some('\\') => "a `\\` continues a line, and stands at its end",
                    Some('/') => {
                        "a comment begins with `//` or `/*`, and `/-` makes one of what \
                        follows; a text with a `/` needs quotes"
                    }
                    _ => "remove it; in a string it is written as an escape, e.g. `\\u{1}`",
                };
                let shown = text.escape_debug().to_string();
                self.error(
                    range,
                    format!("`{shown}` is unexpected here"),
                    "unexpected",
                    help,
                );
            }
        }
    }

    /// Blanks what stands on the line from a mistake on, but not past a block's end. Returns the number
    /// of the next token.
    fn skip_line(&mut self, from: usize) -> usize {
        let to = line_end(&self.tokens, from);
        let end = self.tokens.get(to).map_or(self.text.len(), |t| t.start);
        let blanks =
            |t: &&KdlToken| matches!(t.kind, KdlTokenKind::Space | KdlTokenKind::BlockComment);
        let before = self.tokens[..from].iter().rev().find(|t| !blanks(t));
        let range = self.tokens[from].start..end;
        match before {
            // Nothing may stand behind a node's children.
            Some(KdlToken {
                kind: KdlTokenKind::Close,
                ..
            }) => self.draft.blank(range),
            // A comment stands for no value.
            _ if self.text[range.clone()].starts_with('#') => self.draft.blank(range),
            _ => self.draft.insert_placeholder(range),
        }
        to
    }

    fn quoted(&mut self, token: KdlToken) {
        let text = self.str(token);
        self.disallowed(
            token,
            "a control character inside a string",
            "write it as an escape, e.g. `\\u{1}`",
        );
        let body = text.trim_start_matches('#').strip_prefix("\"\"\"");
        if text.starts_with('#')
            && is_multiline(text)
            && body.is_some_and(|body| !body.starts_with(is_newline))
        {
            let quotes = text.find("\"\"\"").unwrap_or(0) + 3;
            self.error(
                token.start..token.start + quotes,
                "text on the same line as the opening `\"\"\"`",
                "here",
                "nothing may follow `\"\"\"` on its line, not even a space; text on one line goes in `\"`",
            );
        }
    }

    /// `/-` needs something to comment out, which can't be another `/-`. One that touches what stands
    /// before it is KDL, but not to the package.
    fn slashdash(&mut self, at: usize, token: KdlToken) {
        let space = |t: &&KdlToken| {
            matches!(
                t.kind,
                KdlTokenKind::Space
                    | KdlTokenKind::Newline
                    | KdlTokenKind::LineComment
                    | KdlTokenKind::BlockComment
                    | KdlTokenKind::Continuation
            )
        };
        let next = self.tokens[at + 1..].iter().find(|t| !space(t));
        let nothing = matches!(
            next.map(|t| t.kind),
            None | Some(KdlTokenKind::Slashdash | KdlTokenKind::Close | KdlTokenKind::Semicolon)
        );
        if nothing {
            self.error(
                token.start..token.end,
                "`/-` has nothing to comment out",
                "unexpected",
                "`/-` makes a comment of the node, value, property or block behind it",
            );
            self.draft.blank(token.start..token.end);
        } else if at > 0 && !space(&&self.tokens[at - 1]) {
            self.draft.insert_space(token.start);
        }
    }

    /// Tells the first character of a token that KDL allows nowhere.
    fn disallowed(&mut self, token: KdlToken, message: &str, help: &str) {
        let text = self.str(token);
        let mut bad = text.char_indices().filter(|(_, c)| is_disallowed(*c));
        let Some((at, c)) = bad.next() else { return };
        let range = token.start + at..token.start + at + c.len_utf8();
        self.error(range, message, "here", help);
        for (at, c) in text.char_indices().filter(|(_, c)| is_disallowed(*c)) {
            let at = token.start + at;
            self.draft.blank(at..at + c.len_utf8());
        }
    }

    fn too_deep(&mut self, open: KdlToken) {
        self.error_as(
            codes::TOO_DEEP,
            open.start..open.end,
            format!("blocks are nested more than {MAX_DEPTH} deep"),
            "too deep",
            "the deepest block of the language is five deep; is a `}` missing?",
        );
        self.draft.truncate(open.start);
        self.draft.close(self.open.len());
        self.open.clear();
    }

    /// Remembers the first block whose end looks like that of another.
    fn note_indentation(&mut self, open: KdlToken, indent: usize, close: KdlToken) {
        let before = &self.text[self.line..close.start];
        if self.misclosed.is_none()
            && before.len() < indent
            && before.chars().all(|c| c == ' ' || c == '\t')
        {
            self.misclosed = Some((open, close));
        }
    }

    /// Tells a block without an end: once, since the outer ones have none either then.
    fn end(&mut self) {
        let Some((open, _)) = self.open.last().copied() else {
            return;
        };
        let range = |token: KdlToken| Span::new(self.file, token.start, token.end);
        let diag = match self.misclosed {
            Some((inner, close)) => Diag::error(
                codes::KDL_UNCLOSED,
                "a `{` is never closed, probably this one",
            )
            .label(range(inner), "opened here")
            .label(
                range(close),
                "this closes it, but is indented as the end of an outer block",
            )
            .help("add a `}` before that"),
            None => Diag::error(codes::KDL_UNCLOSED, "this `{` is never closed")
                .label(range(open), "opened here")
                .help("add a `}`; the indentation below may show where"),
        };
        self.diags.push(diag);
        self.draft.close(self.open.len());
    }
}

/// The number of the token that ends the line of the token `from`: a line break, a `;`, or the `}` of the
/// block that it stands in.
pub(super) fn line_end(tokens: &[KdlToken], from: usize) -> usize {
    let mut depth = 0usize;
    let ends = |token: &KdlToken| {
        match token.kind {
            KdlTokenKind::Newline | KdlTokenKind::Semicolon | KdlTokenKind::LineComment
                if depth == 0 =>
            {
                return true;
            }
            KdlTokenKind::Open => depth += 1,
            KdlTokenKind::Close if depth == 0 => return true,
            KdlTokenKind::Close => depth -= 1,
            _ => {}
        }
        false
    };
    let found = tokens[from..].iter().position(ends);
    found.map_or(tokens.len(), |n| from + n)
}
