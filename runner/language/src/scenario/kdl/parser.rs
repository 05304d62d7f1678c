//! The adapter around the `kdl` crate: it prepares input that the crate can parse in bounded time
//! and stack, and converts the result to the document tree.

use std::ops::Range;

use kdl::{KdlDiagnostic, KdlDocument, KdlEntry, KdlNode, KdlValue};

use super::lexer::{KdlToken, KdlTokenKind, tokens};
use super::patched::PatchedText;
use crate::scenario::codes;
use crate::scenario::diag::{Diag, Diags};
use crate::scenario::source::Span;
use crate::scenario::tree::{RawValue, TreeEntry, TreeValue};

/// The wrapper around the input. The children of a node follow the same grammar as a document, but
/// there the crate stops at the first error. At the top level it would continue, using another
/// stack frame for each error.
const OPEN: &str = "x {\n";
const CLOSE: &str = "\n}";

/// The stack size of the parser thread. The crate needs up to 7 KiB per nesting level, and much
/// more in debug builds.
const STACK: usize = 64 << 20;

/// The maximum nesting depth of blocks that `/-` comments out.
const MAX_COMMENTED: usize = 8;

/// An error from the `kdl` crate, with its byte range in the file.
pub(super) struct KdlParseError {
    pub range: Range<usize>,
    pub message: String,
    pub help: Option<String>,
}

/// Parses the patched text with the `kdl` crate.
///
/// # Errors
/// Returns the crate's errors, at least one.
pub(super) fn read(
    patched: &PatchedText,
    file: u32,
    diags: &mut Diags,
) -> Result<Vec<TreeEntry>, Vec<KdlParseError>> {
    let text = patched.text();
    let tokens = tokens(&text);
    let chunks = split_chunks(&text, &tokens).map_err(|refusal| vec![refusal])?;
    let parse = || -> Result<KdlNode, Vec<KdlParseError>> {
        let mut errors = Vec::new();
        let mut main = None;
        for (range, bytes) in &chunks {
            let input = ParserInput::new(range.start, bytes, patched);
            match KdlNode::parse(&input.text) {
                Ok(node) => main = Some(node),
                Err(error) => errors.extend(error.diagnostics.iter().map(|d| input.to_error(d))),
            }
        }
        match main {
            Some(node) if errors.is_empty() => Ok(node),
            _ => Err(errors),
        }
    };
    let node = on_large_stack(parse)?;
    let whole = ParserInput::new(0, &[], patched);
    let mut tree = TreeBuilder {
        file,
        patched,
        input: &whole,
        blocks: blocks(&tokens),
        diags,
    };
    Ok(node.children().map_or_else(Vec::new, |d| tree.nodes(d)))
}

/// Runs the parser on a thread with a large stack, and turns a panic into an error.
fn on_large_stack<T: Send>(
    parse: impl FnOnce() -> Result<T, Vec<KdlParseError>> + Send,
) -> Result<T, Vec<KdlParseError>> {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(STACK);
        let failed = |message: &str| {
            Err(vec![KdlParseError {
                range: 0..0,
                message: message.to_owned(),
                help: None,
            }])
        };
        match builder.spawn_scoped(scope, parse) {
            Ok(thread) => thread
                .join()
                .unwrap_or_else(|_| failed("the KDL parser failed on this file")),
            Err(_) => failed("not enough memory to start the KDL parser's thread"),
        }
    })
}

/// A part of the text that is parsed separately: its byte range and its content.
type KdlChunk = (Range<usize>, Vec<u8>);

/// Splits the text into chunks that are parsed separately. The last chunk is the whole document.
///
/// Each block that `/-` comments out becomes its own chunk and is blanked in its parent, because
/// the crate parses such a block twice, which is exponential when they nest. Inside block comments
/// `/` and `*` are blanked, because the crate uses a stack frame for each.
fn split_chunks(text: &str, tokens: &[KdlToken]) -> Result<Vec<KdlChunk>, KdlParseError> {
    let mut commented = 0;
    let mut bytes = text.as_bytes().to_vec();
    let mut out = Vec::new();
    // For each open block: whether its node is commented out, and its start offset if the block is.
    let mut stack: Vec<(bool, Option<usize>)> = Vec::new();
    let (mut node, mut next, mut fresh) = (false, false, true);
    for token in tokens {
        match token.kind {
            KdlTokenKind::BlockComment => {
                let inner = &mut bytes[token.start + 2..token.end - 2];
                inner
                    .iter_mut()
                    .filter(|byte| b"/*".contains(byte))
                    .for_each(|byte| *byte = b' ');
            }
            KdlTokenKind::Slashdash if fresh => node = true,
            KdlTokenKind::Slashdash => next = true,
            KdlTokenKind::Open => {
                let dead = (node || next).then_some(token.end);
                commented += usize::from(dead.is_some());
                if commented > MAX_COMMENTED {
                    return Err(KdlParseError {
                        range: token.start..token.end,
                        message: format!(
                            "blocks commented out with `/-` are nested more than \
                             {MAX_COMMENTED} levels deep"
                        ),
                        help: Some("delete some of the commented-out blocks".to_owned()),
                    });
                }
                stack.push((node, dead));
                (node, next, fresh) = (false, false, true);
            }
            KdlTokenKind::Close => {
                let (outer, dead) = stack.pop().unwrap_or_default();
                if let Some(start) = dead {
                    commented -= 1;
                    let inner = &mut bytes[start..token.start];
                    if inner.iter().any(|byte| *byte != b' ') {
                        out.push((start..token.start, inner.to_vec()));
                        inner.fill(b' ');
                    }
                }
                (node, next, fresh) = (outer, false, false);
            }
            // A line break between `/-` and its target does not end the node.
            KdlTokenKind::Newline | KdlTokenKind::LineComment if next || (node && fresh) => {}
            KdlTokenKind::Newline | KdlTokenKind::LineComment | KdlTokenKind::Semicolon => {
                (node, next, fresh) = (false, false, true);
            }
            KdlTokenKind::Space | KdlTokenKind::Continuation => {}
            _ => (next, fresh) = (false, false),
        }
    }
    out.push((0..text.len(), bytes));
    Ok(out)
}

/// The text passed to the `kdl` crate, with the mapping from its offsets back to file offsets.
struct ParserInput {
    text: String,
    /// The file offset of the first byte after the wrapper.
    base: usize,
    /// The file offsets before which a space was inserted.
    gaps: Vec<usize>,
}

impl ParserInput {
    fn new(base: usize, bytes: &[u8], patched: &PatchedText) -> Self {
        let end = if bytes.is_empty() {
            usize::MAX
        } else {
            base + bytes.len()
        };
        let gaps: Vec<usize> = patched.gaps().range(base..end).copied().collect();
        let mut text = String::with_capacity(bytes.len() + gaps.len() + 8);
        text.push_str(OPEN);
        let mut from = 0;
        for gap in gaps.iter().map(|gap| (gap - base).min(bytes.len())) {
            text.push_str(&String::from_utf8_lossy(&bytes[from..gap]));
            text.push(' ');
            from = gap;
        }
        text.push_str(&String::from_utf8_lossy(&bytes[from..]));
        text.push_str(CLOSE);
        Self { text, base, gaps }
    }

    /// Maps an offset in the parser's input to a file offset.
    fn file_offset(&self, at: usize) -> usize {
        let at = at.saturating_sub(OPEN.len());
        // The n-th inserted space is n bytes later in the input than in the file.
        let (mut low, mut high) = (0, self.gaps.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.gaps[middle] - self.base + middle < at {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        self.base + at - low
    }

    fn range(&self, offset: usize, len: usize) -> Range<usize> {
        self.file_offset(offset)..self.file_offset(offset + len)
    }

    fn to_error(&self, diagnostic: &KdlDiagnostic) -> KdlParseError {
        let message = diagnostic.message.clone().unwrap_or_default();
        let mut chars = message.chars();
        let message = match chars.next() {
            Some(first) => first.to_lowercase().chain(chars).collect(),
            None => "invalid KDL 2 syntax".to_owned(),
        };
        KdlParseError {
            range: self.range(diagnostic.span.offset(), diagnostic.span.len()),
            message,
            help: diagnostic.help.clone(),
        }
    }
}

/// Returns the start and end offset of each block, sorted by start.
fn blocks(tokens: &[KdlToken]) -> Vec<(usize, usize)> {
    let (mut out, mut open) = (Vec::new(), Vec::new());
    for token in tokens {
        match token.kind {
            KdlTokenKind::Open => {
                open.push(out.len());
                out.push((token.start, token.end));
            }
            KdlTokenKind::Close => {
                if let Some(block) = open.pop() {
                    out[block].1 = token.end;
                }
            }
            _ => {}
        }
    }
    out
}

/// Converts the `kdl` crate's document into the document tree.
struct TreeBuilder<'a> {
    file: u32,
    patched: &'a PatchedText,
    input: &'a ParserInput,
    blocks: Vec<(usize, usize)>,
    diags: &'a mut Diags,
}

impl TreeBuilder<'_> {
    fn span(&self, range: Range<usize>) -> Span {
        Span::new(self.file, range.start, range.end)
    }

    fn nodes(&mut self, document: &KdlDocument) -> Vec<TreeEntry> {
        let nodes = document.nodes().iter();
        nodes.filter_map(|node| self.node(node)).collect()
    }

    fn node(&mut self, node: &KdlNode) -> Option<TreeEntry> {
        let name = node.name();
        let range = self.input.range(name.span().offset(), name.span().len());
        if self.patched.is_placeholder(range.start) {
            return None;
        }
        let key_span = self.span(range);
        if let (Some(ty), Some(format)) = (node.ty(), node.format()) {
            self.type_annotation(ty, &format.before_ty_name, &format.after_ty_name);
        }
        let (mut args, mut entries) = (Vec::new(), Vec::new());
        let mut end = name.span().offset() + name.span().len();
        for entry in node.entries() {
            end = entry.span().offset() + entry.span().len();
            self.entry(entry, &mut args, &mut entries);
        }
        let mut last = self.input.file_offset(end);
        if let (Some(children), Some(format)) = (node.children(), node.format()) {
            let open = self.input.file_offset(end + format.before_children.len());
            let block = self.blocks.binary_search_by_key(&open, |block| block.0);
            last = block.map_or(open + 1, |block| self.blocks[block].1);
            entries.extend(self.nodes(children));
        }
        let span = key_span.to(self.span(last..last));
        Some(TreeEntry {
            key: name.value().to_owned(),
            key_span,
            value: TreeValue {
                raw: RawValue::Node(args, entries),
                span,
            },
        })
    }

    fn entry(&mut self, entry: &KdlEntry, args: &mut Vec<TreeValue>, props: &mut Vec<TreeEntry>) {
        let range = self.input.range(entry.span().offset(), entry.span().len());
        let written = entry.format().map_or(0, |format| format.value_repr.len());
        let start = range.end.saturating_sub(written).max(range.start);
        let span = self.span(start..range.end);
        if self.patched.is_placeholder(range.start) || self.patched.is_placeholder(start) {
            let raw = RawValue::Broken;
            args.push(TreeValue { raw, span });
            return;
        }
        if let (Some(ty), Some(format)) = (entry.ty(), entry.format()) {
            self.type_annotation(ty, &format.before_ty_name, &format.after_ty_name);
        }
        let value = TreeValue {
            raw: raw(entry.value()),
            span,
        };
        let Some(name) = entry.name() else {
            args.push(value);
            return;
        };
        let key = self.input.range(name.span().offset(), name.span().len());
        props.push(TreeEntry {
            key: name.value().to_owned(),
            key_span: self.span(key),
            value,
        });
    }

    /// Reports a `(type)` annotation, which scenarios do not use.
    fn type_annotation(&mut self, name: &kdl::KdlIdentifier, before: &str, after: &str) {
        let offset = name.span().offset().saturating_sub(before.len() + 1);
        let len = before.len() + name.span().len() + after.len() + 2;
        let range = self.input.range(offset, len);
        self.diags.push(
            Diag::error(
                codes::KDL_SYNTAX,
                "a type annotation has no meaning in a scenario",
            )
            .label(self.span(range), "remove it")
            .help("the key determines the type of its value"),
        );
    }
}

fn raw(value: &KdlValue) -> RawValue {
    match value {
        KdlValue::Null => RawValue::Null,
        KdlValue::Bool(b) => RawValue::Bool(*b),
        KdlValue::Integer(n) => i64::try_from(*n).map_or(RawValue::BigInt, RawValue::Int),
        KdlValue::Float(_) => RawValue::Float,
        KdlValue::String(s) => RawValue::Str(s.clone()),
    }
}
