//! Values in single, back or typographic quotes.
//!
//! To KDL, `'FATAL'` is a bare word that includes its quotes, so a pattern written like that would never
//! match. Such scenarios have to keep loading, so each case is a warning. In properties and console patterns
//! the quotes are removed as well. Other values reach guests, and stay as earlier releases read them.

use crate::scenario::codes;
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::Span;
use crate::scenario::tree::{RawValue, TreeEntry, TreeValue};
use crate::scenario::wording::{clipped, is_other_quote};

/// Warns of such values in `entries`, which were parsed from `text`, and corrects those that checks use.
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
        // The arguments and properties of the node in the order of the text, without its children.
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

    /// Checks the values of one node, each with whether it may be corrected. Returns the places of those
    /// that became part of an earlier one, as `error'` does in `'disk error'`.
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

    /// The value that closes the quote which the value at `first` opens.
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
        let diag = Diag::warning(codes::OTHER_QUOTES, "only `\"` quotes text in KDL");
        self.diags.push(diag.label(span, label).help(help));
    }

    fn written(&self, span: Span) -> &'a str {
        let range = span.start as usize..span.end as usize;
        self.text.get(range).unwrap_or_default()
    }

    /// The text of a value that is written without KDL's own quotes.
    fn bare(&self, value: &TreeValue) -> Option<&'a str> {
        let written = self.written(value.span);
        matches!(&value.raw, RawValue::Str(text) if text == written).then_some(written)
    }
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(is_other_quote)
}
