//! The validated form of a scenario document: every key is known, every value is parsed, and
//! positional arguments are stored under their key names. KDL and TOML are indistinguishable from
//! here on.

use std::sync::Arc;

use chaosrun_chance::Chance;

use super::scalar::{self, RateValue};
use super::source::{Span, Spanned};
use super::tree::TreeValue;
use super::vocab::{KeyDef, SectionDef, ValueType};

/// A validated block of keys and values.
#[derive(Debug, Clone)]
pub struct ScenarioBlock {
    /// The block's definition in the vocabulary.
    pub section: &'static SectionDef,
    /// The block's name, for named blocks such as `node "n1"`.
    pub name: Option<Spanned<String>>,
    /// The span of the block's key. In KDL it includes the arguments and properties.
    pub span: Span,
    /// The keys that are present, in source order.
    pub fields: Vec<BlockField>,
}

/// A key and its parsed value.
#[derive(Debug, Clone)]
pub struct BlockField {
    /// The key's definition in the vocabulary.
    pub key: &'static KeyDef,
    /// The span of the key.
    pub key_span: Span,
    /// The parsed value.
    pub value: Spanned<FieldValue>,
}

/// A value, parsed according to the type of its key.
#[derive(Debug, Clone)]
pub enum FieldValue {
    /// A boolean.
    Bool(bool),
    /// An integer. Also used for signed durations and dates (in nanoseconds) and for drift (in
    /// parts per billion).
    Int(i64),
    /// A list of integers.
    Ints(Vec<Spanned<i64>>),
    /// A string, name, pattern, path or keyword.
    Text(String),
    /// A list of strings, names or keywords.
    Texts(Vec<Spanned<String>>),
    /// Nanoseconds, bytes, or bits per second.
    Amount(u64),
    /// An inclusive range of nanoseconds or of seeds.
    Range(u64, u64),
    /// A probability.
    Ratio(Chance),
    /// Events per unit of time.
    Rate(RateValue),
    /// A number of nodes; `None` means `minority`.
    Count(Option<u64>),
    /// String values under user-defined keys.
    Map(Vec<(Spanned<String>, String)>),
    /// Untyped values, such as those of a matrix axis.
    Any(Vec<TreeValue>),
    /// A nested block.
    Block(Arc<ScenarioBlock>),
    /// An invalid value that has already been reported.
    Bad,
}

impl ScenarioBlock {
    /// Creates a block with no fields.
    #[must_use]
    pub fn empty(section: &'static SectionDef, span: Span) -> Self {
        Self {
            section,
            name: None,
            span,
            fields: Vec::new(),
        }
    }

    /// All fields with this key.
    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a BlockField> + 'a {
        self.fields.iter().filter(move |f| f.key.name == key)
    }

    /// All nested blocks with this key.
    pub fn blocks<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Arc<ScenarioBlock>> + 'a {
        self.all(key).filter_map(|f| match &f.value.value {
            FieldValue::Block(b) => Some(b),
            _ => None,
        })
    }

    /// The last nested block with this key.
    #[must_use]
    pub fn block(&self, key: &str) -> Option<&Arc<ScenarioBlock>> {
        self.fields
            .iter()
            .rev()
            .filter(|f| f.key.name == key)
            .find_map(|f| match &f.value.value {
                FieldValue::Block(b) => Some(b),
                _ => None,
            })
    }

    /// The last field with this key that is not a block.
    #[must_use]
    pub fn field(&self, key: &str) -> Option<&BlockField> {
        self.fields
            .iter()
            .rev()
            .find(|f| f.key.name == key && !matches!(f.value.value, FieldValue::Block(_)))
    }

    /// Whether the key is present.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.fields.iter().any(|f| f.key.name == key)
    }

    /// The span of the key's value, or of the whole block if the key is absent.
    #[must_use]
    pub fn span_of(&self, key: &str) -> Span {
        self.fields
            .iter()
            .rev()
            .find(|f| f.key.name == key)
            .map_or(self.span, |f| f.value.span)
    }

    fn default_text(&self, key: &str) -> Option<&'static str> {
        self.section
            .key(key, false)
            .map(|k| k.default)
            .filter(|d| !d.is_empty())
    }

    /// The key's value or default, as nanoseconds, bytes or bits per second.
    #[must_use]
    pub fn amount(&self, key: &str) -> Option<u64> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Amount(n)) => Some(*n),
            Some(_) => None,
            None => {
                let text = self.default_text(key)?;
                match self.section.key(key, false)?.kind {
                    ValueType::Size => scalar::size(text).ok(),
                    ValueType::Bandwidth => scalar::bandwidth(text).ok(),
                    _ => scalar::duration(text).ok(),
                }
            }
        }
    }

    /// The key's value or default, for integers, signed durations, drifts and dates.
    #[must_use]
    pub fn int(&self, key: &str) -> Option<i64> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Int(n)) => Some(*n),
            Some(_) => None,
            None => {
                let text = self.default_text(key)?;
                match self.section.key(key, false)?.kind {
                    ValueType::SignedDuration => scalar::signed_duration(text).ok(),
                    ValueType::Drift => scalar::drift(text).ok(),
                    ValueType::Date => super::date::parse(text).ok(),
                    _ => text.parse().ok(),
                }
            }
        }
    }

    /// Like [`Self::int`], for keys whose type excludes negative values.
    #[must_use]
    pub fn unsigned(&self, key: &str) -> Option<u64> {
        self.int(key).and_then(|n| u64::try_from(n).ok())
    }

    /// The key's value or default as a boolean; false if it has neither.
    #[must_use]
    pub fn bool(&self, key: &str) -> bool {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Bool(b)) => *b,
            _ => self.default_text(key) == Some("true"),
        }
    }

    /// The key's value or default as a string.
    #[must_use]
    pub fn text<'a>(&'a self, key: &str) -> Option<&'a str> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Text(s)) => Some(s),
            Some(_) => None,
            None => self.default_text(key),
        }
    }

    /// The key's string value with its span. Ignores the default.
    #[must_use]
    pub fn spanned_text(&self, key: &str) -> Option<Spanned<&str>> {
        let field = self.field(key)?;
        match &field.value.value {
            FieldValue::Text(s) => Some(Spanned::new(s.as_str(), field.value.span)),
            _ => None,
        }
    }

    /// The strings of every occurrence of the key, or the default list if it is absent.
    #[must_use]
    pub fn texts(&self, key: &str) -> Vec<Spanned<String>> {
        let mut out = Vec::new();
        for field in self.all(key) {
            match &field.value.value {
                FieldValue::Texts(list) => out.extend(list.iter().cloned()),
                FieldValue::Text(one) => out.push(Spanned::new(one.clone(), field.value.span)),
                _ => {}
            }
        }
        if out.is_empty() && !self.has(key) {
            let words = self
                .default_text(key)
                .unwrap_or_default()
                .split(',')
                .filter(|w| !w.is_empty());
            out.extend(words.map(|w| Spanned::new(w.to_owned(), self.span)));
        }
        out
    }

    /// The key's value or default as a list of integers.
    #[must_use]
    pub fn ints(&self, key: &str) -> Vec<i64> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Ints(list)) => list.iter().map(|n| n.value).collect(),
            Some(_) => Vec::new(),
            None => self
                .default_text(key)
                .and_then(|t| t.parse().ok())
                .into_iter()
                .collect(),
        }
    }

    /// The key's value or default as a range of durations, in nanoseconds.
    #[must_use]
    pub fn range(&self, key: &str) -> Option<(u64, u64)> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Range(a, b)) => Some((*a, *b)),
            Some(_) => None,
            None => self
                .default_text(key)
                .and_then(|t| scalar::duration_range(t).ok()),
        }
    }

    /// The key's value or default as a probability.
    #[must_use]
    pub fn ratio(&self, key: &str) -> Option<Chance> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Ratio(r)) => Some(*r),
            Some(_) => None,
            None => self.default_text(key).and_then(|t| scalar::ratio(t).ok()),
        }
    }

    /// The key's value or default as a rate.
    #[must_use]
    pub fn rate(&self, key: &str) -> Option<RateValue> {
        match self.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Rate(r)) => Some(*r),
            Some(_) => None,
            None => self.default_text(key).and_then(|t| scalar::rate(t).ok()),
        }
    }

    /// The entries of every occurrence of a map key such as `env`.
    #[must_use]
    pub fn map(&self, key: &str) -> Vec<(Spanned<String>, String)> {
        let mut out = Vec::new();
        for field in self.all(key) {
            if let FieldValue::Map(entries) = &field.value.value {
                out.extend(entries.iter().cloned());
            }
        }
        out
    }
}

/// The keys that give a guest's source. When blocks are merged, a new source replaces the old one
/// and its crate-specific keys.
pub const GUEST_SOURCE_KEYS: &[&str] = &[
    "crate",
    "binary",
    "initrd",
    "directory",
    "packages",
    "image",
    "build-image",
];
const CRATE_ONLY_KEYS: &[&str] = &["bin", "features", "sancov"];

/// Merges two blocks, with `over` taking precedence. Named blocks are merged by name, other
/// repeatable keys are appended, and all remaining keys are replaced.
#[must_use]
pub fn merge(base: &ScenarioBlock, over: &ScenarioBlock) -> ScenarioBlock {
    let mut out = base.clone();
    out.span = over.span;
    if over.name.is_some() {
        out.name.clone_from(&over.name);
    }
    let is_source_key = |field: &BlockField| GUEST_SOURCE_KEYS.contains(&field.key.name);
    if over.section.name == "guest" && over.fields.iter().any(is_source_key) {
        out.fields
            .retain(|field| !is_source_key(field) && !CRATE_ONLY_KEYS.contains(&field.key.name));
    }
    if over.section.name == "tolerates" {
        // A file that leaves out the included faults and then states its own promises wants their faults.
        out.fields
            .retain(|field| field.key.name != "standard-faults");
    }
    let mut cleared: Vec<&'static str> = Vec::new();
    for field in &over.fields {
        merge_field(&mut out, field, &mut cleared);
    }
    out
}

fn merge_field(out: &mut ScenarioBlock, field: &BlockField, cleared: &mut Vec<&'static str>) {
    let is_block = matches!(field.value.value, FieldValue::Block(_));
    let same = |f: &BlockField| {
        f.key.name == field.key.name && matches!(f.value.value, FieldValue::Block(_)) == is_block
    };
    if let FieldValue::Block(over) = &field.value.value {
        let id = identity(over);
        let found = out.fields.iter().position(|f| {
            same(f)
                && match &f.value.value {
                    FieldValue::Block(b) => !field.key.many || (id.is_some() && identity(b) == id),
                    _ => false,
                }
        });
        let Some(at) = found else {
            out.fields.push(field.clone());
            return;
        };
        // A block with a leading argument (`kernel "tiny"`) is replaced as a whole; others are
        // merged.
        let joined = match &out.fields[at].value.value {
            FieldValue::Block(b) if over.name.is_some() || over.section.args.is_empty() => {
                Arc::new(merge(b, over))
            }
            _ => Arc::clone(over),
        };
        out.fields[at] = BlockField {
            value: Spanned::new(FieldValue::Block(joined), field.value.span),
            ..field.clone()
        };
        return;
    }
    // A plain value replaces the value from `base`, but not an earlier one from `over` itself.
    if !field.key.many && !cleared.contains(&field.key.name) {
        out.fields.retain(|f| !same(f));
        cleared.push(field.key.name);
    }
    out.fields.push(field.clone());
}

/// The name that distinguishes a block from others with the same key.
fn identity(block: &ScenarioBlock) -> Option<&str> {
    if let Some(name) = &block.name {
        return Some(&name.value);
    }
    match block.section.name {
        "node.guest" => block.text("name"),
        "file" => block.text("path"),
        "depends-on" => block.text("node"),
        "volume" | "tmpfs" | "bind" => block.text("mount"),
        "ulimit" => block.text("resource"),
        _ => None,
    }
}
