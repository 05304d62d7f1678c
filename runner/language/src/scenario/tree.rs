//! The untyped document tree that both the KDL and the TOML parser produce.
//!
//! A KDL node and a TOML table are nearly the same, and their one difference ends here: a KDL node
//! has positional arguments. Validation names them from the vocabulary, so that
//! `disk "data" size="1MiB"` and `[disk.data] size = "1MiB"` become equal.

use super::source::Span;

/// An untyped value with its span.
#[derive(Debug, Clone, PartialEq)]
pub struct TreeValue {
    /// The parsed value.
    pub raw: RawValue,
    /// Its span in the source.
    pub span: Span,
}

/// A value as parsed, before validation.
#[derive(Debug, Clone, PartialEq)]
pub enum RawValue {
    /// A syntax error that has already been reported.
    Broken,
    /// KDL's `#null`.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer that fits an `i64`. Larger ones are [`Self::BigInt`].
    Int(i64),
    /// An integer that does not fit an `i64`.
    BigInt,
    /// A floating-point number. No key accepts one, so its value is not stored.
    Float,
    /// A TOML date or time. Under the key `date` it becomes a string before validation.
    Datetime,
    /// A string.
    Str(String),
    /// A TOML array.
    List(Vec<TreeValue>),
    /// A TOML table.
    Table(Vec<TreeEntry>),
    /// A KDL node: its arguments, and its properties and children in source order.
    Node(Vec<TreeValue>, Vec<TreeEntry>),
}

impl RawValue {
    /// The name of the value's type, for messages.
    #[must_use]
    pub fn describe(&self) -> &'static str {
        match self {
            Self::Broken => "something unreadable",
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Int(_) | Self::BigInt => "an integer",
            Self::Float => "a floating-point number",
            Self::Datetime => "a date or time",
            Self::Str(_) => "a string",
            Self::List(_) => "a list",
            Self::Table(_) => "a table",
            Self::Node(args, entries) => match (args.as_slice(), entries.is_empty()) {
                ([], true) => "nothing",
                ([one], true) => one.raw.describe(),
                (_, true) => "several values",
                _ => "a block",
            },
        }
    }
}

/// A key and its untyped value.
#[derive(Debug, Clone, PartialEq)]
pub struct TreeEntry {
    /// The key, or the KDL node's name.
    pub key: String,
    /// The span of the key.
    pub key_span: Span,
    /// The value.
    pub value: TreeValue,
}

impl TreeValue {
    /// Returns a copy with all spans reset, for comparisons.
    #[must_use]
    pub fn without_spans(&self) -> Self {
        let values = |list: &[Self]| list.iter().map(Self::without_spans).collect();
        let entries = |list: &[TreeEntry]| list.iter().map(TreeEntry::without_spans).collect();
        let raw = match &self.raw {
            RawValue::List(items) => RawValue::List(values(items)),
            RawValue::Table(inner) => RawValue::Table(entries(inner)),
            RawValue::Node(args, inner) => RawValue::Node(values(args), entries(inner)),
            plain => plain.clone(),
        };
        Self {
            raw,
            span: Span::default(),
        }
    }
}

impl TreeEntry {
    /// Returns a copy with all spans reset, for comparisons.
    #[must_use]
    pub fn without_spans(&self) -> Self {
        Self {
            key: self.key.clone(),
            key_span: Span::default(),
            value: self.value.without_spans(),
        }
    }
}
