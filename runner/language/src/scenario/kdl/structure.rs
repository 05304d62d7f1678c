//! The structural check that runs before the `kdl` crate sees a file.
//!
//! It reports and patches out unterminated strings and comments, unbalanced braces and illegal
//! characters. For each of some of these the crate would use a stack frame or rescan the rest of
//! the file. This pass also enforces two rules of KDL 2 that the crate lacks: U+007F is disallowed
//! everywhere (and other disallowed characters also in comments), and nothing may follow `#"""` on
//! its line.

use std::ops::Range;

use super::MAX_SYNTAX_ERRORS;
use super::lexer::{KdlToken, KdlTokenKind, is_disallowed, is_newline, tokens};
use super::patched::PatchedText;
use super::strings::is_multiline;
use crate::scenario::codes::{self, DiagCode};
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::{MAX_DEPTH, Span};

/// Reports the structural errors of a text and returns a copy with them patched out.
pub(super) fn recover(text: &str, file: u32, diags: &mut Diags) -> PatchedText {
    let mut pass = StructureChecker {
        text,
        file,
        tokens: tokens(text),
        patched: PatchedText::new(text),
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
    pass.patched
}

struct StructureChecker<'a> {
    text: &'a str,
    file: u32,
    tokens: Vec<KdlToken>,
    patched: PatchedText,
    /// The open blocks, each with the indentation of its line.
    open: Vec<(KdlToken, usize)>,
    /// The offset at which the current line starts.
    line: usize,
    indent: usize,
    /// The `{` and `}` of the first block whose `}` is indented as if it closed an outer block.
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

    /// Checks one token and returns the index of the next one.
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
                        "no block is open here",
                        "remove it, or look for an earlier `}` that closes its block too soon",
                    );
                    self.patched.break_line(token.start..token.end);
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
                "unterminated comment",
                "opened here",
                "close it with `*/`; block comments nest",
            ),
            KdlTokenKind::Unterminated => self.error(
                range,
                "unterminated string",
                "opened here",
                "close it with `\"` on the same line, or use `\"\"\"` for a multi-line string",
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
                "write a list as several arguments: `side \"n1\" \"n2\"`; `[section]` \
                 headers are TOML",
            ),
            _ => {
                let help = match text.chars().next() {
                    Some('\\') => "a `\\` that continues a line must be at the end of the line",
                    Some('/') => {
                        "comments begin with `//`, `/*` or `/-`; put text that contains `/` \
                         in quotes"
                    }
                    _ => "remove it; inside a string, write it as an escape, e.g. `\\u{1}`",
                };
                let shown = text.escape_debug().to_string();
                self.error(range, format!("unexpected `{shown}`"), "unexpected", help);
            }
        }
    }

    /// Patches out the rest of the line after an error, but not past the end of the block. Returns
    /// the index of the next token.
    fn skip_line(&mut self, from: usize) -> usize {
        let to = line_end(&self.tokens, from);
        let end = self.tokens.get(to).map_or(self.text.len(), |t| t.start);
        let blanks =
            |t: &&KdlToken| matches!(t.kind, KdlTokenKind::Space | KdlTokenKind::BlockComment);
        let before = self.tokens[..from].iter().rev().find(|t| !blanks(t));
        let range = self.tokens[from].start..end;
        match before {
            // No value may follow a node's children, so leave no placeholder.
            Some(KdlToken {
                kind: KdlTokenKind::Close,
                ..
            }) => self.patched.blank(range),
            // A comment is not a value, so leave no placeholder.
            _ if self.text[range.clone()].starts_with('#') => self.patched.blank(range),
            _ => self.patched.insert_placeholder(range),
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
                "nothing may follow `\"\"\"` on its line, not even a space; use `\"` for a \
                 single-line string",
            );
        }
    }

    /// Checks that `/-` has something to comment out, other than another `/-`. KDL allows `/-`
    /// directly after a token, but the `kdl` crate needs a space there, so one is inserted.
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
                "`/-` comments out the node, value, property or block that follows it",
            );
            self.patched.blank(token.start..token.end);
        } else if at > 0 && !space(&&self.tokens[at - 1]) {
            self.patched.insert_space(token.start);
        }
    }

    /// Reports the first character of a token that KDL disallows everywhere, and patches out all of
    /// them.
    fn disallowed(&mut self, token: KdlToken, message: &str, help: &str) {
        let text = self.str(token);
        let mut bad = text.char_indices().filter(|(_, c)| is_disallowed(*c));
        let Some((at, c)) = bad.next() else { return };
        let range = token.start + at..token.start + at + c.len_utf8();
        self.error(range, message, "here", help);
        for (at, c) in text.char_indices().filter(|(_, c)| is_disallowed(*c)) {
            let at = token.start + at;
            self.patched.blank(at..at + c.len_utf8());
        }
    }

    fn too_deep(&mut self, open: KdlToken) {
        self.error_as(
            codes::TOO_DEEP,
            open.start..open.end,
            format!("blocks are nested more than {MAX_DEPTH} levels deep"),
            "too deep",
            "a scenario needs at most five levels; is a `}` missing?",
        );
        self.patched.truncate(open.start);
        self.patched.close(self.open.len());
        self.open.clear();
    }

    /// Records the first block whose `}` is indented less than its opening line.
    fn note_indentation(&mut self, open: KdlToken, indent: usize, close: KdlToken) {
        let before = &self.text[self.line..close.start];
        if self.misclosed.is_none()
            && before.len() < indent
            && before.chars().all(|c| c == ' ' || c == '\t')
        {
            self.misclosed = Some((open, close));
        }
    }

    /// Reports an unclosed block. One error is enough, since the enclosing blocks are then unclosed
    /// too.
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
                "this closes it, but is indented like the end of an outer block",
            )
            .help("add a `}` before that line"),
            None => Diag::error(codes::KDL_UNCLOSED, "this `{` is never closed")
                .label(range(open), "opened here")
                .help("add a `}`; the indentation below may show where"),
        };
        self.diags.push(diag);
        self.patched.close(self.open.len());
    }
}

/// Returns the index of the token that ends the node containing token `from`: a line break, a `;`,
/// or the `}` of the enclosing block.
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
