//! Rust source as token trees, which is all the syntax that the rules need.
//!
//! Macro bodies are token trees too, so they are checked like other code.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// A token or a bracketed group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    /// A keyword or identifier, with its line.
    Word(String, usize),
    /// A punctuation character.
    Punct(char),
    /// A literal or a doc comment, with its first and last line.
    Literal {
        text: String,
        first: usize,
        last: usize,
    },
    /// A bracketed group, with the line of its closing bracket. `open` is `(`, `[`, `{`, or a space
    /// for the invisible delimiter of a macro expansion.
    Group {
        open: char,
        inner: Vec<Tree>,
        last: usize,
    },
}

impl Tree {
    /// Whether the token is this keyword or identifier.
    pub fn is_word(&self, word: &str) -> bool {
        matches!(self, Tree::Word(text, _) if text == word)
    }

    /// Returns the contents if this is a group that opens with `bracket`.
    pub fn group(&self, bracket: char) -> Option<&[Tree]> {
        match self {
            Tree::Group { open, inner, .. } if *open == bracket => Some(inner),
            _ => None,
        }
    }
}

/// Tokenizes a file.
///
/// # Errors
/// If the text does not lex as Rust.
pub fn read(text: &str) -> Result<Vec<Tree>, String> {
    let stream: TokenStream = text
        .parse()
        .map_err(|e: proc_macro2::LexError| e.to_string())?;
    let trees = trees(stream);
    // proc_macro2 retains the text to resolve spans. All line numbers have been extracted, so free
    // it.
    proc_macro2::extra::invalidate_current_thread_spans();
    Ok(trees)
}

fn trees(stream: TokenStream) -> Vec<Tree> {
    let tree = |token| match token {
        TokenTree::Ident(ident) => Tree::Word(ident.to_string(), ident.span().start().line),
        TokenTree::Punct(punct) => Tree::Punct(punct.as_char()),
        TokenTree::Literal(literal) => Tree::Literal {
            text: literal.to_string(),
            first: literal.span().start().line,
            last: literal.span().end().line,
        },
        TokenTree::Group(group) => Tree::Group {
            open: match group.delimiter() {
                Delimiter::Parenthesis => '(',
                Delimiter::Bracket => '[',
                Delimiter::Brace => '{',
                Delimiter::None => ' ',
            },
            last: group.span_close().start().line,
            inner: trees(group.stream()),
        },
    };
    stream.into_iter().map(tree).collect()
}

/// Calls `each` with every level of nesting, the outermost first.
pub fn levels<'a>(trees: &'a [Tree], each: &mut impl FnMut(&'a [Tree])) {
    each(trees);
    for tree in trees {
        if let Tree::Group { inner, .. } = tree {
            levels(inner, each);
        }
    }
}

/// Returns the code without its `#[cfg(test)]` parts.
pub fn without_tests(trees: &[Tree]) -> Vec<Tree> {
    let mut retained = Vec::with_capacity(trees.len());
    let mut rest = trees;
    while let Some((first, after)) = rest.split_first() {
        if let Some(attribute) = attribute(rest)
            && is_for_tests(attribute)
        {
            rest = after_item(&rest[2..]);
            continue;
        }
        retained.push(match first {
            Tree::Group { open, inner, last } => Tree::Group {
                open: *open,
                inner: without_tests(inner),
                last: *last,
            },
            other => other.clone(),
        });
        rest = after;
    }
    retained
}

/// Returns the contents of the outer attribute at the start of `trees`, if there is one.
pub fn attribute(trees: &[Tree]) -> Option<&[Tree]> {
    match trees {
        [Tree::Punct('#'), group, ..] => group.group('['),
        _ => None,
    }
}

/// Whether an attribute is a `cfg` that requires `test`.
pub fn is_for_tests(attribute: &[Tree]) -> bool {
    let [cfg, Tree::Group { inner, .. }] = attribute else {
        return false;
    };
    let negated = inner.iter().any(|tree| tree.is_word("not"));
    let mut found = false;
    levels(inner, &mut |level| {
        found |= level.iter().any(|tree| tree.is_word("test"))
    });
    cfg.is_word("cfg") && found && !negated
}

/// Skips the first item, field or statement, including its remaining attributes.
fn after_item(mut trees: &[Tree]) -> &[Tree] {
    while attribute(trees).is_some() {
        trees = &trees[2..];
    }
    const STARTS: [&str; 15] = [
        "async",
        "const",
        "enum",
        "extern",
        "fn",
        "impl",
        "macro_rules",
        "mod",
        "pub",
        "static",
        "struct",
        "trait",
        "type",
        "unsafe",
        "use",
    ];
    // A field ends at a comma, but an item can contain commas in its generics.
    let field = matches!(trees, [Tree::Word(..), Tree::Punct(':'), ..]);
    let item = !field
        && STARTS
            .iter()
            .any(|word| trees.first().is_some_and(|tree| tree.is_word(word)));
    let end = trees.iter().position(|tree| match tree {
        Tree::Punct(';') => true,
        Tree::Punct(',') => !item,
        Tree::Group { open, .. } => *open == '{',
        _ => false,
    });
    &trees[end.map_or(trees.len(), |end| end + 1)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(trees: &[Tree]) -> Vec<String> {
        let mut found = Vec::new();
        levels(trees, &mut |level| {
            found.extend(level.iter().filter_map(|tree| match tree {
                Tree::Word(word, line) => Some(format!("{word}:{line}")),
                _ => None,
            }));
        });
        found
    }

    #[test]
    fn tokens_have_their_lines_in_every_file() {
        for _ in 0..2 {
            assert_eq!(words(&read("a\nb (\n c)").unwrap()), ["a:1", "b:2", "c:3"]);
        }
    }

    #[test]
    fn test_only_code_is_removed() {
        let text = "a! {}
            #[cfg(test)] #[allow(x)] mod tests { b }
            #[cfg(all(test, unix))] pub fn c<T, U>() { d }
            #[cfg(not(test))] fn e() {}
            struct F { #[cfg(test)] g: u8, h: u8 }
            #[cfg(test)] use i::{j, k};
            l";
        let retained = words(&without_tests(&read(text).unwrap()));
        let retained: Vec<_> = retained
            .iter()
            .filter_map(|word| word.split(':').next())
            .collect();
        let known = [
            "a", "fn", "e", "struct", "F", "l", "cfg", "test", "not", "h", "u8",
        ];
        let (retained, known): (std::collections::BTreeSet<_>, _) =
            (retained.into_iter().collect(), known.into_iter().collect());
        assert_eq!(retained, known);
    }
}
