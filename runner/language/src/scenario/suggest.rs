//! Spelling suggestions ("did you mean") and lists of alternatives for diagnostics.

use strsim::osa_distance;

/// Returns the candidate closest to `word`, if the difference looks like a typo or is only case,
/// `_` for `-`, or a plural.
#[must_use]
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // A very long word can't be close to any candidate, and comparing it would be slow.
    if word.len() > 64 {
        return None;
    }
    let plain = normalize(word);
    let limit = (plain.chars().count() / 3).clamp(1, 3);
    candidates
        .into_iter()
        .filter(|c| c.len() <= 64)
        .map(|c| (osa_distance(&plain, &normalize(c)), c))
        // Names that differ only in digits, like `n4` and `n1`, are different items, not typos.
        .filter(|(d, c)| {
            *d <= limit
                && *d < c.chars().count()
                && (*d == 0 || without_digits(&plain) != without_digits(&normalize(c)))
        })
        .min()
        .map(|(_, c)| c)
}

/// Like [`nearest`], formatted as "did you mean `x`?".
#[must_use]
pub fn did_you_mean<'a>(
    word: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    nearest(word, candidates).map(|c| format!("did you mean `{c}`?"))
}

/// Formats words as "`a`, `b` or `c`", listing at most 40.
#[must_use]
pub fn one_of<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<&str> = words.into_iter().collect();
    let shown: Vec<String> = words.iter().take(40).map(|w| format!("`{w}`")).collect();
    match shown.as_slice() {
        [] => String::new(),
        [one] => one.clone(),
        _ if words.len() > shown.len() => format!(
            "{} and {} more",
            shown.join(", "),
            words.len() - shown.len()
        ),
        [all @ .., last] => format!("{} or {last}", all.join(", ")),
    }
}

fn without_digits(word: &str) -> String {
    word.chars().filter(|c| !c.is_ascii_digit()).collect()
}

fn normalize(word: &str) -> String {
    let word = word.to_lowercase().replace('_', "-");
    match word.strip_suffix('s') {
        Some(stem) if stem.len() > 2 => stem.to_owned(),
        _ => word,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_case_plurals_and_underscores_are_recognized() {
        let keys = ["memory", "vcpus", "restart-after", "network"];
        assert_eq!(nearest("memroy", keys), Some("memory"));
        assert_eq!(nearest("Memory", keys), Some("memory"));
        assert_eq!(nearest("vcpu", keys), Some("vcpus"));
        assert_eq!(nearest("networks", keys), Some("network"));
        assert_eq!(nearest("restart_after", keys), Some("restart-after"));
    }

    #[test]
    fn an_unrelated_word_gets_no_suggestion() {
        assert_eq!(nearest("banana", ["memory", "vcpus"]), None);
        assert_eq!(nearest("x", ["at"]), None);
        assert_eq!(nearest("n4", ["n1", "n2"]), None);
        assert_eq!(nearest(&"m".repeat(10_000), ["memory"]), None);
    }
}
