//! Helpful messages for KDL syntax errors.
//!
//! The `kdl` crate decides whether a file is valid. If it is not, this pass walks the tokens node
//! by node, reports the first error on each line in terms of the likely intent, and patches the
//! error out so that the rest can be parsed.

use super::MAX_SYNTAX_ERRORS;
use super::lexer::{KdlToken, KdlTokenKind, tokens};
use super::patched::PatchedText;
use super::strings::{self, KEYWORDS, WordClass};
use super::structure::line_end;
use crate::scenario::codes::{self, DiagCode};
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::Span;
use crate::scenario::suggest::did_you_mean;

/// Reports and patches the syntax errors of a text whose braces, strings and comments are already
/// balanced. Returns their number.
pub(super) fn diagnose(
    text: &str,
    file: u32,
    patched: &mut PatchedText,
    diags: &mut Diags,
) -> usize {
    let mut pass = SyntaxChecker {
        text,
        file,
        tokens: tokens(text),
        at: 0,
        patched,
        diags,
        error_count: 0,
    };
    pass.nodes();
    pass.error_count
}

struct SyntaxChecker<'a> {
    text: &'a str,
    file: u32,
    tokens: Vec<KdlToken>,
    at: usize,
    patched: &'a mut PatchedText,
    diags: &'a mut Diags,
    error_count: usize,
}

/// Whether a node continues after the entry that was just checked.
enum NodeProgress {
    Continues,
    Ends,
}

impl<'a> SyntaxChecker<'a> {
    fn peek(&self) -> Option<KdlToken> {
        self.tokens.get(self.at).copied()
    }

    fn str(&self, token: KdlToken) -> &'a str {
        &self.text[token.start..token.end]
    }

    fn span(&self, token: KdlToken) -> Span {
        Span::new(self.file, token.start, token.end)
    }

    fn report(&mut self, diag: Diag) {
        self.error_count += 1;
        if self.error_count <= MAX_SYNTAX_ERRORS {
            self.diags.push(diag);
        }
    }

    fn error(&mut self, token: KdlToken, message: impl Into<String>, label: &str, help: &str) {
        self.error_as(codes::KDL_SYNTAX, token, message, label, help);
    }

    fn error_as(
        &mut self,
        code: &'static DiagCode,
        token: KdlToken,
        message: impl Into<String>,
        label: &str,
        help: &str,
    ) {
        let diag = Diag::error(code, message)
            .label(self.span(token), label)
            .help(help);
        self.report(diag);
    }

    /// Skips whitespace and comments within a line. Returns whether there were any.
    fn skip_blanks(&mut self) -> bool {
        let from = self.at;
        while let Some(
            KdlTokenKind::Space | KdlTokenKind::Continuation | KdlTokenKind::BlockComment,
        ) = self.peek().map(|t| t.kind)
        {
            self.at += 1;
        }
        self.at > from
    }

    /// Skips whitespace, comments and line breaks, as allowed after `/-`.
    fn skip_lines(&mut self) {
        while let Some(
            KdlTokenKind::Space
            | KdlTokenKind::Continuation
            | KdlTokenKind::BlockComment
            | KdlTokenKind::LineComment
            | KdlTokenKind::Newline,
        ) = self.peek().map(|t| t.kind)
        {
            self.at += 1;
        }
    }

    /// Patches out the rest of the line, starting at the token with index `from`.
    fn discard_line(&mut self, from: usize, keep_placeholder: bool) {
        let to = line_end(&self.tokens, from);
        let offset_of = |at: usize| self.tokens.get(at).map_or(self.text.len(), |t| t.start);
        let range = offset_of(from)..offset_of(to);
        match keep_placeholder {
            true => self.patched.insert_placeholder(range),
            false => self.patched.blank(range),
        }
        self.at = to;
    }

    /// Checks nodes up to the next `}`, which is not consumed, or the end. The structure pass has
    /// already bounded the recursion depth.
    fn nodes(&mut self) {
        loop {
            self.skip_lines();
            let Some(token) = self.peek() else { return };
            match token.kind {
                KdlTokenKind::Close => return,
                KdlTokenKind::Semicolon => {
                    self.error(
                        token,
                        "a `;` without a node before it",
                        "unexpected",
                        "remove it; a `;` ends a node, as a line break does",
                    );
                    self.patched.blank(token.start..token.end);
                    self.at += 1;
                    continue;
                }
                KdlTokenKind::Slashdash => {
                    self.at += 1;
                    self.skip_lines();
                }
                _ => {}
            }
            self.node();
            if self
                .peek()
                .is_some_and(|t| t.kind == KdlTokenKind::Semicolon)
            {
                self.at += 1;
            }
        }
    }

    /// Checks one node.
    fn node(&mut self) {
        let from = self.at;
        self.type_annotation();
        let Some(name) = self.peek() else {
            return self.dangling_annotation(from);
        };
        if !self.is_name(name) {
            self.discard_line(from, false);
            return;
        }
        self.at += 1;
        let mut children: Option<KdlToken> = None;
        loop {
            let spaced = self.skip_blanks();
            let Some(token) = self.peek() else { return };
            let next = match token.kind {
                KdlTokenKind::Newline
                | KdlTokenKind::Semicolon
                | KdlTokenKind::LineComment
                | KdlTokenKind::Close => return,
                KdlTokenKind::Open => self.children(token, &mut children),
                KdlTokenKind::Slashdash => self.slashdash(),
                _ if children.is_some() => self.entry_after_children(name, token, children),
                _ => {
                    if !spaced {
                        self.error(
                            token,
                            "missing space",
                            "add a space before this",
                            "separate values with spaces",
                        );
                        self.patched.insert_space(token.start);
                    }
                    self.item()
                }
            };
            if matches!(next, NodeProgress::Ends) {
                return;
            }
        }
    }

    fn is_name(&mut self, token: KdlToken) -> bool {
        match token.kind {
            KdlTokenKind::Quoted => self.is_string(token),
            KdlTokenKind::Word
                if strings::classify_word(self.str(token)) == WordClass::Identifier =>
            {
                true
            }
            KdlTokenKind::Word => {
                let text = self.str(token);
                self.error(
                    token,
                    format!("expected a key, found `{text}`"),
                    "a line must begin with a key",
                    "write the key first, e.g. `memory \"128MiB\"`; to continue the previous \
                     line, end it with `\\`",
                );
                false
            }
            _ => {
                self.unexpected(token);
                false
            }
        }
    }

    fn unexpected(&mut self, token: KdlToken) {
        let text = self.str(token);
        match token.kind {
            KdlTokenKind::Equals => self.error(
                token,
                "`=` without a key before it",
                "unexpected",
                "write a child without `=`, as in `memory \"128MiB\"`, or a property without \
                 spaces, as in `size=\"16MiB\"`",
            ),
            KdlTokenKind::Open => self.error(
                token,
                "this block has no node before it",
                "unexpected",
                "write the node's key before the `{`, on the same line",
            ),
            _ => {
                let shown = text.escape_debug().to_string();
                self.error(
                    token,
                    format!("unexpected `{shown}`"),
                    "unexpected",
                    "put text that contains this character in quotes",
                );
            }
        }
    }

    fn entry_after_children(
        &mut self,
        name: KdlToken,
        token: KdlToken,
        children: Option<KdlToken>,
    ) -> NodeProgress {
        let (text, node) = (self.str(token), self.str(name));
        let mut diag = Diag::error(
            codes::PROPERTY_AFTER_CHILDREN,
            format!("`{text}` comes after the children of `{node}`"),
        )
        .label(self.span(token), "move this before the `{`");
        if let Some(block) = children {
            diag = diag.label(self.span(block), "the children begin here");
        }
        self.report(diag.help("in KDL, arguments and properties must come before the `{`"));
        self.discard_line(self.at, false);
        NodeProgress::Ends
    }

    /// Checks one argument or property.
    fn item(&mut self) -> NodeProgress {
        let from = self.at;
        match self.is_item() {
            true => NodeProgress::Continues,
            false => {
                self.discard_line(from, true);
                NodeProgress::Ends
            }
        }
    }

    fn is_item(&mut self) -> bool {
        let from = self.at;
        self.type_annotation();
        let token = self.peek().filter(|t| {
            self.at == from || matches!(t.kind, KdlTokenKind::Word | KdlTokenKind::Quoted)
        });
        let Some(token) = token else {
            self.dangling_annotation(from);
            return false;
        };
        if !matches!(token.kind, KdlTokenKind::Word | KdlTokenKind::Quoted) {
            self.unexpected(token);
            return false;
        }
        self.at += 1;
        let after = self.at;
        self.skip_blanks();
        if self.peek().is_none_or(|t| t.kind != KdlTokenKind::Equals) {
            self.at = after;
            return self.is_value(token);
        }
        self.at += 1;
        let text = self.str(token);
        if token.kind == KdlTokenKind::Word && strings::classify_word(text) != WordClass::Identifier
        {
            self.error(
                token,
                format!("`{text}` can't be a key"),
                "expected a name",
                "put it in quotes to use it as a key",
            );
            return false;
        }
        if token.kind == KdlTokenKind::Quoted && !self.is_string(token) {
            return false;
        }
        self.skip_blanks();
        self.type_annotation();
        let value = self
            .peek()
            .filter(|t| matches!(t.kind, KdlTokenKind::Word | KdlTokenKind::Quoted));
        let Some(value) = value else {
            self.error(
                token,
                format!("`{text}=` has no value"),
                "the value is missing",
                &format!("write e.g. `{text}=\"...\"`"),
            );
            return false;
        };
        self.at += 1;
        self.is_value(value)
    }

    fn is_value(&mut self, token: KdlToken) -> bool {
        if token.kind == KdlTokenKind::Quoted {
            return self.is_string(token);
        }
        let text = self.str(token);
        match strings::classify_word(text) {
            WordClass::Value | WordClass::Identifier => return true,
            WordClass::Bare => self.error_as(
                codes::KDL_BARE_KEYWORD,
                token,
                format!("`{text}` must be written `#{text}`"),
                "KDL 2 marks keywords with `#`",
                &format!("write `#{text}`, or `\"{text}\"` for the word itself"),
            ),
            WordClass::UnknownKeyword => {
                let help = did_you_mean(text, KEYWORDS).unwrap_or_else(|| {
                    "comments begin with `//`; put text that begins with `#` in quotes".into()
                });
                self.error(token, format!("unknown keyword `{text}`"), "unknown", &help);
            }
            WordClass::AlmostNumber => self.error(
                token,
                format!("`{text}` is not a number"),
                "quotes are missing",
                &format!("values with a unit are strings: `\"{text}\"`"),
            ),
        }
        false
    }

    fn is_string(&mut self, token: KdlToken) -> bool {
        let Some(error) = strings::check_string(self.str(token)) else {
            return true;
        };
        let start = (token.start + error.at).min(token.end);
        let range = KdlToken {
            start,
            end: token.end.min(start + error.len),
            ..token
        };
        self.error(range, error.message, "here", error.help);
        false
    }

    /// Reports a `(type)` annotation that nothing follows.
    fn dangling_annotation(&mut self, at: usize) {
        if let Some(token) = self.tokens.get(at).copied() {
            self.error(
                token,
                "expected a value after this type annotation",
                "opened here",
                "remove it; scenarios do not use type annotations",
            );
        }
    }

    /// Skips a `(type)` annotation, if there is one.
    fn type_annotation(&mut self) {
        if self
            .peek()
            .is_none_or(|t| t.kind != KdlTokenKind::ParenOpen)
        {
            return;
        }
        let inside = |t: &&KdlToken| {
            !matches!(
                t.kind,
                KdlTokenKind::Newline
                    | KdlTokenKind::Open
                    | KdlTokenKind::Close
                    | KdlTokenKind::Semicolon
            )
        };
        let line: Vec<KdlToken> = self.tokens[self.at..]
            .iter()
            .take_while(inside)
            .copied()
            .collect();
        let end = line.iter().position(|t| t.kind == KdlTokenKind::ParenClose);
        self.at += end.map_or(line.len(), |n| n + 1);
        self.skip_blanks();
    }

    /// Checks a `/-` inside a node and the item that it comments out.
    fn slashdash(&mut self) -> NodeProgress {
        let from = self.at;
        self.at += 1;
        self.skip_lines();
        match self.peek() {
            None => {
                // The commented-out item has already been reported and patched out.
                self.error_count += 1;
                self.discard_line(from, false);
                NodeProgress::Ends
            }
            Some(t) if t.kind == KdlTokenKind::Open => {
                self.block();
                NodeProgress::Continues
            }
            _ => self.item(),
        }
    }

    fn children(&mut self, open: KdlToken, children: &mut Option<KdlToken>) -> NodeProgress {
        if children.replace(open).is_none() {
            self.block();
            return NodeProgress::Continues;
        }
        self.error(
            open,
            "a node can have only one block of children",
            "unexpected",
            "put all children into one block",
        );
        self.discard_line(self.at, false);
        NodeProgress::Ends
    }

    /// Checks a block from its `{` to its `}`.
    fn block(&mut self) {
        self.at += 1;
        self.nodes();
        self.at += 1;
    }
}
