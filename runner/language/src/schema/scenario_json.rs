//! The JSON Schema of TOML scenarios, generated from the vocabulary.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::scenario::example_value;
use crate::scenario::vocab::{KeyDef, ROOT, SectionDef, ValueType};

/// Generates the schema (draft 2020-12).
pub(super) fn generate() -> String {
    let mut sections = SchemaDefinitions::default();
    let mut root = sections.object(&ROOT);
    let fields = root.as_object_mut().expect("an object schema is an object");
    fields.insert(
        "$schema".to_owned(),
        json!("https://json-schema.org/draft/2020-12/schema"),
    );
    fields.insert("title".to_owned(), json!("chaosrun scenario"));
    // An included file may omit keys that the main file provides.
    fields.remove("required");
    fields.insert("$defs".to_owned(), Value::Object(sections.definitions));
    super::pretty(&root)
}

/// The `$defs` generated so far. Sections are identified by address, because several share a name.
#[derive(Default)]
struct SchemaDefinitions {
    names: BTreeMap<usize, String>,
    definitions: Map<String, Value>,
}

impl SchemaDefinitions {
    /// Returns a `$ref` to a section's definition, generating the definition on first use.
    fn reference(&mut self, section: &'static SectionDef) -> Value {
        let address = std::ptr::from_ref(section).addr();
        if let Some(name) = self.names.get(&address) {
            return json!({ "$ref": format!("#/$defs/{name}") });
        }
        let mut name = section.name.replace(['.', ' '], "-");
        while self.definitions.contains_key(&name) {
            name.push('_');
        }
        self.names.insert(address, name.clone());
        // Reserve the name before nested blocks choose theirs.
        self.definitions.insert(name.clone(), Value::Null);
        let object = self.object(section);
        self.definitions.insert(name.clone(), object);
        json!({ "$ref": format!("#/$defs/{name}") })
    }

    fn object(&mut self, section: &'static SectionDef) -> Value {
        let mut properties: Map<String, Value> = Map::new();
        for key in section.keys() {
            let schema = self.key(key);
            // Some names have two meanings, a plain one and a block.
            let schema = match properties.remove(key.name) {
                Some(other) => json!({ "anyOf": [other, schema] }),
                None => schema,
            };
            properties.insert(key.name.to_owned(), schema);
        }
        let mut object = json!({
            "type": "object",
            "description": section.doc,
            "properties": properties,
            "patternProperties": { "^x-": {} },
            "additionalProperties": false,
        });
        let required: Vec<&str> = section
            .keys()
            .filter(|key| key.required && key.name != "name")
            .map(|key| key.name)
            .collect();
        if !required.is_empty() {
            object["required"] = json!(required);
        }
        object
    }

    fn key(&mut self, key: &'static KeyDef) -> Value {
        let mut schema = match key.kind {
            ValueType::Block(section) => self.block(key, section),
            ValueType::Named(section) => {
                // Accept `[node.n1]`, `[[node]]` with a `name`, or bare names.
                let one = self.reference(section);
                let name = json!({ "type": "string" });
                json!({ "anyOf": [
                    {
                        "type": "object",
                        "patternProperties": { "^x-": {} },
                        "additionalProperties": one.clone(),
                    },
                    { "type": "array", "items": { "anyOf": [one, name.clone()] } },
                    name,
                ] })
            }
            // A repeated key is written as a list of tables.
            kind if key.many && matches!(kind, ValueType::Map) => one_or_several(&scalar(kind)),
            kind => scalar(kind),
        };
        schema["description"] = json!(key.doc);
        if let Some(default) = default(key) {
            schema["default"] = default;
        }
        schema
    }

    /// Returns the schema of a block key, which also accepts a list if the key is repeatable.
    fn block(&mut self, key: &'static KeyDef, section: &'static SectionDef) -> Value {
        let one = self.forms(section);
        if !key.many {
            return one;
        }
        json!({ "anyOf": [one, { "type": "array", "items": one }] })
    }

    /// Returns a `$ref` to a section's accepted forms: the table, or a shorthand with only its
    /// positional argument. Many keys share it.
    fn forms(&mut self, section: &'static SectionDef) -> Value {
        let block = self.reference(section);
        let address = std::ptr::from_ref(section).addr();
        let name = format!("{}:value", self.names[&address]);
        if !self.definitions.contains_key(&name) {
            let mut forms = vec![block];
            match section.args {
                [] => forms.push(json!({ "type": "boolean" })),
                [first, ..] => {
                    let argument = section
                        .key(first, false)
                        .map_or(json!({}), |key| scalar(key.kind));
                    if section.variadic {
                        forms.push(json!({ "type": "array", "items": argument }));
                    }
                    forms.push(argument);
                }
            }
            self.definitions
                .insert(name.clone(), json!({ "anyOf": forms }));
        }
        json!({ "$ref": format!("#/$defs/{name}") })
    }
}

fn one_or_several(one: &Value) -> Value {
    json!({ "anyOf": [one, { "type": "array", "items": one }] })
}

fn scalar(kind: ValueType) -> Value {
    let text = || {
        let example =
            example_value(kind).and_then(|example| serde_json::from_str::<Value>(example).ok());
        match example {
            Some(example) if example.is_string() => {
                json!({ "type": "string", "examples": [example] })
            }
            _ => json!({ "type": "string" }),
        }
    };
    match kind {
        ValueType::Bool => json!({ "type": "boolean" }),
        ValueType::Int(low, high) => integer(low, high),
        ValueType::Ints(low, high) => one_or_several(&integer(low, high)),
        ValueType::Count => json!({ "anyOf": [integer(0, 4096), { "const": "minority" }] }),
        ValueType::SeedRange => json!({ "anyOf": [text(), integer(0, i64::MAX)] }),
        ValueType::Choice(words) => json!({ "enum": words }),
        ValueType::Choices(words) => {
            let word = words.join("|");
            let list = format!("^\\s*({word})(\\s*,\\s*({word}))*\\s*$");
            let one =
                json!({ "anyOf": [{ "enum": words }, { "type": "string", "pattern": list }] });
            one_or_several(&one)
        }
        ValueType::Texts | ValueType::Names(_) => one_or_several(&text()),
        ValueType::Map => json!({
            "type": "object",
            "additionalProperties": { "type": ["string", "integer", "boolean"] },
        }),
        ValueType::Any | ValueType::Block(_) | ValueType::Named(_) => json!({}),
        _ => text(),
    }
}

fn integer(low: i64, high: i64) -> Value {
    match high {
        i64::MAX => json!({ "type": "integer", "minimum": low }),
        _ => json!({ "type": "integer", "minimum": low, "maximum": high }),
    }
}

fn default(key: &KeyDef) -> Option<Value> {
    let text = key.default;
    match key.kind {
        _ if text.is_empty() => None,
        ValueType::Bool => text.parse::<bool>().ok().map(Value::from),
        ValueType::Int(..) | ValueType::Ints(..) | ValueType::Count => Some(
            text.parse::<i64>()
                .map_or_else(|_| Value::from(text), Value::from),
        ),
        _ => Some(Value::from(text)),
    }
}
