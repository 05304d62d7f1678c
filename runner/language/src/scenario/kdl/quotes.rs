//! A lint for KDL values in single quotes, backticks or typographic quotes.
//!
//! In KDL, `'FATAL'` is a bare word that includes its quotes, so such a pattern would never match.
//! Existing scenarios must keep loading, so this is a warning. In properties and console patterns
//! the quotes are also removed. Other values reach the guests and stay as earlier releases read
//! them.

use crate::scenario::codes;
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::Span;
use crate::scenario::tree::{RawValue, TreeEntry, TreeValue};
use crate::scenario::wording::{clipped, is_other_quote};

/// Warns about such values in `entries`, which were parsed from `text`, and corrects those that
/// properties and patterns use.
pub(in crate::scenario) fn check_quotes(text: &str, entries: &mut [TreeEntry], diags: &mut Diags) {
    let mut pass = QuoteChecker { text, diags };
    for entry in entries {
        pass.node(entry, false);
    }
}

struct QuoteChecker<'a> {
    text: &'a str,
    diags: &'a mut Diags,
}

impl<'a> QuoteChecker<'a> {
    fn node(&mut self, node: &mut TreeEntry, in_properties: bool) {
        let RawValue::Node(args, entries) = &mut node.value.raw else {
            return;
        };
        if node.key.starts_with("x-") {
            return;
        }
        let is_checked = |key: &str| in_properties || key == "console";
        // Collect the node's arguments and properties in source order, without its children.
        let arguments = args.iter_mut().map(|arg| (is_checked(&node.key), arg));
        let properties = (entries.iter_mut())
            .filter(|entry| {
                !matches!(entry.value.raw, RawValue::Node(..)) && !entry.key.starts_with("x-")
            })
            .map(|entry| (is_checked(&entry.key), &mut entry.value));
        let mut values: Vec<(bool, &mut TreeValue)> = arguments.chain(properties).collect();
        values.sort_by_key(|(_, value)| value.span);
        let joined = self.values(&mut values);
        let is_own = |value: &TreeValue| joined.binary_search(&value.span).is_err();
        args.retain(is_own);
        entries.retain(|entry| is_own(&entry.value));
        let in_properties = in_properties || node.key == "properties";
        for child in entries {
            self.node(child, in_properties);
        }
    }

    /// Checks the values of one node, each paired with whether it may be corrected. Returns the
    /// spans of values that were merged into an earlier one, like `error'` in `'disk error'`.
    fn values(&mut self, values: &mut [(bool, &mut TreeValue)]) -> Vec<Span> {
        let mut joined = Vec::new();
        let mut first = 0;
        while let Some((may_correct, value)) = values.get(first) {
            let word = self.bare(value).unwrap_or_default();
            if !word.starts_with(is_other_quote) && !word.ends_with(is_other_quote) {
                first += 1;
                continue;
            }
            let last = self.closing(values, first);
            let span = value.span.to(values[last.unwrap_or(first)].1.span);
            let corrected = may_correct.then_some(last).flatten();
            self.warn(span, corrected.is_some());
            if let Some(last) = corrected {
                joined.extend(values[first + 1..=last].iter().map(|(_, value)| value.span));
                let raw = RawValue::Str(unquoted(self.written(span)).to_owned());
                *values[first].1 = TreeValue { raw, span };
            }
            first = last.unwrap_or(first) + 1;
        }
        joined
    }

    /// Returns the index of the value that closes the quote opened by the value at `first`.
    fn closing(&self, values: &[(bool, &mut TreeValue)], first: usize) -> Option<usize> {
        let rest = self.bare(values[first].1)?.strip_prefix(is_other_quote)?;
        if rest.ends_with(is_other_quote) {
            return Some(first);
        }
        for (index, (_, value)) in values.iter().enumerate().skip(first + 1) {
            let word = self.bare(value).unwrap_or_default();
            match word.strip_suffix(is_other_quote) {
                Some(rest) if !rest.starts_with(is_other_quote) => return Some(index),
                _ if word.starts_with(is_other_quote) => return None,
                _ => {}
            }
        }
        None
    }

    fn warn(&mut self, span: Span, corrected: bool) {
        let written = self.written(span);
        let meant = clipped(unquoted(written), 60);
        let label = match corrected {
            true => format!("read as {meant:?}"),
            false => "these quotes are part of the value".to_owned(),
        };
        let help = format!(
            "write {meant:?}; if the quotes belong to the text, write {:?}",
            clipped(written, 62)
        );
        let diag = Diag::warning(codes::OTHER_QUOTES, "only `\"` quotes a string in KDL");
        self.diags.push(diag.label(span, label).help(help));
    }

    fn written(&self, span: Span) -> &'a str {
        let range = span.start as usize..span.end as usize;
        self.text.get(range).unwrap_or_default()
    }

    /// Returns the text of a value if it is a bare word.
    fn bare(&self, value: &TreeValue) -> Option<&'a str> {
        let written = self.written(value.span);
        matches!(&value.raw, RawValue::Str(text) if text == written).then_some(written)
    }
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(is_other_quote)
}
