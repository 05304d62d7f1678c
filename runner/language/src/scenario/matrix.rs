//! Expansion of the `matrix` block into one scenario per combination of its axes and one per named
//! variant.

use super::block::{FieldValue, ScenarioBlock, merge};
use super::codes;
use super::diag::{Diag, Diags};
use super::load::Scenario;
use super::source::{ScenarioSyntax, Span, Spanned};
use super::suggest::did_you_mean;
use super::tree::{RawValue, TreeEntry, TreeValue};
use super::validate::BlockValidator;
use super::vocab::{KeyDef, ROOT, SectionDef, ValueType};

/// The maximum number of combinations in a matrix.
const MAX_VARIANTS: usize = 1000;

/// A matrix axis. Each point is a value's label and the settings to merge into the scenario.
struct MatrixAxis {
    name: String,
    points: Vec<(String, ScenarioBlock)>,
}

/// Expands a file into its scenarios: one per combination and variant, or just one if it has no
/// matrix.
pub(super) fn expand(
    name: &Spanned<String>,
    root: &ScenarioBlock,
    diags: &mut Diags,
) -> Vec<Scenario> {
    let scenario = |variant: String, body: ScenarioBlock| Scenario {
        name: name.clone(),
        variant,
        body,
    };
    let Some(matrix) = root.block("matrix") else {
        return vec![scenario(String::new(), root.clone())];
    };
    let axes: Vec<MatrixAxis> = matrix
        .blocks("axis")
        .filter_map(|axis| read_axis(axis, root, diags))
        .collect();
    let combinations = axes
        .iter()
        .fold(1usize, |n, a| n.saturating_mul(a.points.len()));
    if combinations > MAX_VARIANTS {
        diags.push(
            Diag::error(
                codes::MATRIX_TOO_LARGE,
                format!(
                    "the matrix has {combinations} combinations, but the limit is {MAX_VARIANTS}"
                ),
            )
            .label(matrix.span, "too many combinations")
            .help("shorten the axes, or use `run seeds=` for many runs of one scenario"),
        );
        return Vec::new();
    }
    let excludes = excludes(matrix, &axes, diags);
    let mut out = Vec::new();
    let variants: Vec<_> = matrix.blocks("variant").collect();
    if !axes.is_empty() || variants.is_empty() {
        for index in 0..combinations {
            let picked = pick(&axes, index);
            let excluded = |e: &Vec<(String, String)>| {
                e.iter()
                    .all(|(axis, value)| picked.iter().any(|(a, v, _)| a == axis && v == value))
            };
            if excludes.iter().any(excluded) {
                continue;
            }
            let label: Vec<String> = picked
                .iter()
                .map(|(axis, value, _)| format!("{axis}={value}"))
                .collect();
            let body = picked.iter().fold(root.clone(), |body, (_, _, over)| {
                merge_into_root(&body, over)
            });
            out.push(scenario(label.join(","), body));
        }
    }
    for variant in variants {
        let label = variant
            .name
            .as_ref()
            .map(|n| n.value.clone())
            .unwrap_or_default();
        out.push(scenario(label, merge_into_root(root, variant)));
    }
    if out.is_empty() {
        diags.push(
            Diag::warning(codes::EMPTY_LIST, "the matrix excludes every combination")
                .label(matrix.span, "nothing is left to run")
                .help("remove an `exclude`"),
        );
    }
    out
}

fn merge_into_root(root: &ScenarioBlock, over: &ScenarioBlock) -> ScenarioBlock {
    let mut body = merge(root, over);
    body.span = root.span;
    body.name = None;
    body
}

/// Returns the combination with this index. The last axis varies fastest.
fn pick(axes: &[MatrixAxis], mut index: usize) -> Vec<(&str, &str, &ScenarioBlock)> {
    let mut out = Vec::new();
    for axis in axes.iter().rev() {
        let (value, over) = &axis.points[index % axis.points.len()];
        index /= axis.points.len();
        out.push((axis.name.as_str(), value.as_str(), over));
    }
    out.reverse();
    out
}

fn read_axis(axis: &ScenarioBlock, root: &ScenarioBlock, diags: &mut Diags) -> Option<MatrixAxis> {
    let path = axis.spanned_text("path")?;
    let parts: Vec<&str> = path.value.split('.').collect();
    let bad = |why: String, help: String| {
        Diag::error(
            codes::BAD_AXIS,
            format!("the axis `{}` {why}", clip(path.value)),
        )
        .label(path.span, "does not name a setting")
        .help(help)
    };
    if let Err((why, help)) = check_path(&parts, &ROOT, root) {
        diags.push(bad(why, help));
        return None;
    }
    let name = axis.text("name").map_or_else(
        || {
            parts
                .iter()
                .rev()
                .find(|p| **p != "*")
                .unwrap_or(&"")
                .to_string()
        },
        ToOwned::to_owned,
    );
    let Some(FieldValue::Any(values)) = axis.field("values").map(|f| &f.value.value) else {
        return None;
    };
    let mut points = Vec::new();
    for value in values {
        let Some(label) = label(value) else {
            diags.push(
                Diag::error(
                    codes::BAD_AXIS,
                    "axis values must be strings, integers or booleans",
                )
                .label(value.span, "unsupported value")
                .help("use `variant` to change several keys together"),
            );
            continue;
        };
        let entries = settings(&parts, &ROOT, root, value, path.span);
        let block = BlockValidator {
            language: ScenarioSyntax::Toml,
            diags,
        }
        .block(&ROOT, &[], &entries, path.span);
        points.push((label, block));
    }
    if points.is_empty() {
        None
    } else {
        Some(MatrixAxis { name, points })
    }
}

fn label(value: &TreeValue) -> Option<String> {
    match &value.raw {
        RawValue::Str(s) => Some(clip(s)),
        RawValue::Int(n) => Some(n.to_string()),
        RawValue::Bool(b) => Some(b.to_string()),
        _ => None,
    }
}

fn clip(text: &str) -> String {
    text.chars().take(60).collect()
}

/// Checks that an axis path leads to a value. The error is a reason and a help text.
fn check_path(
    parts: &[&str],
    section: &'static SectionDef,
    root: &ScenarioBlock,
) -> Result<(), (String, String)> {
    const EXAMPLES: &str = "e.g. `kernel`, `run.duration`, `network.lan.loss`, `node.*.memory`";
    let Some((first, rest)) = parts.split_first() else {
        return Err(("ends at a block, not at a setting".into(), EXAMPLES.into()));
    };
    let Some(key) = section.key(first, !rest.is_empty()) else {
        let help =
            did_you_mean(first, section.keys().map(|k| k.name)).unwrap_or_else(|| EXAMPLES.into());
        return Err((
            format!(
                "contains `{}`, which is not a key of `{}`",
                clip(first),
                section.name
            ),
            help,
        ));
    };
    match (key.kind, rest) {
        (ValueType::Named(inner), [name, rest @ ..]) => {
            let names = names_of(root, key);
            if *name != "*" && !names.iter().any(|n| n == name) {
                let help = did_you_mean(name, names.iter().map(String::as_str))
                    .unwrap_or_else(|| format!("define `{} \"{}\"` first", key.name, clip(name)));
                return Err((
                    format!(
                        "names the {} `{}`, which is not defined",
                        key.name,
                        clip(name)
                    ),
                    help,
                ));
            }
            let block = root
                .blocks(key.name)
                .find(|b| b.name.as_ref().is_some_and(|n| n.value == *name));
            check_path(rest, inner, block.map_or(root, |b| b))
        }
        (ValueType::Block(_), _) if key.many => Err((
            format!(
                "goes through `{}`, which can appear several times",
                key.name
            ),
            "use `variant` to change a block that can repeat".into(),
        )),
        (ValueType::Block(inner), []) if !inner.args.is_empty() => Ok(()),
        (ValueType::Block(inner), _) => {
            check_path(rest, inner, root.block(key.name).map_or(root, |b| b))
        }
        (_, []) if !matches!(key.kind, ValueType::Named(_)) => Ok(()),
        _ => Err((
            format!("does not name a setting under `{}`", key.name),
            EXAMPLES.into(),
        )),
    }
}

fn names_of(root: &ScenarioBlock, key: &KeyDef) -> Vec<String> {
    root.blocks(key.name)
        .filter_map(|b| b.name.as_ref().map(|n| n.value.clone()))
        .collect()
}

/// Builds the nested tables that express `path = value`.
fn settings(
    parts: &[&str],
    section: &'static SectionDef,
    root: &ScenarioBlock,
    value: &TreeValue,
    span: Span,
) -> Vec<TreeEntry> {
    let Some((first, rest)) = parts.split_first() else {
        return Vec::new();
    };
    let entry = |key: &str, value: TreeValue| TreeEntry {
        key: key.to_owned(),
        key_span: span,
        value,
    };
    let table = |entries| TreeValue {
        raw: RawValue::Table(entries),
        span,
    };
    let Some(key) = section.key(first, !rest.is_empty()) else {
        return Vec::new();
    };
    match (key.kind, rest) {
        (_, []) => vec![entry(first, value.clone())],
        (ValueType::Named(inner), [name, rest @ ..]) => {
            let names = if *name == "*" {
                names_of(root, key)
            } else {
                vec![(*name).to_owned()]
            };
            let tables = names.iter().map(|n| {
                let block = root
                    .blocks(key.name)
                    .find(|b| b.name.as_ref().is_some_and(|b| b.value == *n));
                entry(
                    n,
                    table(settings(
                        rest,
                        inner,
                        block.map_or(root, |b| b),
                        value,
                        span,
                    )),
                )
            });
            vec![entry(first, table(tables.collect()))]
        }
        (ValueType::Block(inner), _) => vec![entry(
            first,
            table(settings(
                rest,
                inner,
                root.block(key.name).map_or(root, |b| b),
                value,
                span,
            )),
        )],
        _ => Vec::new(),
    }
}

/// Returns the excluded combinations, each as pairs of axis name and value.
fn excludes(
    matrix: &ScenarioBlock,
    axes: &[MatrixAxis],
    diags: &mut Diags,
) -> Vec<Vec<(String, String)>> {
    let mut out = Vec::new();
    for field in matrix.all("exclude") {
        let FieldValue::Map(entries) = &field.value.value else {
            continue;
        };
        for (axis, value) in entries {
            let known = axes.iter().find(|a| a.name == axis.value);
            if known.is_none_or(|a| !a.points.iter().any(|(label, _)| label == value)) {
                let help = match known {
                    None => did_you_mean(&axis.value, axes.iter().map(|a| a.name.as_str())),
                    Some(a) => {
                        did_you_mean(value, a.points.iter().map(|(label, _)| label.as_str()))
                    }
                };
                diags.push(
                    Diag::error(
                        codes::UNDEFINED_NAME,
                        format!(
                            "the matrix has no axis `{}` with the value `{}`",
                            clip(&axis.value),
                            clip(value)
                        ),
                    )
                    .label(axis.span, "excludes nothing")
                    .label(matrix.span, "the axes are defined here")
                    .help_opt(help),
                );
            }
        }
        out.push(
            entries
                .iter()
                .map(|(axis, value)| (axis.value.clone(), value.clone()))
                .collect(),
        );
    }
    out
}
