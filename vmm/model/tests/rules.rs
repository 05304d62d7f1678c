//! Tests of the table of rules, and the generator of its list in docs/COMPATIBILITY.md.

use std::path::Path;

use chaosrun_model::{
    FIRST_MODEL, GUEST_PROGRAM_CHANGES, LAST_RELEASED_MODEL, ModelRule, NEWEST_MODEL,
};

const START: &str = "<!-- Generated from vmm/model/src/rules.rs by `just docs`. -->\n";
const END: &str = "<!-- End of the generated list. -->\n";

/// Each change with its model, as a row of the page's tables.
fn rows() -> Vec<(u32, String)> {
    let rules = ModelRule::ALL
        .iter()
        .map(|(rule, text)| (rule.since(), format!("| `{rule:?}` |{text} |\n")));
    let programs = GUEST_PROGRAM_CHANGES
        .iter()
        .map(|(model, text)| (*model, format!("| guest programs | {text} |\n")));
    rules.chain(programs).collect()
}

fn list() -> String {
    let mut text = String::new();
    for model in (FIRST_MODEL + 1..=NEWEST_MODEL).rev() {
        let own = rows().into_iter().filter(|(since, _)| *since == model);
        let own: String = own.map(|(_, row)| row).collect();
        text += &format!("\n### Model {model}\n\n");
        text += &match own.is_empty() {
            true => format!("Only its state hashes differ from model {}.\n", model - 1),
            false => format!("| rule | change |\n|---|---|\n{own}"),
        };
    }
    text + "\n"
}

#[test]
fn the_list_in_the_manual_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/COMPATIBILITY.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(START).unwrap();
    let (_, after) = rest.split_once(END).unwrap();
    let wanted = [before, START, &list(), END, after].concat();
    match std::env::var_os("CHAOSRUN_WRITE_DOCS") {
        Some(_) => std::fs::write(&path, wanted).unwrap(),
        None => assert!(page == wanted, "the page is stale: run `just docs`"),
    }
}

#[test]
fn a_rule_applies_from_its_model_on() {
    let applies = |rule: ModelRule| [1, 2, 3, 4].map(|model| rule.applies_to(model));
    assert_eq!(applies(ModelRule::Containers), [false, true, true, true]);
    assert_eq!(applies(ModelRule::CrashTests), [false, false, true, true]);
}

#[test]
fn every_change_belongs_to_a_model_that_exists() {
    for (model, row) in rows() {
        assert!(
            (FIRST_MODEL + 1..=NEWEST_MODEL).contains(&model),
            "run `.ci/release --open-model` before adding {row}"
        );
    }
    assert!([0, 1].contains(&(NEWEST_MODEL - LAST_RELEASED_MODEL)));
}
