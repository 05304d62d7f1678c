//! The patched copy of a KDL file that the `kdl` crate parses during error recovery. Errors that
//! have been reported are overwritten with spaces, so that offsets stay valid and the rest of the
//! file can still be parsed.

use std::collections::BTreeSet;
use std::ops::Range;

/// A copy of the source text with its syntax errors patched out.
pub(super) struct PatchedText {
    bytes: Vec<u8>,
    /// The offsets before which the parser's input gets an extra space.
    gaps: BTreeSet<usize>,
    /// The offsets of placeholder words that stand in for invalid values.
    placeholders: BTreeSet<usize>,
    /// The number of `}` to append.
    unclosed: usize,
}

impl PatchedText {
    /// Copies the text, replacing a leading byte order mark with spaces.
    pub(super) fn new(text: &str) -> Self {
        let mut patched = Self {
            bytes: text.as_bytes().to_vec(),
            gaps: BTreeSet::new(),
            placeholders: BTreeSet::new(),
            unclosed: 0,
        };
        if text.starts_with('\u{feff}') {
            patched.blank(0..3);
        }
        patched
    }

    /// Returns the patched text, with the missing `}` appended.
    pub(super) fn text(&self) -> String {
        let mut text = String::from_utf8_lossy(&self.bytes).into_owned();
        // No comment or string is open here, but the last line may be unterminated.
        text.push_str(&"\n}".repeat(self.unclosed));
        text
    }

    /// Overwrites a range of whole characters with spaces.
    pub(super) fn blank(&mut self, range: Range<usize>) {
        self.fill(range, b' ');
    }

    /// Overwrites a line with spaces, except for braces, which may belong to other nodes.
    pub(super) fn blank_but_braces(&mut self, range: Range<usize>) {
        let braces = |byte: &&mut u8| !b"{}".contains(byte);
        if let Some(bytes) = self.bytes.get_mut(range) {
            bytes
                .iter_mut()
                .filter(braces)
                .for_each(|byte| *byte = b' ');
        }
    }

    /// Overwrites a character with a line break.
    pub(super) fn break_line(&mut self, range: Range<usize>) {
        self.fill(range, b'\n');
    }

    fn fill(&mut self, range: Range<usize>, with: u8) {
        let end = range.end.min(self.bytes.len());
        if let Some(bytes) = self.bytes.get_mut(range.start..end) {
            bytes.fill(with);
        }
    }

    /// Replaces a range of whole characters with a placeholder word, so that an invalid value is
    /// not also reported as missing.
    pub(super) fn insert_placeholder(&mut self, range: Range<usize>) {
        self.blank(range.clone());
        // The placeholder must not merge with the preceding token.
        let before = range.start.checked_sub(1).map(|at| self.bytes[at]);
        let apart = before.is_none_or(|byte| b" \t\n={;(".contains(&byte));
        let start = if apart { range.start } else { range.start + 1 };
        if start < range.end {
            self.bytes[start] = b'_';
            self.placeholders.insert(start);
        }
    }

    /// Requests an extra space before offset `at`.
    pub(super) fn insert_space(&mut self, at: usize) {
        self.gaps.insert(at);
    }

    /// Removes everything from offset `at` on.
    pub(super) fn truncate(&mut self, at: usize) {
        self.bytes.truncate(at);
    }

    /// Requests `blocks` more `}` at the end.
    pub(super) fn close(&mut self, blocks: usize) {
        self.unclosed += blocks;
    }

    /// Whether the word at offset `at` is a placeholder for an invalid value.
    pub(super) fn is_placeholder(&self, at: usize) -> bool {
        self.placeholders.contains(&at)
    }

    /// The offsets of the extra spaces.
    pub(super) const fn gaps(&self) -> &BTreeSet<usize> {
        &self.gaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patches_preserve_offsets() {
        let text = "\u{feff}a é {1} [";
        let mut patched = PatchedText::new(text);
        patched.insert_placeholder(5..7);
        patched.insert_placeholder(9..10);
        patched.blank(12..13);
        patched.close(1);
        assert_eq!(patched.text(), "   a _  {_}  \n}");
        assert!(
            patched.is_placeholder(5) && patched.is_placeholder(9) && !patched.is_placeholder(12)
        );
        assert_eq!(patched.text().len(), text.len() + 2);
    }
}
