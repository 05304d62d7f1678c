//! Normalization of line endings in multi-line strings.
//!
//! KDL always reads them as LF, while the TOML parser preserves the CRLF of a file that was saved
//! on Windows. A plan must not depend on how its scenario was checked out.

use std::borrow::Cow;
use std::sync::Arc;

use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::source::{ScenarioSyntax, SourceMap, Span};

/// Returns `body` with each CRLF that was a literal line ending in the file replaced by LF.
pub(super) fn normalized<'a>(
    body: &'a ScenarioBlock,
    sources: &SourceMap,
) -> Cow<'a, ScenarioBlock> {
    let mut body = Cow::Borrowed(body);
    let mut toml = sources
        .all()
        .iter()
        .filter(|source| source.language == ScenarioSyntax::Toml);
    if toml.any(|source| source.text.contains("\r\n")) {
        block(body.to_mut(), sources);
    }
    body
}

fn block(body: &mut ScenarioBlock, sources: &SourceMap) {
    for field in &mut body.fields {
        let span = field.value.span;
        match &mut field.value.value {
            FieldValue::Block(inner) => block(Arc::make_mut(inner), sources),
            FieldValue::Text(one) => text(one, span, sources),
            FieldValue::Texts(list) => list
                .iter_mut()
                .for_each(|one| text(&mut one.value, one.span, sources)),
            // Map values have no spans, so search the file for their text.
            FieldValue::Map(pairs) => {
                let file = sources.get(span.file).map_or("", |source| &source.text);
                for (_, value) in pairs.iter_mut().filter(|(_, value)| value.contains("\r\n")) {
                    if file.contains(value.as_str()) {
                        *value = value.replace("\r\n", "\n");
                    }
                }
            }
            _ => {}
        }
    }
}

/// Normalizes one string. A string that also contains the escape `\r` wants carriage returns and is
/// left unchanged.
fn text(value: &mut String, span: Span, sources: &SourceMap) {
    let written = sources.text(span);
    let has_escape = !written.starts_with('\'') && written.replace(r"\\", "").contains(r"\r");
    if written.contains("\r\n") && !has_escape {
        *value = value.replace("\r\n", "\n");
    }
}
