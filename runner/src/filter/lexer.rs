//! The lexer of scenario filters (`-E`), which yields tokens with their byte ranges.

use std::ops::Range;

/// A keyword, operator or parenthesis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FilterToken<'a> {
    Word(&'a str),
    And,
    Or,
    Minus,
    Not,
    Open,
    Close,
    Unknown(char),
    End,
}

/// Yields tokens on demand. A predicate's argument has its own syntax and is read as raw text.
#[derive(Debug, Clone)]
pub(super) struct FilterLexer<'a> {
    text: &'a str,
    position: usize,
}

impl<'a> FilterLexer<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, position: 0 }
    }

    /// Returns the next token without consuming it.
    pub(super) fn peek(&self) -> (FilterToken<'a>, Range<usize>) {
        self.clone().next()
    }

    /// Consumes the next token. `&&` and `||` are accepted for `&` and `|`.
    pub(super) fn next(&mut self) -> (FilterToken<'a>, Range<usize>) {
        let rest = &self.text[self.position..];
        let start = self.position + (rest.len() - rest.trim_start().len());
        let rest = &self.text[start..];
        let Some(first) = rest.chars().next() else {
            self.position = start;
            return (FilterToken::End, start..start);
        };
        let (token, length) = match first {
            '(' => (FilterToken::Open, 1),
            ')' => (FilterToken::Close, 1),
            '!' => (FilterToken::Not, 1),
            '-' => (FilterToken::Minus, 1),
            '+' => (FilterToken::Or, 1),
            '|' => (FilterToken::Or, if rest.starts_with("||") { 2 } else { 1 }),
            '&' => (FilterToken::And, if rest.starts_with("&&") { 2 } else { 1 }),
            _ if is_word(first) => {
                let length = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
                (word(&rest[..length]), length)
            }
            _ => (FilterToken::Unknown(first), first.len_utf8()),
        };
        self.position = start + length;
        (token, start..self.position)
    }

    /// Consumes a predicate's argument and its closing parenthesis, or returns `None` if there is
    /// no such parenthesis. A backslash escapes the next character, and a parenthesis inside `/…/`
    /// is part of the regular expression.
    pub(super) fn argument(&mut self) -> Option<(&'a str, Range<usize>)> {
        let start = self.position;
        let rest = &self.text[start..];
        let is_pattern = rest.trim_start().starts_with('/');
        let (mut escaped, mut slashes) = (false, 0);
        for (index, character) in rest.char_indices() {
            if escaped {
                escaped = false;
                continue;
            }
            match character {
                '\\' => escaped = true,
                '/' => slashes += 1,
                ')' if !is_pattern || slashes >= 2 => {
                    self.position = start + index + 1;
                    return Some((&rest[..index], start..start + index));
                }
                _ => {}
            }
        }
        None
    }
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn word(text: &str) -> FilterToken<'_> {
    match text {
        "and" => FilterToken::And,
        "or" => FilterToken::Or,
        "not" => FilterToken::Not,
        _ => FilterToken::Word(text),
    }
}
