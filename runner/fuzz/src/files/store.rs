//! The replies of a key-value adapter, and the steps that the driver of a store reports.

#[path = "../../../../guests/tools/src/store/reply.rs"]
mod reply;

use std::sync::LazyLock;

use chaosrun_language::plan::{Plan, sample_plan};
use serde_json::json;

use super::evidence::run_with_output;
use super::{FuzzResult, SEPARATOR, split_parts};

static PLAN: LazyLock<Plan> = LazyLock::new(|| {
    let text = r#"scenario store schema=1 {
        node db { disk data size="64MiB" filesystem=ext4 mount="/data" }
        workload key-value client="/bin/adapter"
        run duration="1s"
    }"#;
    sample_plan(text)
});

/// Each part of the input is parsed as a reply, and sent as a guest's line.
pub fn store(input: &[u8]) -> FuzzResult {
    for part in split_parts(input) {
        if let Some((_, reply::AdapterReply::Ok(words))) =
            reply::parse(part.get(2..).unwrap_or_default())
        {
            assert!(
                words
                    .iter()
                    .all(|word| !word.is_empty() && !word.contains(&b' '))
            );
            words.iter().for_each(|word| drop(reply::fingerprint(word)));
        }
        let mut word = Vec::new();
        reply::encode(part, &mut word);
        assert!(
            reply::fingerprint(&word)
                .is_some_and(|print| print.starts_with(&format!("{}:", part.len())))
        );
    }
    let outcome = run_with_output(&PLAN, input);
    outcome
        .events
        .iter()
        .for_each(|event| drop(event.summary()));
    outcome
        .inconclusive_reason(&PLAN)
        .map_or(Ok(()), |why| Err(why.into()))
}

pub fn store_seeds() -> Vec<Vec<u8>> {
    let steps = [
        json!({"step": "start", "what": "the adapter"}),
        json!({"step": "write", "id": 1, "changes": {"k1": "1:ab", "k2": null}}),
        json!({"step": "acknowledged", "id": 1, "is_applied": true}),
        json!({"step": "write", "id": 2, "changes": {"k1": "2:cd", "k2": "0:ef"}}),
        json!({"step": "read", "values": {"k1": "2:cd", "k2": "0:ef"}}),
        json!({"step": "failed", "error": "it exited", "output": "error: no", "is_unwritable": true}),
        json!({"step": "verified"}),
    ];
    let lines = steps.map(|mut step| {
        step["workload"] = "key-value".into();
        format!("0{}", json!({"chaosrun.store": step})).into_bytes()
    });
    let replies = ["1 ok k1 x00ff k2 x\r\n", "2 error disk full\n", "3 fail\n"]
        .map(|line| format!("0>{line}").into_bytes());
    vec![[&lines[..], &replies].concat().join(SEPARATOR)]
}
