//! KDL 2.0 into the document tree, and into a tidy text.
//!
//! What a text means and whether it is KDL, the `kdl` package decides, for files of every size. Around it
//! is what it lacks: its time, stack and memory are bounded ([`structure`], [`read`]), several mistakes
//! are told in one pass, in words for people ([`diagnose`]), and what stands behind a mistake is read as
//! well ([`patched`]).

mod diagnose;
mod format;
mod lexer;
mod parser;
mod patched;
mod quotes;
mod strings;
mod structure;

pub use format::format;
pub(super) use quotes::check_quotes;

use std::collections::BTreeSet;

use parser::KdlParseError;

use super::codes;
use super::diag::{Diag, Diags};
use super::source::Span;
use super::tree::TreeEntry;
use patched::PatchedText;

/// How many mistakes of one file are told, of each sort.
const MAX_SYNTAX_ERRORS: usize = 10_000;

/// How many of the package's own complaints about a text are told.
const MAX_PARSER_ERRORS: usize = 100;

/// Reads KDL 2.0. Whatever could be understood is returned, and every mistake is told.
pub fn parse(text: &str, file: u32, diags: &mut Diags) -> Vec<TreeEntry> {
    let mut own = Diags::default();
    let mut patched = structure::recover(text, file, &mut own);
    let mut read = parser::read(&patched, file, &mut own);
    if let Err(errors) = read {
        let patched_text = patched.text();
        let reported = diagnose::diagnose(&patched_text, file, &mut patched, &mut own);
        if reported == 0 {
            report_parser_errors(text, file, &errors, &mut patched, &mut own);
        }
        read = parser::read(&patched, file, &mut own);
        if let (Err(errors), true) = (&read, reported > 0) {
            report_parser_errors(text, file, errors, &mut patched, &mut own);
            read = parser::read(&patched, file, &mut own);
        }
    }
    diags.append(own);
    read.unwrap_or_default()
}

/// Whether two texts are the same document, wherever its parts stand.
#[must_use]
pub fn same(one: &str, other: &str) -> bool {
    let read = |text| parse(text, 0, &mut Diags::default());
    read(one)
        .iter()
        .map(TreeEntry::without_spans)
        .eq(read(other).iter().map(TreeEntry::without_spans))
}

/// Tells what the package says against a text, one thing a line, and leaves those lines out.
fn report_parser_errors(
    text: &str,
    file: u32,
    errors: &[KdlParseError],
    patched: &mut PatchedText,
    diags: &mut Diags,
) {
    let mut lines = BTreeSet::new();
    for error in errors {
        let start = error.range.start.min(text.len());
        let line = text[..text.floor_char_boundary(start)]
            .rfind('\n')
            .map_or(0, |n| n + 1);
        if lines.len() >= MAX_PARSER_ERRORS || !lines.insert(line) {
            continue;
        }
        let span = Span::new(file, start, error.range.end.min(text.len()));
        diags.push(
            Diag::error(codes::KDL_SYNTAX, error.message.clone())
                .label(span, "here")
                .help_opt(error.help.clone()),
        );
        let end = text[line..].find('\n').map_or(text.len(), |n| line + n);
        patched.blank_but_braces(line..end);
    }
}
