//! What has become of a scenario's files since a recording or a search was made of them.

use std::collections::BTreeMap;
use std::path::Path;

use super::progress::say;
use crate::outcome::text::short_line;
use crate::recording::resolve_path;
use crate::scenario::source;

/// Tells where the files that were named in `folder` differ from the `texts` that they had, as far as they
/// are on this host: whoever has mended one must not take an old run for one of it.
pub(super) fn warn_about_edits(dir: &Path, texts: &BTreeMap<String, String>) {
    for (name, recorded) in texts {
        if let Some(current) = read_current(dir, name)
            && let Some((number, line)) = first_changed_line(recorded, &current)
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
pub(super) fn read_current(dir: &Path, name: &str) -> Option<String> {
    let path = resolve_path(dir, name);
    let current = source::ScenarioSyntax::of_path(&path).map(|_| source::read(&path, name, None));
    Some(current?.ok()?.text.to_string())
}

/// The number, from one, and the text of the first line of `then` that is another one `now`.
fn first_changed_line<'a>(recorded: &'a str, current: &str) -> Option<(usize, &'a str)> {
    let same = recorded
        .lines()
        .zip(current.lines())
        .take_while(|(a, b)| a == b);
    let same = same.count();
    let (old, new) = (recorded.lines().nth(same), current.lines().nth(same));
    (old != new).then(|| (same + 1, old.unwrap_or_default()))
}
