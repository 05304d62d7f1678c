//! The KDL 2.0 front end: parsing into the document tree, and formatting.
//!
//! The `kdl` crate, which takes about 1.3 ms per KB, decides what is valid and what it means, for
//! files of every size. The submodules add what the crate lacks: bounds on time, stack and memory
//! (`structure`, `parser`), several helpful errors in one pass (`diagnose`), and recovery
//! after an error (`patched`).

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

/// The maximum number of syntax errors that each pass reports for one file.
const MAX_SYNTAX_ERRORS: usize = 10_000;

/// The maximum number of the `kdl` crate's own errors that are reported for one file.
const MAX_PARSER_ERRORS: usize = 100;

/// Parses KDL 2.0. Reports syntax errors to `diags` and returns everything that could be recovered.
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

/// Whether two texts parse to the same document, ignoring spans.
#[must_use]
pub fn same(one: &str, other: &str) -> bool {
    let read = |text| parse(text, 0, &mut Diags::default());
    read(one)
        .iter()
        .map(TreeEntry::without_spans)
        .eq(read(other).iter().map(TreeEntry::without_spans))
}

/// Reports the `kdl` crate's own errors, at most one per line, and patches those lines out.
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
