//! Validation of values that are not blocks: each is parsed according to the type of its key.

use super::block::{BlockField, FieldValue, ScenarioBlock};
use super::codes::{self, DiagCode};
use super::date;
use super::diag::Diag;
use super::scalar::{self, ScalarError, ScalarErrorKind};
use super::source::{ScenarioSyntax, Span, Spanned};
use super::suggest::{did_you_mean, one_of};
use super::tree::{RawValue, TreeValue};
use super::vocab::{KeyDef, NameKind, ValueType};
use super::wording::{describe, example_value};

use super::validate::{BlockValidator, has_broken};

impl BlockValidator<'_> {
    /// Parses a value and adds it to the block.
    pub(super) fn value(
        &mut self,
        block: &mut ScenarioBlock,
        key: &'static KeyDef,
        key_span: Span,
        value: &TreeValue,
    ) {
        if !key.many && self.report_duplicate(block, key, key_span, false) {
            return;
        }
        let datum = match has_broken(value) {
            true => FieldValue::Bad,
            false => self.datum(key, value).unwrap_or(FieldValue::Bad),
        };
        block.fields.push(BlockField {
            key,
            key_span,
            value: Spanned::new(datum, inner_span(value)),
        });
    }

    fn datum(&mut self, key: &'static KeyDef, value: &TreeValue) -> Option<FieldValue> {
        match key.kind {
            ValueType::Map => return self.map(key, value),
            ValueType::Any => return Some(FieldValue::Any(items(value).to_vec())),
            ValueType::Texts
            | ValueType::Names(_)
            | ValueType::Choices(_)
            | ValueType::Ints(..) => {
                return self.list(key, value);
            }
            _ => {}
        }
        let one = match &value.raw {
            RawValue::Node(args, entries) if entries.is_empty() => match args.as_slice() {
                [] if matches!(key.kind, ValueType::Bool) => return Some(FieldValue::Bool(true)),
                [one] => one,
                [] => return self.wrong_type(key, value),
                [_, second, ..] => {
                    self.push(
                        Diag::error(
                            codes::TOO_MANY_VALUES,
                            format!("`{}` takes only one value", key.name),
                        )
                        .label(second.span, "unexpected value")
                        .help("remove the extra values"),
                    );
                    return None;
                }
            },
            _ => value,
        };
        self.scalar(key, one)
    }

    fn scalar(&mut self, key: &'static KeyDef, value: &TreeValue) -> Option<FieldValue> {
        match (key.kind, &value.raw) {
            (ValueType::Bool, RawValue::Bool(b)) => Some(FieldValue::Bool(*b)),
            (ValueType::Int(low, high), RawValue::Int(n)) => self
                .int(key, *n, low, high, value.span)
                .map(FieldValue::Int),
            (ValueType::Count, RawValue::Int(n)) => self
                .int(key, *n, 0, 4096, value.span)
                .map(|n| FieldValue::Count(Some(n.unsigned_abs()))),
            (ValueType::Int(..) | ValueType::Count, RawValue::BigInt) => {
                self.range_error(key, value.span, "is too large");
                None
            }
            (ValueType::Count, RawValue::Str(s)) if s == "minority" => {
                Some(FieldValue::Count(None))
            }
            (
                ValueType::Text | ValueType::Path | ValueType::Pattern | ValueType::Name(_),
                RawValue::Str(s),
            ) => Some(FieldValue::Text(s.clone())),
            (ValueType::Choice(words), RawValue::Str(s)) => {
                self.choice(key, words, s, value.span).map(FieldValue::Text)
            }
            (ValueType::Duration | ValueType::Size | ValueType::Bandwidth, RawValue::Str(s)) => {
                let parse = match key.kind {
                    ValueType::Size => scalar::size,
                    ValueType::Bandwidth => scalar::bandwidth,
                    _ => scalar::duration,
                };
                self.parsed(key, s, value.span, parse(s))
                    .map(FieldValue::Amount)
            }
            (ValueType::SignedDuration, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::signed_duration(s))
                .map(FieldValue::Int),
            (ValueType::Drift, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::drift(s))
                .map(FieldValue::Int),
            (ValueType::DurationRange, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::duration_range(s))
                .map(|(a, b)| FieldValue::Range(a, b)),
            (ValueType::Ratio, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::ratio(s))
                .map(FieldValue::Ratio),
            (ValueType::Rate, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::rate(s))
                .map(FieldValue::Rate),
            (ValueType::Date, RawValue::Str(s)) => self
                .parsed(key, s, value.span, date::parse(s))
                .map(FieldValue::Int),
            (ValueType::SeedRange, RawValue::Str(s)) => self
                .parsed(key, s, value.span, scalar::seed_range(s))
                .map(|(a, b)| FieldValue::Range(a, b)),
            (ValueType::SeedRange, RawValue::Int(n)) if *n >= 0 => {
                Some(FieldValue::Range(n.unsigned_abs(), n.unsigned_abs()))
            }
            _ => self.wrong_type(key, value),
        }
    }

    fn parsed<T>(
        &mut self,
        key: &KeyDef,
        text: &str,
        span: Span,
        result: Result<T, ScalarError>,
    ) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let (code, label): (&'static DiagCode, _) = match error.fault {
            ScalarErrorKind::MissingUnit => (codes::MISSING_UNIT, "the unit is missing"),
            ScalarErrorKind::Malformed => (codes::BAD_VALUE, "invalid value"),
            ScalarErrorKind::Ambiguous => (codes::AMBIGUOUS_UNIT, "ambiguous"),
            ScalarErrorKind::Range => (codes::OUT_OF_RANGE, "out of range"),
            ScalarErrorKind::AboveOne => (codes::PROBABILITY_ABOVE_ONE, "above 100%"),
        };
        let shown: String = text.chars().take(40).collect();
        self.push(
            Diag::error(
                code,
                format!("`{}`: \"{}\" {}", key.name, shown.escape_debug(), error.why),
            )
            .label(span, label)
            .help(error.help),
        );
        None
    }

    fn int(&mut self, key: &KeyDef, n: i64, low: i64, high: i64, span: Span) -> Option<i64> {
        if (low..=high).contains(&n) {
            return Some(n);
        }
        let why = if high == i64::MAX {
            format!("is {n}, but must be at least {low}")
        } else {
            format!("is {n}, but must be between {low} and {high}")
        };
        self.range_error(key, span, &why);
        None
    }

    fn range_error(&mut self, key: &KeyDef, span: Span, why: &str) {
        let (code, help) = match key.name {
            "seed" => (
                codes::SEED_OUT_OF_RANGE,
                "a seed is an integer from 0 to 9223372036854775807".to_owned(),
            ),
            _ => (codes::OUT_OF_RANGE, key.doc.to_owned()),
        };
        self.push(
            Diag::error(code, format!("`{}` {why}", key.name))
                .label(span, "out of range")
                .help(help),
        );
    }

    fn choice(
        &mut self,
        key: &KeyDef,
        words: &'static [&'static str],
        text: &str,
        span: Span,
    ) -> Option<String> {
        if words.contains(&text) {
            return Some(text.to_owned());
        }
        let shown: String = text.chars().take(40).collect();
        let mut diag = Diag::error(
            codes::NOT_ONE_OF,
            format!("`{}` can't be \"{}\"", key.name, shown.escape_debug()),
        )
        .label(span, "not an allowed value");
        diag = diag.help(match did_you_mean(text, words.iter().copied()) {
            Some(help) => format!("{help} Expected {}", one_of(words.iter().copied())),
            None => format!("expected {}", one_of(words.iter().copied())),
        });
        self.push(diag);
        None
    }

    fn list(&mut self, key: &'static KeyDef, value: &TreeValue) -> Option<FieldValue> {
        if matches!(&value.raw, RawValue::Node(_, entries) if !entries.is_empty()) {
            return self.wrong_type(key, value);
        }
        let items = items(value);
        if let ValueType::Ints(low, high) = key.kind {
            let mut out = Vec::new();
            for item in items {
                match &item.raw {
                    RawValue::Int(n) => out.push(Spanned::new(
                        self.int(key, *n, low, high, item.span)?,
                        item.span,
                    )),
                    _ => return self.wrong_type(key, item),
                }
            }
            return Some(FieldValue::Ints(out));
        }
        let mut out = Vec::new();
        for item in items {
            let RawValue::Str(text) = &item.raw else {
                return self.wrong_type(key, item);
            };
            match key.kind {
                ValueType::Names(NameKind::Definition) | ValueType::Texts => {
                    out.push(Spanned::new(text.clone(), item.span))
                }
                ValueType::Choices(words) => {
                    for word in split_commas(text) {
                        out.push(Spanned::new(
                            self.choice(key, words, word, item.span)?,
                            item.span,
                        ));
                    }
                }
                _ => out.extend(split_commas(text).map(|w| Spanned::new(w.to_owned(), item.span))),
            }
        }
        if out.is_empty() && !matches!(key.kind, ValueType::Texts) {
            self.push(
                Diag::error(
                    codes::EMPTY_LIST,
                    format!("`{}` is an empty list", key.name),
                )
                .label(value.span, "empty")
                .help(format!("{} Remove the key to use the default", key.doc)),
            );
            return None;
        }
        Some(FieldValue::Texts(out))
    }

    fn map(&mut self, key: &'static KeyDef, value: &TreeValue) -> Option<FieldValue> {
        let entries = match &value.raw {
            RawValue::Table(entries) => entries,
            RawValue::Node(args, entries) if args.is_empty() => entries,
            _ => return self.wrong_type(key, value),
        };
        let mut out: Vec<(Spanned<String>, String)> = Vec::new();
        for entry in entries {
            let value = match &entry.value.raw {
                RawValue::Node(args, inner) if inner.is_empty() && args.len() == 1 => &args[0],
                _ => &entry.value,
            };
            let text = match &value.raw {
                RawValue::Str(s) => s.clone(),
                RawValue::Int(n) => n.to_string(),
                RawValue::Bool(b) => b.to_string(),
                _ => return self.wrong_type(key, value),
            };
            if let Some((earlier, _)) = out.iter().find(|(k, _)| k.value == entry.key) {
                let diag = Diag::error(
                    codes::DUPLICATE_KEY,
                    format!("`{}` is set twice", entry.key),
                )
                .label(entry.key_span, "set again here")
                .label(earlier.span, "first set here")
                .help("remove one of them");
                self.push(diag);
                continue;
            }
            out.push((Spanned::new(entry.key.clone(), entry.key_span), text));
        }
        // Sort the entries, because TOML tables are unordered.
        out.sort_by(|a, b| a.0.value.cmp(&b.0.value));
        Some(FieldValue::Map(out))
    }

    /// Reports a value of the wrong type, with a suggested replacement.
    fn wrong_type(&mut self, key: &'static KeyDef, value: &TreeValue) -> Option<FieldValue> {
        let span = inner_span(value);
        let help = match (key.kind, inner(value)) {
            (
                ValueType::Duration | ValueType::DurationRange | ValueType::SignedDuration,
                RawValue::Int(n),
            ) => {
                format!("write \"{n}s\" for seconds or \"{n}ms\" for milliseconds")
            }
            (ValueType::Size, RawValue::Int(n)) => {
                format!("write \"{n}MiB\", \"{n}GiB\" or \"{n}B\"")
            }
            (ValueType::Bandwidth, RawValue::Int(n)) => format!("write \"{n}Mbit\" or \"{n}Gbit\""),
            (ValueType::Rate, RawValue::Int(n)) => format!("write \"{n}/s\" for {n} per second"),
            (ValueType::Ratio, RawValue::Int(n)) => format!("write \"{n}%\""),
            (ValueType::Drift, RawValue::Int(n)) => format!("write \"{n}ppm\""),
            (ValueType::Int(..) | ValueType::Ints(..) | ValueType::Count, RawValue::Str(s))
                if s.parse::<i64>().is_ok() =>
            {
                format!("remove the quotes: {s}")
            }
            (
                ValueType::Text
                | ValueType::Texts
                | ValueType::Pattern
                | ValueType::Name(_)
                | ValueType::Names(_),
                RawValue::Int(n),
            ) => {
                format!("put it in quotes: \"{n}\"")
            }
            (
                ValueType::Text | ValueType::Texts | ValueType::Pattern | ValueType::Map,
                RawValue::Float | RawValue::Datetime,
            ) => "put it in quotes".into(),
            (ValueType::Bool, RawValue::Str(_)) if self.language == ScenarioSyntax::Kdl => {
                "write `#true` or `#false`".into()
            }
            (kind, _) => match example_value(kind) {
                Some(example) => format!("write e.g. {example}"),
                None => key.doc.to_owned(),
            },
        };
        let found = match &value.raw {
            RawValue::Node(args, entries) if args.is_empty() && entries.is_empty() => {
                "nothing".to_owned()
            }
            _ => match inner(value) {
                RawValue::Int(n) => format!("the integer {n}"),
                other => other.describe().to_owned(),
            },
        };
        let diag = Diag::error(
            codes::WRONG_TYPE,
            format!("`{}` must be {}, not {found}", key.name, describe(key.kind)),
        )
        .label(span, format!("expected {}", describe(key.kind)))
        .help(help);
        self.push(diag);
        None
    }
}

/// Unwraps a KDL node that has exactly one argument.
fn inner(value: &TreeValue) -> &RawValue {
    match &value.raw {
        RawValue::Node(args, entries) if entries.is_empty() && args.len() == 1 => &args[0].raw,
        raw => raw,
    }
}

fn inner_span(value: &TreeValue) -> Span {
    match &value.raw {
        RawValue::Node(args, entries) if entries.is_empty() && !args.is_empty() => {
            args.iter().fold(args[0].span, |s, a| s.to(a.span))
        }
        _ => value.span,
    }
}

/// Returns the items of a list, or a single value as a list of one.
fn items(value: &TreeValue) -> &[TreeValue] {
    match &value.raw {
        RawValue::List(items) => items,
        RawValue::Node(args, _) => match args.as_slice() {
            // KDL has no list syntax, so a list here comes from a matrix axis.
            [
                TreeValue {
                    raw: RawValue::List(items),
                    ..
                },
            ] => items,
            args => args,
        },
        _ => std::slice::from_ref(value),
    }
}

fn split_commas(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|w| !w.is_empty())
}
