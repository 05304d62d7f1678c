//! A program that uses only the parts of the SDK that the `disabled` feature removes.
//! `tests/disabled.rs` builds it with and without the feature and inspects the executables.

use chaosrun_sdk::{
    assert_always, assert_always_greater_than, assert_always_some, assert_reachable,
    assert_sometimes_all, buggify, history, lifecycle, publish,
};
use serde_json::json;

fn main() {
    let count = std::env::args().count();
    // With the feature, macro arguments must not be evaluated.
    assert_always!(
        traced("condition", count > 0),
        "marker-always",
        &json!({ "marker-details": count })
    );
    assert_always_greater_than!(count, traced("left side", 0), "marker-compare");
    assert_always_some!({ one: traced("one of them", true) }, "marker-some");
    assert_sometimes_all!({ all: traced("all of them", true) }, "marker-all");
    assert_reachable!("marker-reachable");
    if buggify!("marker-buggify") {
        traced("fault", ());
    }
    lifecycle::setup_complete(&"marker-setup");
    lifecycle::send_event("marker-event", &count);
    publish("marker-publish", count);
    history::invoke("marker-history", 1, "write", None, &count);
}

fn traced<T>(what: &str, value: T) -> T {
    println!("{what}");
    value
}
