//! The role of a file: its path without the parts that differ between files of the same purpose.

/// Whether a word looks like a counter, a hash or the output of `mkstemp`.
fn is_variable(word: &str, is_among_digits: bool) -> bool {
    let has_odd_case =
        word.chars().skip(1).any(char::is_uppercase) && word.chars().any(char::is_lowercase);
    let is_hex = word.chars().all(|letter| letter.is_ascii_hexdigit());
    word.contains(char::is_numeric) || has_odd_case || is_among_digits && is_hex && word.len() >= 4
}

fn push_wildcard(role: &mut String) {
    // Random names can contain separators, so a run of variable words counts once.
    let kept = role.trim_end_matches(['-', '_']).len();
    match role[..kept].ends_with('*') {
        true => role.truncate(kept),
        false => role.push('*'),
    }
}

/// Replaces the variable parts of `path` with `*`. Findings contain the resulting site IDs, so this is part
/// of the machine model.
pub fn file_role(path: &str) -> String {
    let mut role = String::with_capacity(path.len());
    for name in path.split_inclusive('/') {
        let is_among_digits = name.contains(char::is_numeric);
        let mut rest = name;
        while let Some(first) = rest.chars().next() {
            let length = rest
                .find(|letter: char| !letter.is_alphanumeric())
                .unwrap_or(rest.len());
            let (word, after) = rest.split_at(length.max(first.len_utf8()));
            rest = after;
            if word.starts_with("tmp") && (length > 3 || rest.trim_end_matches('/').len() > 6) {
                // The libraries of Python, Rust and coreutils put random characters after this prefix.
                role.push_str("tmp*");
                let random = rest
                    .strip_prefix('.')
                    .filter(|_| length == 3)
                    .unwrap_or(rest);
                rest = &random[random.find(['.', '/']).unwrap_or(random.len())..];
            } else if length > 0 && is_variable(word, is_among_digits) {
                push_wildcard(&mut role);
            } else {
                role.push_str(word);
            }
        }
    }
    role
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_and_numbered_names_lose_their_variable_parts() {
        for (path, role) in [
            ("/data/000017.sst", "/data/*.sst"),
            ("/data/wal-12.log", "/data/wal-*.log"),
            ("/data/.tmpQwErTy", "/data/.tmp*"),
            ("/data/.tmpqwerty/CURRENT", "/data/.tmp*/CURRENT"),
            ("/data/tmp_k_abcde.db", "/data/tmp*.db"),
            ("/tmp/tmp.abcdefghij", "/tmp/tmp*"),
            ("/data/state.aBcDeF", "/data/state.*"),
            (
                "/data/3f2a9c10-abcd-4e21-9a7b-0c1d2e3f4a5b.blob",
                "/data/*.blob",
            ),
        ] {
            assert_eq!(file_role(path), role);
        }
    }

    #[test]
    fn fixed_names_stay() {
        for path in [
            "/data/manifest.tmp",
            "/tmp/journal/MANIFEST",
            "/data/Cache/feed",
            "/données/é.db",
            "",
        ] {
            assert_eq!(file_role(path), path);
        }
    }
}
