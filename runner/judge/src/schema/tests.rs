//! Tests that the sample reports and events conform to their schemas.

use serde_json::Value;

use super::ALL;
use crate::sample;

fn validator(name: &str) -> jsonschema::Validator {
    let schema = ALL.iter().find(|schema| schema.name == name);
    let text = schema.expect(name).text();
    let schema: Value = serde_json::from_str(&text).expect("the schema is valid JSON");
    jsonschema::validator_for(&schema).expect("the schema compiles")
}

#[test]
fn sample_reports_match_the_schema() {
    let validator = validator("report");
    for document in [sample::every_verdict(), sample::of(sample::hostile())] {
        let value = serde_json::to_value(&document).expect("the report serializes");
        let errors: Vec<String> = validator
            .iter_errors(&value)
            .map(|e| e.to_string())
            .collect();
        assert_eq!(errors, Vec::<String>::new());
    }
}

#[test]
fn a_report_of_another_shape_breaks_the_schema() {
    let validator = validator("report");
    let mut value = serde_json::to_value(sample::every_verdict()).expect("the report serializes");
    value["reports"][0]["verdict"] = Value::from("flaky");
    assert!(!validator.is_valid(&value));
}

#[test]
fn sample_events_match_the_schema() {
    let validator = validator("event");
    for event in sample::events() {
        let value = serde_json::to_value(&event).expect("the event serializes");
        let errors: Vec<String> = validator
            .iter_errors(&value)
            .map(|e| e.to_string())
            .collect();
        assert_eq!(errors, Vec::<String>::new(), "{value}");
    }
}
