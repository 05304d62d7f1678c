//! What has become of a scenario's files since a recording or a search was made of them.

use std::collections::BTreeMap;
use std::path::Path;

use super::progress::say;
use crate::outcome::text::short_line;
use crate::recording::named_in;
use crate::scenario::source;

/// Tells where the files that were named in `folder` differ from the `texts` that they had, as far as they
/// are on this host: whoever has mended one must not take an old run for one of it.
pub(super) fn tell_edits(folder: &Path, texts: &BTreeMap<String, String>) {
    for (name, then) in texts {
        if let Some(now) = read_again(folder, name)
            && let Some((number, line)) = first_other_line(then, &now)
        {
            let (name, line) = (short_line(name), short_line(line.trim()));
            say(&format!(
                "chaosrun: {name} has changed since; line {number} was `{line}`"
            ));
        }
    }
}

/// Today's text of a scenario file that a recording names. A recording may name any path, so only files
/// with a scenario's extension are opened, and the text is only ever compared.
pub(super) fn read_again(folder: &Path, name: &str) -> Option<String> {
    let path = named_in(folder, name);
    let now = source::Language::of_path(&path).map(|_| source::read(&path, name, None));
    Some(now?.ok()?.text.to_string())
}

/// The number, from one, and the text of the first line of `then` that is another one `now`.
fn first_other_line<'a>(then: &'a str, now: &str) -> Option<(usize, &'a str)> {
    let same = then.lines().zip(now.lines()).take_while(|(a, b)| a == b);
    let same = same.count();
    let (old, new) = (then.lines().nth(same), now.lines().nth(same));
    (old != new).then(|| (same + 1, old.unwrap_or_default()))
}
