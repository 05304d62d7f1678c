//! Memory estimates for parsed guest JSON, used to enforce size limits. A short text can grow a
//! hundredfold when parsed.

use serde_json::Value;

/// Overhead of a map entry in addition to its key and value, in bytes.
const MAP_ENTRY_BYTES: usize = 48;

/// Estimates the memory used by `value` in bytes, including the value itself.
#[must_use]
pub fn of_json(value: &Value) -> usize {
    let inside = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(elements) => elements.iter().map(of_json).sum(),
        Value::Object(map) => {
            let entry =
                |(key, value): (&String, &Value)| MAP_ENTRY_BYTES + key.len() + of_json(value);
            map.iter().map(entry).sum()
        }
    };
    size_of::<Value>() + inside
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parsed_json_is_larger_than_its_text() {
        let text = format!("[{}0]", "0,".repeat(999));
        let value: Value = serde_json::from_str(&text).expect("valid JSON");
        assert!(of_json(&value) >= 1000 * size_of::<Value>());
        assert!(of_json(&value) > 5 * text.len());
    }

    #[test]
    fn strings_and_keys_count() {
        let small = of_json(&json!({ "k": "v" }));
        assert!(of_json(&json!({ "k": "v".repeat(1000) })) > small + 990);
        assert!(of_json(&json!({ "k".repeat(1000): "v" })) > small + 990);
    }
}
