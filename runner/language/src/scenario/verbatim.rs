//! Recovery of values whose original spelling matters but which the parsers discard: TOML dates,
//! and file modes such as `755` or `0o755`. They are turned back into strings before validation.

use super::tree::{RawValue, TreeEntry, TreeValue};

/// Replaces those values in `entries`, which were parsed from `text` and belong to the key
/// `parent`.
pub(super) fn restore_spelling(text: &str, parent: &str, entries: &mut [TreeEntry]) {
    for entry in entries {
        value(text, parent, &entry.key, &mut entry.value);
    }
}

fn value(text: &str, parent: &str, key: &str, found: &mut TreeValue) {
    let range = found.span.start as usize..found.span.end as usize;
    let written = text.get(range).unwrap_or_default();
    match &mut found.raw {
        RawValue::Datetime if key == "date" => found.raw = RawValue::Str(written.to_owned()),
        RawValue::Int(_) if (parent, key) == ("file", "mode") => {
            let digits = written.strip_prefix("0o").unwrap_or(written);
            found.raw = RawValue::Str(digits.to_owned());
        }
        RawValue::Table(entries) => restore_spelling(text, key, entries),
        RawValue::List(items) => items
            .iter_mut()
            .for_each(|item| value(text, parent, key, item)),
        RawValue::Node(args, entries) => {
            args.iter_mut()
                .for_each(|arg| value(text, parent, key, arg));
            restore_spelling(text, key, entries);
        }
        _ => {}
    }
}
