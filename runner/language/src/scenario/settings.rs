//! Expansion of `setting` blocks into one scenario for each of a few combinations of their values.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use regex::{Captures, Regex};

use super::block::{FieldValue, ScenarioBlock};
use super::codes;
use super::diag::{Diag, Diags};
use super::load::Scenario;
use super::source::{Span, Spanned};
use super::suggest::did_you_mean;

/// Each combination needs a start-up of its own. There are more only for a setting with more values.
const COMBINATIONS: usize = 4;
const MAX_VALUES: usize = 8;
const MAX_SETTINGS: usize = 32;

static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$?\{setting:([A-Za-z0-9_-]+)\}").expect("the pattern is valid"));

/// Each setting's name with its values. In an expanded scenario, the drawn value comes first.
pub(crate) fn alternatives(body: &ScenarioBlock) -> Vec<(String, Vec<String>)> {
    let read = |block: &Arc<ScenarioBlock>| {
        let values = Vec::from_iter(block.texts("values").into_iter().map(|value| value.value));
        Some((block.name.as_ref()?.value.clone(), values)).filter(|(_, values)| !values.is_empty())
    };
    let mut all = Vec::from_iter(body.blocks("setting").filter_map(read));
    all.sort();
    all
}

/// The end of a variant's name that spells out these values.
pub(crate) fn label<'a>(values: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    Vec::from_iter(values.map(|(name, value)| format!("{name}={value:.60}"))).join(",")
}

/// Chooses distinct combinations of indices below `counts`. They use every value, and greedily cover pairs.
fn combinations(counts: &[usize]) -> Vec<Vec<usize>> {
    let all = counts
        .iter()
        .fold(1, |product: usize, count| product.saturating_mul(*count));
    let wanted = all.min(counts.iter().copied().fold(COMBINATIONS, usize::max));
    let mut rows: Vec<Vec<usize>> = vec![Vec::new(); wanted];
    for &count in counts {
        let patterns = (1..=wanted).flat_map(|step| (0..count).map(move |shift| (step, shift)));
        let column = |(step, shift)| {
            Vec::from_iter((0..wanted).map(|row| (row / step + shift * (row / count)) % count))
        };
        let merit = |values: &Vec<usize>| {
            let pairs = rows
                .iter()
                .zip(values)
                .flat_map(|(row, new)| row.iter().enumerate().map(move |old| (old, new)));
            Reverse((
                BTreeSet::from_iter(values).len(),
                BTreeSet::from_iter(pairs).len(),
            ))
        };
        let best = patterns.map(column).min_by_key(merit).unwrap_or_default();
        rows.iter_mut()
            .zip(best)
            .for_each(|(row, value)| row.push(value));
    }
    let mut seen = BTreeSet::new();
    rows.retain(|row| seen.insert(row.clone()));
    rows
}

/// The replacement of placeholders with the values of one combination.
struct Substitution<'a> {
    values: Vec<(&'a String, &'a String)>,
    used: BTreeSet<String>,
    unknown: Vec<Spanned<String>>,
}

impl Substitution<'_> {
    fn text(&mut self, text: &mut String, span: Span) {
        let replace = |found: &Captures<'_>| {
            match self.values.iter().find(|(name, _)| **name == found[1]) {
                // `${setting:1}` is a shell's substring.
                _ if found[0].starts_with('$') => {}
                Some((name, value)) => {
                    self.used.insert((*name).clone());
                    return (*value).clone();
                }
                None => self.unknown.push(Spanned::new(found[1].to_owned(), span)),
            }
            found[0].to_owned()
        };
        *text = PLACEHOLDER.replace_all(text, replace).into_owned();
    }

    fn block(&mut self, block: &mut ScenarioBlock) {
        for field in block
            .fields
            .iter_mut()
            .filter(|field| !["setting", "matrix"].contains(&field.key.name))
        {
            match &mut field.value.value {
                FieldValue::Block(inner) => self.block(Arc::make_mut(inner)),
                FieldValue::Text(text) => self.text(text, field.value.span),
                FieldValue::Texts(texts) => texts
                    .iter_mut()
                    .for_each(|it| self.text(&mut it.value, it.span)),
                FieldValue::Map(pairs) => pairs
                    .iter_mut()
                    .for_each(|(key, text)| self.text(text, key.span)),
                _ => {}
            }
        }
    }

    fn report(self, body: &ScenarioBlock, diags: &mut Diags) {
        for name in self.unknown {
            let known = self.values.iter().map(|(name, _)| name.as_str());
            let diag = Diag::error(
                codes::UNDEFINED_NAME,
                format!("unknown setting `{}`", name.value),
            );
            let help = did_you_mean(&name.value, known)
                .unwrap_or_else(|| "declare it with `setting`".to_owned());
            diags.push(diag.label(name.span, "not defined").help(help));
        }
        let names = body
            .blocks("setting")
            .filter_map(|block| block.name.as_ref());
        for name in names.filter(|name| !self.used.contains(&name.value)) {
            let diag = Diag::warning(
                codes::UNUSED,
                format!("nothing uses the setting `{}`", name.value),
            );
            diags.push(
                diag.label(name.span, "never used")
                    .help(format!("write `{{setting:{}}}`", name.value)),
            );
        }
    }
}

fn is_within_limits(body: &ScenarioBlock, diags: &mut Diags) -> bool {
    let is_invalid = |(index, block): &(usize, &Arc<ScenarioBlock>)| {
        let values = block.texts("values");
        let distinct =
            BTreeSet::from_iter(values.iter().map(|value| format!("{:.60}", value.value)));
        *index >= MAX_SETTINGS
            || !(1..=MAX_VALUES).contains(&values.len())
            || distinct.len() < values.len()
    };
    let Some((_, block)) = body.blocks("setting").enumerate().find(is_invalid) else {
        return true;
    };
    let title = format!(
        "a scenario can have {MAX_SETTINGS} settings, each with 1 to {MAX_VALUES} different values"
    );
    let diag = Diag::error(codes::OUT_OF_RANGE, title).label(block.span, "this setting");
    diags.push(diag.help("values must differ in their first 60 characters; use `matrix` for more"));
    false
}

/// Moves each setting's drawn value to the front of its list.
fn mark_drawn(body: &mut ScenarioBlock, values: &[(&String, &String)]) {
    for field in body
        .fields
        .iter_mut()
        .filter(|field| field.key.name == "setting")
    {
        let FieldValue::Block(block) = &mut field.value.value else {
            continue;
        };
        let block = Arc::make_mut(block);
        let name = block.name.as_ref().map(|name| &name.value);
        let drawn = values
            .iter()
            .find(|(own, _)| Some(*own) == name)
            .map(|(_, value)| *value);
        let mut all = block.texts("values");
        all.sort_by_key(|value| Some(&value.value) != drawn);
        if let Some(mut field) = block.field("values").cloned() {
            field.value.value = FieldValue::Texts(all);
            block.fields.retain(|field| field.key.name != "values");
            block.fields.push(field);
        }
    }
}

pub(super) fn expand(scenario: Scenario, diags: &mut Diags) -> Vec<Scenario> {
    if !scenario.body.has("setting") || !is_within_limits(&scenario.body, diags) {
        return vec![scenario];
    }
    let settings = alternatives(&scenario.body);
    let counts = Vec::from_iter(settings.iter().map(|(_, values)| values.len()));
    let expand = |row: Vec<usize>| {
        let values = Vec::from_iter(
            settings
                .iter()
                .zip(row)
                .map(|((name, values), at)| (name, &values[at])),
        );
        let drawn = values
            .iter()
            .zip(&counts)
            .filter(|(_, count)| **count > 1)
            .map(|(value, _)| *value);
        let parts = [scenario.variant.clone(), label(drawn)];
        let mut one = scenario.clone();
        one.variant = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(",");
        mark_drawn(&mut one.body, &values);
        let mut substitution = Substitution {
            values,
            used: BTreeSet::new(),
            unknown: Vec::new(),
        };
        substitution.block(&mut one.body);
        substitution.report(&one.body, diags);
        one
    };
    combinations(&counts).into_iter().map(expand).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_combinations_use_every_value_and_all_pairs_of_three_switches() {
        for code in 0..8_usize.pow(4) {
            let counts = Vec::from_iter((0..4).map(|digit| 1 + (code >> (3 * digit)) % 8));
            let rows = combinations(&counts);
            assert!(
                rows.len() <= counts.iter().copied().fold(COMBINATIONS, usize::max),
                "{counts:?}"
            );
            for (column, count) in counts.iter().enumerate() {
                assert_eq!(
                    BTreeSet::from_iter(rows.iter().map(|row| row[column])).len(),
                    *count,
                    "{counts:?}"
                );
            }
        }
        let rows = combinations(&[2, 2, 2]);
        for [a, b] in [[0, 1], [0, 2], [1, 2]] {
            assert_eq!(
                BTreeSet::from_iter(rows.iter().map(|row| (row[a], row[b]))).len(),
                4,
                "{rows:?}"
            );
        }
    }
}
