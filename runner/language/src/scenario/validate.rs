//! Validation of a document tree against the vocabulary, the table of all blocks and keys. One
//! pass, shared by KDL and TOML, checks the keys and parses the values into blocks.

use std::sync::Arc;

use super::block::{BlockField, FieldValue, ScenarioBlock};
use super::codes::{self};
use super::diag::{Diag, Diags};
use super::source::{ScenarioSyntax, Span, Spanned};
use super::suggest::{did_you_mean, one_of};
use super::tree::{RawValue, TreeEntry, TreeValue};
use super::vocab::{KeyDef, SectionDef, ValueType};
use super::wording::{example_value, unknown_key_hint};

/// Validates one document against the vocabulary.
pub struct BlockValidator<'a> {
    /// The document's syntax, which examples in messages follow.
    pub language: ScenarioSyntax,
    /// The sink for errors.
    pub diags: &'a mut Diags,
}

impl BlockValidator<'_> {
    pub(super) fn push(&mut self, diag: Diag) {
        self.diags.push(diag);
    }

    /// Validates a block's entries. Reports every error and returns the valid parts.
    pub fn block(
        &mut self,
        section: &'static SectionDef,
        args: &[TreeValue],
        entries: &[TreeEntry],
        span: Span,
    ) -> ScenarioBlock {
        let mut block = ScenarioBlock::empty(section, span);
        self.args(&mut block, args);
        for entry in entries {
            if !entry.key.starts_with("x-") {
                self.entry(&mut block, entry);
            }
        }
        self.check_required(&block);
        block
    }

    /// Stores a KDL node's positional arguments under their key names.
    fn args(&mut self, block: &mut ScenarioBlock, args: &[TreeValue]) {
        let section = block.section;
        for (index, arg) in args.iter().enumerate() {
            if matches!(arg.raw, RawValue::Broken) {
                // The intended key is unknown. Storing an invalid value suppresses errors about
                // missing keys.
                if let Some(key) = section
                    .keys()
                    .find(|k| !matches!(k.kind, ValueType::Block(_) | ValueType::Named(_)))
                {
                    block.fields.push(BlockField {
                        key,
                        key_span: arg.span,
                        value: Spanned::new(FieldValue::Bad, arg.span),
                    });
                }
                return;
            }
            let Some(name) = section.args.get(index) else {
                let took = if section.args.is_empty() {
                    "no arguments".to_owned()
                } else {
                    format!(
                        "no arguments other than {}",
                        one_of(section.args.iter().copied())
                    )
                };
                let mut diag = Diag::error(
                    codes::TOO_MANY_VALUES,
                    format!("`{}` takes {took}", section.name),
                )
                .label(arg.span, "unexpected argument");
                if let RawValue::Str(text) = &arg.raw {
                    diag = diag
                        .help_opt(did_you_mean(text, section.keys().map(|k| k.name)))
                        .help_opt(self.repeat_hint(section));
                }
                self.push(diag);
                return;
            };
            let Some(key) = section.key(name, false) else {
                continue;
            };
            if section.variadic && index + 1 == section.args.len() {
                let rest = &args[index..];
                let span = rest.iter().fold(arg.span, |s, v| s.to(v.span));
                // A single TOML list is already in the required form.
                let raw = match rest {
                    [one] => one.raw.clone(),
                    _ => RawValue::List(rest.to_vec()),
                };
                self.value(block, key, arg.span, &TreeValue { raw, span });
                return;
            }
            self.value(block, key, arg.span, arg);
        }
    }

    fn repeat_hint(&self, section: &SectionDef) -> Option<String> {
        (section.args.len() == 1).then(|| {
            format!(
                "to define several, repeat `{}` for each",
                section.name.rsplit('.').next().unwrap_or(section.name)
            )
        })
    }

    fn entry(&mut self, block: &mut ScenarioBlock, entry: &TreeEntry) {
        // In a trigger, `jitter` is both a duration and a fault. TOML can only express both as one
        // list.
        if let RawValue::List(items) = &entry.value.raw
            && block.section.keys().filter(|k| k.name == entry.key).count() > 1
        {
            let (blocks, plain): (Vec<&TreeValue>, Vec<&TreeValue>) = items
                .iter()
                .partition(|v| matches!(v.raw, RawValue::Table(_)));
            for value in plain {
                self.single(
                    block,
                    &TreeEntry {
                        value: value.clone(),
                        ..entry.clone()
                    },
                );
            }
            if !blocks.is_empty() {
                let raw = RawValue::List(blocks.into_iter().cloned().collect());
                self.single(
                    block,
                    &TreeEntry {
                        value: TreeValue {
                            raw,
                            span: entry.value.span,
                        },
                        ..entry.clone()
                    },
                );
            }
            return;
        }
        self.single(block, entry);
    }

    /// Validates an entry whose key has only one meaning.
    fn single(&mut self, block: &mut ScenarioBlock, entry: &TreeEntry) {
        let blockish = match &entry.value.raw {
            RawValue::Node(_, entries) => !entries.is_empty(),
            RawValue::Table(_) => true,
            RawValue::List(items) => items.iter().any(|v| matches!(v.raw, RawValue::Table(_))),
            _ => false,
        };
        let Some(key) = block.section.key(&entry.key, blockish) else {
            self.report_unknown_key(block.section, entry);
            return;
        };
        let section = match key.kind {
            ValueType::Block(s) | ValueType::Named(s) => s,
            _ => return self.plain(block, key, entry),
        };
        let named = matches!(key.kind, ValueType::Named(_));
        match &entry.value.raw {
            // In TOML, `[node.n1]` makes `node` a table with one entry per name.
            RawValue::Table(items) if named => {
                for item in items.iter().filter(|i| !i.key.starts_with("x-")) {
                    let name = Spanned::new(item.key.clone(), item.key_span);
                    self.sub_block(block, key, section, item.key_span, &item.value, Some(name));
                }
            }
            RawValue::List(items) if key.many => {
                for item in items {
                    self.sub_block(block, key, section, entry.key_span, item, None);
                }
            }
            RawValue::Bool(false) if section.args.is_empty() => {}
            _ => self.sub_block(block, key, section, entry.key_span, &entry.value, None),
        }
    }

    /// Validates a key that is not a block. A repeatable map may be given as a list of tables.
    fn plain(&mut self, block: &mut ScenarioBlock, key: &'static KeyDef, entry: &TreeEntry) {
        match (&entry.value.raw, key.kind) {
            (RawValue::List(items), ValueType::Map) if key.many => {
                for item in items {
                    self.value(block, key, entry.key_span, item);
                }
            }
            _ => self.value(block, key, entry.key_span, &entry.value),
        }
    }

    fn sub_block(
        &mut self,
        block: &mut ScenarioBlock,
        key: &'static KeyDef,
        section: &'static SectionDef,
        key_span: Span,
        value: &TreeValue,
        name: Option<Spanned<String>>,
    ) {
        let whole = if matches!(value.raw, RawValue::Node(..)) {
            value.span
        } else {
            key_span
        };
        let mut inner = match &value.raw {
            RawValue::Node(args, entries) => self.block(section, args, entries, whole),
            RawValue::Table(entries) => self.block(section, &[], entries, whole),
            RawValue::Bool(true) if section.args.is_empty() => self.block(section, &[], &[], whole),
            RawValue::List(items) if section.variadic => self.block(section, items, &[], whole),
            _ if !section.args.is_empty() && name.is_none() => {
                self.block(section, std::slice::from_ref(value), &[], whole)
            }
            other => {
                let diag = Diag::error(
                    codes::WRONG_TYPE,
                    format!("`{}` must be a block, not {}", key.name, other.describe()),
                )
                .label(value.span, "expected a block")
                .help(self.block_help(key, section));
                self.push(diag);
                return;
            }
        };
        if !matches!(key.kind, ValueType::Named(_)) {
            if !key.many && self.report_duplicate(block, key, key_span, true) {
                return;
            }
            block.fields.push(BlockField {
                key,
                key_span,
                value: Spanned::new(FieldValue::Block(Arc::new(inner)), value.span),
            });
            return;
        }
        let names = self.names(key, key_span, value, name, &inner);
        inner.fields.retain(|f| f.key.name != "name");
        for name in names.unwrap_or_default() {
            if self.check_name(key, &name) {
                let named = ScenarioBlock {
                    name: Some(name.clone()),
                    ..inner.clone()
                };
                block.fields.push(BlockField {
                    key,
                    key_span,
                    value: Spanned::new(FieldValue::Block(Arc::new(named)), name.span),
                });
            }
        }
    }

    /// Returns the name or names of a block, from its TOML table key or its `name` key.
    fn names(
        &mut self,
        key: &KeyDef,
        key_span: Span,
        value: &TreeValue,
        name: Option<Spanned<String>>,
        inner: &ScenarioBlock,
    ) -> Option<Vec<Spanned<String>>> {
        let mut names = inner.texts("name");
        match (name, names.first()) {
            (Some(name), Some(again)) => {
                let diag = Diag::error(
                    codes::CONFLICTING_KEYS,
                    format!("`{}` is named twice", name.value),
                )
                .label(again.span, "the second name")
                .label(name.span, "the first name")
                .help("remove `name`; the table's key is already the name");
                self.push(diag);
                return None;
            }
            (Some(name), None) => names.push(name),
            (None, None) if has_broken(value) => return None,
            (None, None) => {
                let example = match self.language {
                    ScenarioSyntax::Kdl => format!("{} \"name\" {{ ... }}", key.name),
                    ScenarioSyntax::Toml => format!("[{}.name]", key.name),
                };
                let diag = Diag::error(
                    codes::MISSING_KEY,
                    format!("this `{}` has no name", key.name),
                )
                .label(key_span, "the name is missing")
                .help(format!("write `{example}`"));
                self.push(diag);
                return None;
            }
            (None, Some(_)) => {}
        }
        Some(names)
    }

    fn block_help(&self, key: &KeyDef, section: &SectionDef) -> String {
        let first = section
            .keys()
            .find(|k| k.name != "name")
            .map_or("key", |k| k.name);
        match self.language {
            ScenarioSyntax::Kdl => format!("write `{} {{ {first} ... }}`", key.name),
            ScenarioSyntax::Toml => format!("write a table: `{} = {{ {first} = ... }}`", key.name),
        }
    }

    /// Checks that a name is safe to use as a host name, as a file name and in reports.
    fn check_name(&mut self, key: &KeyDef, name: &Spanned<String>) -> bool {
        let text = &name.value;
        let node = key.name == "node";
        let good = |c: char| {
            c.is_ascii_alphanumeric() || c == '-' || (!node && matches!(c, '_' | '.' | ' '))
        };
        let why = if text.is_empty() {
            Some("is empty".to_owned())
        } else if text.len() > 63 {
            Some("is longer than 63 characters".to_owned())
        } else if let Some(c) = text.chars().find(|c| !good(*c)) {
            Some(format!("contains the character `{}`", c.escape_debug()))
        } else if !text.starts_with(|c: char| c.is_ascii_alphanumeric())
            || text.ends_with(['-', ' ', '.'])
        {
            Some("must begin and end with a letter or digit".to_owned())
        } else if node && ["all", "any", "minority", "majority"].contains(&text.as_str()) {
            Some("is reserved for selecting nodes".to_owned())
        } else {
            None
        };
        let Some(why) = why else { return true };
        let shown: String = text.chars().take(40).collect();
        let help = if node {
            "a node's name is its host name; use letters, digits and `-`"
        } else {
            "use letters, digits, `-`, `_` and `.`"
        };
        self.push(
            Diag::error(
                codes::BAD_NAME,
                format!("the name `{}` {why}", shown.escape_debug()),
            )
            .label(name.span, "invalid name")
            .help(help),
        );
        false
    }

    /// Reports a key that is already present in the block, and returns whether it was.
    pub(super) fn report_duplicate(
        &mut self,
        block: &ScenarioBlock,
        key: &KeyDef,
        key_span: Span,
        is_block: bool,
    ) -> bool {
        // An invalid argument is stored under the first key, which may not be the intended one.
        let is_unreadable =
            |f: &BlockField| matches!(f.value.value, FieldValue::Bad) && f.key_span == f.value.span;
        let earlier = (block.fields.iter().filter(|f| !is_unreadable(f))).find(|f| {
            f.key.name == key.name && (matches!(f.key.kind, ValueType::Block(_)) == is_block)
        });
        let Some(earlier) = earlier else { return false };
        let diag = Diag::error(codes::DUPLICATE_KEY, format!("`{}` is set twice", key.name))
            .label(key_span, "set again here")
            .label(earlier.key_span, "first set here")
            .help("remove one of them");
        self.push(diag);
        true
    }

    fn report_unknown_key(&mut self, section: &'static SectionDef, entry: &TreeEntry) {
        let shown: String = entry.key.chars().take(64).collect();
        let mut diag = Diag::error(
            codes::UNKNOWN_KEY,
            format!("`{}` has no key `{}`", section.name, shown.escape_debug()),
        )
        .label(entry.key_span, "unknown key");
        let keys = || {
            section
                .keys()
                .map(|k| k.name)
                .filter(|k| *k != "name" || section.args.first() != Some(&"name"))
        };
        // For a numeric value, prefer keys that take numbers: `cpus 4` means `vcpus`, not `cpu`.
        let is_number = entry.value.raw.describe() == RawValue::Int(0).describe();
        let takes_one = |key: &&KeyDef| {
            is_number && matches!(key.kind, ValueType::Int(..) | ValueType::Ints(..))
        };
        let of_numbers = section.keys().filter(takes_one).map(|key| key.name);
        let near = did_you_mean(&entry.key, of_numbers);
        diag = match near.or_else(|| did_you_mean(&entry.key, keys())) {
            Some(help) => diag.help(help),
            None => match unknown_key_hint(section, &entry.key, self.language) {
                Some(help) => diag.help(help),
                None if keys().next().is_none() => diag.help("it takes no keys"),
                None => diag.help(format!(
                    "expected {}; keys that begin with `x-` are ignored",
                    one_of(keys())
                )),
            },
        };
        self.push(diag);
    }

    fn check_required(&mut self, block: &ScenarioBlock) {
        // An included file may omit keys that the main file provides.
        if block.section.name == "scenario"
            || block
                .fields
                .iter()
                .any(|f| matches!(f.value.value, FieldValue::Bad))
        {
            return;
        }
        for key in block
            .section
            .keys()
            .filter(|k| k.required && !block.has(k.name))
        {
            let diag = Diag::error(
                codes::MISSING_KEY,
                format!("`{}` needs `{}`", block.section.name, key.name),
            )
            .label(block.span, format!("`{}` is missing", key.name))
            .help(format!("{} Write e.g. {}", key.doc, self.example(key)));
            self.push(diag);
        }
    }

    /// Formats an example of the key with a value.
    pub(super) fn example(&self, key: &KeyDef) -> String {
        let value = match example_value(key.kind) {
            Some(value) => value.to_owned(),
            None => "...".into(),
        };
        match self.language {
            ScenarioSyntax::Kdl => format!("`{}={value}`", key.name),
            ScenarioSyntax::Toml => format!("`{} = {value}`", key.name),
        }
    }
}

/// Whether the value or one of its items had a syntax error.
pub(super) fn has_broken(value: &TreeValue) -> bool {
    match &value.raw {
        RawValue::Broken => true,
        RawValue::Node(args, _) | RawValue::List(args) => {
            args.iter().any(|a| matches!(a.raw, RawValue::Broken))
        }
        _ => false,
    }
}
