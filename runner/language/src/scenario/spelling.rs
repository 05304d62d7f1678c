//! Values whose spelling matters, which the parsers' results do not keep: TOML dates, and file modes such
//! as `755` or `0o755`. They are turned into text before their keys are checked.

use super::tree::{Entry, Raw, Value};

/// Replaces those values in `entries`, which were parsed from `text` and are the keys of `parent`.
pub(super) fn keep(text: &str, parent: &str, entries: &mut [Entry]) {
    for entry in entries {
        value(text, parent, &entry.key, &mut entry.value);
    }
}

fn value(text: &str, parent: &str, key: &str, found: &mut Value) {
    let place = found.span.start as usize..found.span.end as usize;
    let written = text.get(place).unwrap_or_default();
    match &mut found.raw {
        Raw::Datetime if key == "date" => found.raw = Raw::Str(written.to_owned()),
        Raw::Int(_) if (parent, key) == ("file", "mode") => {
            let digits = written.strip_prefix("0o").unwrap_or(written);
            found.raw = Raw::Str(digits.to_owned());
        }
        Raw::Table(entries) => keep(text, key, entries),
        Raw::List(items) => items
            .iter_mut()
            .for_each(|item| value(text, parent, key, item)),
        Raw::Node(args, entries) => {
            args.iter_mut()
                .for_each(|arg| value(text, parent, key, arg));
            keep(text, key, entries);
        }
        _ => {}
    }
}
