use chaosrun_language::plan::history::CheckedModel;
use chaosrun_language::plan::property::HistoryModel;

use super::*;
use crate::property::sample::{Xorshift, operation, simulated};

const EDN: &str = r#"; A write is lost.
{:process 0, :type :invoke, :f :write, :value 3}
{:process :nemesis, :type :info, :f :start, :value [:isolated {"n1" #{"n2"}} 1/2 0.5 \a]}
#jepsen.history.Op{:process 0 :type :ok :f :write :value 3N, :error #object[a.B 0x1f "c"]}
{:process 1,
 :type :invoke, :f :read}
{:process 1, :type :ok, :f :read, :value nil}
"#;
const JSON: &str = r#"{"process":0,"type":"invoke","f":"write","value":3}
{"process":0,"type":"ok","f":"write","value":3}
{"process":"nemesis","type":"info"}
{"process":1,"type":"invoke","f":"read"}
{"process":1,"type":"ok","f":"read","value":null}"#;
const LOG: &str = "INFO  jepsen.core - Running test
INFO  jepsen.util - 0\t:invoke\t:write\t3
2026-01-01 10:00:00,1{GMT}\tINFO\t[jepsen worker 0] jepsen.util: 0\t:ok\t:write\t3
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
1\t:invoke\t:read\tnil
1  :ok  :read  nil  a remark";

fn check(text: &str, model: CheckedModel) -> CheckResult {
    HistoryFile::parse(text, None)
        .unwrap()
        .check(&HistoryCheck::new(model), false)
}

fn sdk_output(history: &str) -> String {
    let records = JSON.replace(r#""type""#, &format!(r#""history":"{history}","op""#));
    let wrap = |line| format!("{{\"chaosrun_history\":{line}}}\n{{\"an event\":1}}\n");
    records.lines().map(wrap).collect()
}

#[test]
fn all_formats_give_the_same_result() {
    let array = format!("[ {} ]", JSON.replace('\n', ",\n"));
    for text in [
        EDN,
        &format!("[{EDN}]"),
        &format!("({EDN})"),
        JSON,
        &array,
        LOG,
        &sdk_output("h"),
    ] {
        for text in [
            text.to_owned(),
            format!("\u{feff}{}", text.replace('\n', "\r\n\r\n")),
        ] {
            let reason = check(&text, CheckedModel::Register).reason;
            assert!(
                reason.starts_with("acknowledged write of 3 was lost"),
                "{text}: {reason}"
            );
        }
    }
}

#[test]
fn one_of_several_histories_must_be_chosen() {
    let text = sdk_output("a") + &sdk_output("b");
    for name in [None, Some("c")] {
        let error = HistoryFile::parse(&text, name).unwrap_err().to_string();
        assert_eq!(error, "choose one of the file's histories: `a`, `b`");
    }
    let chosen = HistoryFile::parse(&text, Some("b")).unwrap();
    assert_eq!((chosen.name(), chosen.records.len()), ("b", 4));
}

#[test]
fn independent_keys_are_separate_objects() {
    let verdict = |key: u32| {
        let text =
            format!("0 :invoke :write [1 5]\n0 :ok :write [1 5]\n0 :invoke :read [{key} nil]\n");
        check(
            &format!("{text}0 :ok :read [{key} nil]"),
            CheckedModel::Register,
        )
        .verdict
    };
    assert_eq!([verdict(1), verdict(2)], [Verdict::Fail, Verdict::Pass]);
}

#[test]
fn a_vacuous_history_passes_only_on_request() {
    let verdict = |text, allow| {
        let file = HistoryFile::parse(text, None).unwrap();
        file.check(&HistoryCheck::new(CheckedModel::Counter), allow)
            .verdict
    };
    assert_eq!(verdict("0 :invoke :read nil", false), Verdict::Inconclusive);
    assert_eq!(verdict("0 :invoke :read nil", true), Verdict::Pass);
    let unread = "0 :invoke :add 1\n0 :ok :add 1";
    assert_eq!(verdict(unread, false), Verdict::Inconclusive);
    assert_eq!(verdict(unread, true), Verdict::Pass);
    assert_eq!(verdict("0 :fail :read nil", true), Verdict::Inconclusive);
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let deep = format!("{{:value {}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    for (text, expected) in [
        ("", "the file has no client operations"),
        (
            "[{:type :ok}\n{:type :ok}\n",
            "line 2: the file is truncated",
        ),
        ("{:type :ok}\n{:type", "line 2: invalid EDN record"),
        (
            "\n\n{\"type\":}",
            "line 3: invalid JSON record: expected value",
        ),
        ("{:type :done}", "line 1: `type` must be"),
        ("{:f :read}", "line 1: the record has no `type`"),
        ("{:type :ok :process :a}", "line 1: `process` must be"),
        (
            "{:type :ok :process 1}\n{:type :ok}",
            "line 2: some records have",
        ),
        ("\n// a title\n[]", "line 2: expected EDN or JSON maps"),
        ("[1]", "line 1: expected a map, found 1"),
        (
            "0 :ok :read 1\n0 :ok :read [1",
            "line 2: invalid EDN record",
        ),
        (&deep, "line 1: nested more than 100 levels deep"),
    ] {
        let error = HistoryFile::parse(text, None).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn damaged_text_is_rejected_or_checked_without_a_panic() {
    let (mut rng, mut rejected) = (Xorshift(3), 0);
    let noise: Vec<char> = "[]{}()#\\\":;,_-.e/N0é \n".chars().collect();
    for text in [EDN, JSON, LOG].iter().cycle().take(9_000) {
        let mut text: Vec<char> = text.chars().collect();
        for _ in 0..=rng.below(3) {
            let at = rng.below(text.len() as u64) as usize;
            text[at] = noise[rng.below(noise.len() as u64) as usize];
        }
        match HistoryFile::parse(&String::from_iter(text), None) {
            Ok(file) => _ = file.check(&HistoryCheck::new(CheckedModel::Kv), false),
            Err(_) => rejected += 1,
        }
    }
    assert!((1_000..8_000).contains(&rejected), "{rejected}");
}

fn exported(operations: &[crate::property::history::ClientOperation]) -> String {
    let mut bytes = Vec::new();
    write_json(operations, &mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

#[test]
fn an_exported_history_reads_back_with_the_same_results() {
    let mut history = simulated(HistoryModel::Kv, 300, 4, 1);
    history.sort_by_key(|one| one.invoked.time_ns);
    let result = check(&exported(&history), CheckedModel::Kv);
    assert_eq!(result.verdict, Verdict::Pass, "{}", result.reason);
    let read = result.history.unwrap().operations;
    assert_eq!(read.len(), history.len());
    for (read, one) in read.iter().zip(&history) {
        assert_eq!((read.outcome, &read.argument), (one.outcome, &one.argument));
        assert!(one.returned.is_none() || read.result == one.result);
    }
}

#[test]
fn an_export_follows_jepsens_conventions() {
    use serde_json::{Value, json};
    let mut history = [
        operation("put", json!(1), Value::Null, 0, Some(1)),
        operation("get", Value::Null, Value::Null, 2, None),
        operation("cas", json!([2, 3]), json!(false), 4, Some(5)),
    ];
    history.iter_mut().for_each(|one| one.process = 9);
    let records: Vec<Value> = serde_json::from_str(&exported(&history)).unwrap();
    let completions = records.iter().skip(1).step_by(2);
    let found: Value = completions
        .map(|one| json!([one["process"], one["type"], one["f"], one["value"]]))
        .collect();
    assert_eq!(
        found,
        json!([
            [9, "ok", "write", 1],
            [9, "info", "read", null],
            [0, "fail", "cas", [2, 3]]
        ])
    );
}

#[test]
fn edn_has_the_escapes_and_numbers_that_clojure_prints() {
    let history = |written: &str, read: &str| {
        let text = format!(
            "{{:process :nemesis :type :info :value [##Inf ##-Inf ##NaN \\\" ]}} ; \"\n\
             {{:process 0 :type :invoke :f :write :value \"{written}\"}} {{:process 0 :type :ok :f :write}}\n\
             {{:process 0 :type :invoke :f :read}}\n\
             {{:process 0 :type :ok :f :read :value \"{read}\"}}"
        );
        check(&text, CheckedModel::Register).verdict
    };
    for (written, read, verdict) in [
        (r"caf\u00e9\ud83d\ude00", "café😀", Verdict::Pass),
        (
            r"\b\f\u000a\u0022\u005C",
            r#"\u0008\u000c\n\"\\"#,
            Verdict::Pass,
        ),
        (r"\\u00e9", "é", Verdict::Fail),
        (r"\b", "b", Verdict::Fail),
    ] {
        assert_eq!(history(written, read), verdict, "{written}");
    }
    let long = format!(
        "{{:type :ok}}\n{{:type :invoke :value {}N}}",
        "7".repeat(1 << 20)
    );
    let error = HistoryFile::parse(&long, None).unwrap_err().to_string();
    assert!(
        error.starts_with("line 2: a number has more than"),
        "{error}"
    );
}

#[test]
fn times_decide_the_order_unless_indices_do() {
    let history = |read_at: u64, index: bool| {
        let records = [
            (2, "invoke", "read", read_at),
            (2, "ok", "read", 60),
            (1, "invoke", "write", 10),
            (1, "ok", "write", 20),
        ];
        let record = |(number, (process, kind, f, time))| {
            let (value, index) = (
                if f == "write" { "9" } else { "nil" },
                if index { ":index" } else { ":other" },
            );
            format!(
                "{{{index} {number} :process {process} :type :{kind} :f :{f} :value {value} :time {time}}}"
            )
        };
        check(
            &String::from_iter((0..).zip(records).map(record)),
            CheckedModel::Register,
        )
        .verdict
    };
    assert_eq!(history(50, false), Verdict::Fail);
    assert_eq!(history(20, false), Verdict::Pass);
    assert_eq!(history(50, true), Verdict::Pass);
}

#[test]
fn every_read_that_jepsen_marks_as_final_must_be_current() {
    let mut options = HistoryCheck::new(CheckedModel::Counter);
    options.allow = vec![chaosrun_language::plan::history::ToleratedAnomaly::StaleReads];
    for (mark, verdict) in [(":final? true", Verdict::Fail), ("", Verdict::Pass)] {
        let read = |value| {
            format!(
                "{{:type :invoke :f :read {mark}}} {{:type :ok :f :read :value {value} {mark}}}"
            )
        };
        let text = format!(
            "{{:type :invoke :f :add :value 3}} {{:type :ok :f :add}} {} {}",
            read(0),
            read(3)
        );
        assert_eq!(
            HistoryFile::parse(&text, None)
                .unwrap()
                .check(&options, false)
                .verdict,
            verdict
        );
    }
}

#[test]
fn transactions_without_invocations_are_judged_but_never_pass_a_level_that_needs_their_order() {
    for (list, level, verdict) in [
        ("[1 2]", None, Verdict::Fail),
        ("[2 1]", None, Verdict::Inconclusive),
        ("[2 1]", Some(ConsistencyLevel::Serializable), Verdict::Pass),
    ] {
        let text = format!(
            "{{:type :ok :value [[:append 0 1] [:r 1 [3]]]}} \
             {{:type :ok :value [[:append 0 2] [:append 1 3]]}} \
             {{:type :ok :value [[:r 0 {list}]]}}"
        );
        let mut options = HistoryCheck::new(CheckedModel::ListAppend);
        options.level = level;
        assert_eq!(
            HistoryFile::parse(&text, None)
                .unwrap()
                .check(&options, false)
                .verdict,
            verdict,
            "{list}"
        );
    }
}

#[test]
fn a_key_value_store_can_append_to_strings() {
    let step = |process, kind, f, value: &str| {
        format!("{{:process {process} :type :{kind} :f :{f} :key 1 :value {value:?}}}")
    };
    for (read, verdict) in [
        ("ab", Verdict::Pass),
        ("ba", Verdict::Pass),
        ("b", Verdict::Pass),
        ("a", Verdict::Fail),
        ("", Verdict::Fail),
    ] {
        let text = [
            step(0, "invoke", "get", ""),
            step(0, "ok", "get", ""),
            step(0, "invoke", "append", "a"),
            step(1, "invoke", "append", "b"),
            step(1, "ok", "append", "b"),
            step(1, "invoke", "get", ""),
            step(1, "ok", "get", read),
        ];
        assert_eq!(
            check(&text.concat(), CheckedModel::Kv).verdict,
            verdict,
            "{read}"
        );
    }
}

#[test]
fn an_exported_bank_has_only_the_operations_and_values_of_jepsen() {
    use serde_json::json;
    let transfer = operation(
        "transfer",
        json!({ "from": 0, "to": 1, "amount": 2 }),
        json!(null),
        0,
        Some(1),
    );
    let mut text = Vec::new();
    write_json(
        &[
            transfer,
            operation(FINAL_READ, json!(null), json!([3, 7]), 2, Some(3)),
        ],
        &mut text,
    )
    .unwrap();
    let last = &serde_json::from_slice::<serde_json::Value>(&text).unwrap()[3];
    assert_eq!(
        [&last["f"], &last["final?"], &last["value"]],
        [&json!("read"), &json!(true), &json!({ "0": 3, "1": 7 })]
    );
}
