//! Detection of edits to a scenario's files since a recording or search was made from them.

use std::collections::BTreeMap;
use std::path::Path;

use chaosrun_language::scenario::source;
use chaosrun_outcome::outcome::text::short_line;

use super::context::Campaign;
use crate::recording::resolve_path;

impl Campaign {
    /// Warns about each file that now differs from its recorded text, so that a user who has fixed a
    /// scenario does not mistake an old run for a run of the fix. Names are relative to `dir`; missing
    /// files are skipped.
    pub(crate) fn note_edits(&self, dir: &Path, texts: &BTreeMap<String, String>) {
        describe_edits(dir, texts)
            .iter()
            .for_each(|edit| self.note(edit));
    }
}

/// The warnings of [`Campaign::note_edits`].
pub(super) fn describe_edits(dir: &Path, texts: &BTreeMap<String, String>) -> Vec<String> {
    let describe = |(name, recorded): (&String, &String)| {
        let (number, line) = first_changed_line(recorded, &current_text(dir, name)?)?;
        let (name, line) = (short_line(name), short_line(line.trim()));
        Some(format!(
            "{name} has changed since it was recorded; line {number} was `{line}`"
        ))
    };
    texts.iter().filter_map(describe).collect()
}

/// The current text of a scenario file that a recording names. A recording can name any path, so only files
/// named like scenarios or env files are opened, and the text is only ever compared.
pub(super) fn current_text(dir: &Path, name: &str) -> Option<String> {
    let path = resolve_path(dir, name);
    let is_source =
        source::is_loadable(&path) || path.file_name()?.to_string_lossy().contains("env");
    let current = is_source.then(|| source::read_text(&path, name, None));
    Some(current?.ok()?.text.to_string())
}

/// The number (from 1) and the recorded text of the first line that differs.
fn first_changed_line<'a>(recorded: &'a str, current: &str) -> Option<(usize, &'a str)> {
    let same = recorded
        .lines()
        .zip(current.lines())
        .take_while(|(a, b)| a == b)
        .count();
    let (old, new) = (recorded.lines().nth(same), current.lines().nth(same));
    (old != new).then(|| (same + 1, old.unwrap_or_default()))
}
