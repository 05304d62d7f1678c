//! The page of a search that goes on, which a server fills with news.

use serde_json::Value;

use super::{STYLE, embed, fill_template, preceding_events};
use crate::outcome::finding::Finding;
use crate::report::json::bounded;

const PAGE: &str = include_str!("live.html");
const SCRIPT: &str = concat!(
    include_str!("dom.js"),
    include_str!("tables.js"),
    include_str!("history.js"),
    include_str!("findings.js"),
    include_str!("explored.js"),
    include_str!("live.js"),
);

/// The page. It asks for nothing but `events` beside it, a stream of server-sent events, each with what
/// [`encode_update`] makes.
#[must_use]
pub fn page() -> String {
    let fill = |name: &str| match name {
        "style hash" => embed::source_hash(STYLE),
        "script hash" => embed::source_hash(SCRIPT),
        "style" => STYLE.to_owned(),
        "script" => SCRIPT.to_owned(),
        other => unreachable!("the page asks for `{other}`"),
    };
    let mut page = Vec::new();
    fill_template(PAGE, &fill, &mut page).expect("memory can be written to");
    String::from_utf8_lossy(&page).into_owned()
}

/// What the page says of a finding when it is opened.
#[must_use]
pub fn finding(finding: &Finding) -> Value {
    let mut brief = finding.clone();
    brief.nearest_events.clear();
    // A finding is made of strings and numbers.
    let mut value = bounded(&brief).unwrap_or_default();
    value["nearest_events"] = preceding_events(finding);
    value
}

/// News as text of one line, in which nothing that guests said acts.
#[must_use]
pub fn encode_update(value: Value) -> String {
    embed::sanitize(value).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_all_of_its_parts() {
        let page = page();
        assert!(!page.contains("{{"), "a name was not filled in");
        assert!(page.contains("new EventSource('events')"));
    }

    #[test]
    fn an_update_is_one_line_without_hidden_characters() {
        let value = serde_json::json!({ "name": "a\u{202e}b\nc", "count": 3 });
        let line = encode_update(value);
        assert!(!line.contains('\n') && !line.contains('\u{202e}'), "{line}");
        assert!(line.contains("\"count\":3"), "{line}");
    }
}
