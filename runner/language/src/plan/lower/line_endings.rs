//! Line ends in multi-line strings.
//!
//! KDL reads them as LF, while the TOML parser keeps the CRLF of a file that was saved on Windows. A plan
//! must not depend on how its scenario was checked out.

use std::borrow::Cow;
use std::sync::Arc;

use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::source::{ScenarioSyntax, SourceMap, Span};

/// `body` with LF for each CRLF that is a line end of the file.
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
            // These values have no span of their own, so the file is searched for them.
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

/// A string that also has the escape `\r` asks for carriage returns, and is left as it is.
fn text(value: &mut String, span: Span, sources: &SourceMap) {
    let written = sources.text(span);
    let has_escape = !written.starts_with('\'') && written.replace(r"\\", "").contains(r"\r");
    if written.contains("\r\n") && !has_escape {
        *value = value.replace("\r\n", "\n");
    }
}
