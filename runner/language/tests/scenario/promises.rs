//! Tests of promises and steps: what plans say about them, and what they reject.

use crate::actions::compile_whole;

fn messages(body: &str) -> String {
    compile_whole(body).1
}

#[test]
fn a_fault_may_follow_another_but_not_itself() {
    let steps = |first: &str| {
        messages(&format!(
            r#"faults {{
                after console=x {first} {{ pause n1 for="1s" name=a }}
                after follows=a {{ pause n2 for="1s" name=b }}
                after follows=b {{ pause n3 for="1s" name=c }}
            }}"#
        ))
    };
    assert!(!steps("").contains("can never begin"));
    for first in ["follows=a", "follows=b", "follows=c"] {
        let text = steps(first);
        assert_eq!(text.matches("`a` can never begin").count(), 1, "{text}");
    }
}

#[test]
fn a_named_fault_with_an_error_is_not_also_unknown() {
    let follow = |name: &str| {
        messages(&format!(
            r#"faults {{
                at "1s" {{ pause nobody name=nap }}
                after follows={name} {{ pause n2 for="1s" }}
            }}"#
        ))
    };
    let text = follow("nap");
    assert!(
        text.contains("nobody") && !text.contains("named fault"),
        "{text}"
    );
    assert!(follow("other").contains("named fault"));
}

#[test]
fn promises_that_nothing_can_test_are_errors() {
    assert!(messages("tolerates { versions db db }").contains("the same guest twice"));
    let outage = |time: &str| {
        messages(&format!(
            "workload set client=redis; tolerates outage=\"{time}\""
        ))
    };
    assert!(outage("0s").contains("must be more than zero"));
    assert!(!outage("1s").contains("must be more than zero"));
}

#[test]
fn the_summary_of_a_plan_says_what_each_step_waits_for() {
    let (plans, _) = compile_whole(
        r#"faults {
            at "1s" { partition isolate=n1 name=cut }
            after follows=cut delay="2s" { pause n2 for="1s" }
            after role=leader follows=cut { heal fault=cut }
        }"#,
    );
    let summary = plans[0].to_human();
    for step in [
        "2s after cut has begun: ",
        "after a node becomes leader, once cut has begun: ",
    ] {
        assert!(summary.contains(step), "{summary}");
    }
}

#[test]
fn a_drift_that_would_exceed_the_promised_skew_is_refused() {
    let with_drift = |drift| {
        messages(&format!(
            "tolerates clock-drift={drift:?} clock-skew=\"500ms\""
        ))
    };
    assert!(with_drift("10%").contains("further apart than `clock-skew` allows"));
    assert_eq!(with_drift("0.1%"), "");
}
