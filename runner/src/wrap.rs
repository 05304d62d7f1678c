//! Line wrapping for prose that contains paths and options.

use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

/// Breaks text into indented lines. It breaks only at spaces, so that a path can be copied whole.
pub(crate) fn wrap(text: &str, width: usize, indent: &str) -> String {
    let options = Options::new(width)
        .initial_indent(indent)
        .subsequent_indent(indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(text, options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_indented_and_break_only_at_spaces() {
        let wrapped = wrap("see /a-long/file-name or use --no-build", 12, "  ");
        assert_eq!(
            wrapped,
            "  see\n  /a-long/file-name\n  or use\n  --no-build"
        );
    }
}
