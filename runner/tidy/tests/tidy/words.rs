//! Rule: banned words and paths, each with a suggested replacement.

use crate::Finding;
use crate::sources::Sources;

/// The banned strings with their advice. An uppercase entry matches a whole word; any other matches
/// a substring, case-insensitively.
const WORDS: &[(&str, &str)] = &[
    ("artefact", "write `artifact`"),
    ("TODO", UNFINISHED),
    ("FIXME", UNFINISHED),
    ("XXX", UNFINISHED),
    (concat!("/", "home/"), PATH),
    (concat!("/", "root/"), PATH),
];

/// Like [`WORDS`], but not checked in the older scripts that [`LINT_EXEMPT`] lists.
const PHRASES: &[(&str, &str)] = &[
    ("anew", "write `again`, or a verb such as `rebuild`"),
    ("gone on from", "write `resumed` or `forked from`"),
    ("go on from", "write `resume` or `fork from`"),
    ("see the module.", "state a fact about the item"),
];

/// The list of scripts that predate their linters, one path per line.
const LINT_EXEMPT: &str = ".ci/lint-exempt";

const UNFINISHED: &str = "finish the work, or open an issue for it";
const PATH: &str = "do not use paths that are specific to one machine";

/// Third-party and generated files, and the files that have to name the banned words.
const SKIPPED: [&str; 6] = [
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "Cargo.lock",
    "guests/bare/Cargo.lock",
    "runner/tidy/tests/tidy/known.rs",
    "runner/tidy/tests/tidy/words.rs",
];

/// Reports banned words in the content and the path of every file.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let exempt = sources.get(LINT_EXEMPT).map_or("", |file| &file.text);
    let mut found = Vec::new();
    for file in sources
        .all()
        .filter(|file| !SKIPPED.contains(&file.path.as_str()))
    {
        let is_exempt = exempt.lines().any(|path| path == file.path);
        let phrases = if is_exempt { &[] } else { PHRASES };
        let lines = std::iter::once(file.path.as_str()).chain(file.text.lines());
        for (line, text) in lines.enumerate() {
            let lower = text.to_lowercase();
            let hits = WORDS
                .iter()
                .chain(phrases)
                .filter(|(word, _)| contains_word(text, &lower, word));
            found.extend(hits.map(|(word, instead)| Finding {
                rule: "words",
                path: file.path.clone(),
                line,
                what: word.to_string(),
                advice: instead.to_string(),
            }));
        }
    }
    found
}

fn contains_word(line: &str, lower: &str, word: &str) -> bool {
    if word.chars().all(char::is_uppercase) {
        line.split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|part| part == word)
    } else {
        lower.contains(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found_in(path: &str, text: &str) -> Vec<String> {
        let found = findings(&Sources::sample(&[(path, text)]));
        found
            .into_iter()
            .map(|finding| format!("{}:{}", finding.line, finding.what))
            .collect()
    }

    #[test]
    fn every_word_of_the_list_is_found_in_code_and_pages() {
        for (word, _) in WORDS.iter().chain(PHRASES) {
            for path in ["docs/A.md", "a/src/b.rs", "a/Cargo.toml"] {
                let text = format!("# 1\n# the {word} here\n");
                let text = text.replace('#', if path.ends_with(".rs") { "//" } else { "#" });
                assert_eq!(found_in(path, &text), [format!("2:{word}")]);
            }
        }
        assert_eq!(found_in("a.rs", "struct Artefacts;"), ["1:artefact"]);
        assert_eq!(found_in("src/artefacts.rs", "// x"), ["0:artefact"]);
    }

    #[test]
    fn exempt_scripts_skip_only_the_phrases() {
        let text = "# anew TODO";
        let sources = Sources::sample(&[(LINT_EXEMPT, "a.sh\n"), ("a.sh", text), ("b.sh", text)]);
        let found: Vec<_> = findings(&sources)
            .into_iter()
            .map(|finding| format!("{}:{}", finding.path, finding.what))
            .collect();
        assert_eq!(found, ["a.sh:TODO", "b.sh:TODO", "b.sh:anew"]);
    }

    #[test]
    fn other_words_are_not_found() {
        assert_eq!(
            found_in(
                "a.md",
                "An artifact, a TODOS list, todo, and home/ are fine.\n"
            ),
            [""; 0]
        );
        assert_eq!(found_in("LICENSE-MIT", "artefact"), [""; 0]);
    }
}
