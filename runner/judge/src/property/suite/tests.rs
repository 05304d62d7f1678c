use std::path::Path;

use chaosrun_language::plan::{NameOnlyResolver, compile_all};
use chaosrun_language::scenario::{load_text, source::ScenarioSyntax};
use serde_json::json;

use super::*;

/// The results after command `index` (0 is a load, 1 a check) has sent `events`.
fn results(index: u64, had_fault: bool, events: &[Value]) -> BTreeMap<String, CheckResult> {
    let text = r#"scenario s schema=1 { guest a packages=busybox command=sleep; node n { guest a }
        load "use" in=n; check "test" in=n timeout="9s"; run duration="1s" }"#;
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "s.kdl", Path::new("."));
    let mut checker =
        SuiteChecker::new(&compile_all(&mut loaded, &NameOnlyResolver).remove(0).plan);
    (checker.has_begun, checker.had_fault) = (true, had_fault);
    for mut details in events.iter().cloned() {
        details["command"] = index.into();
        let kind = ObservationKind::Event {
            name: SUITE_EVENT.to_owned(),
            details,
        };
        checker.observe(&Observation::of_node(1, 1, "n-run", kind));
    }
    let all = checker.finish(&RunEnd::completed(2));
    assert_eq!(
        checker.has_failed(),
        all.iter().any(CheckResult::is_violated)
    );
    all.into_iter()
        .map(|result| (result.name.clone(), result))
        .collect()
}

fn checked(kind: &str, text: &str, code: i32) -> BTreeMap<String, CheckResult> {
    let mut all = results(
        1,
        false,
        &[
            json!({ kind: text, "is_first": true }),
            json!({ "code": code }),
        ],
    );
    all.remove("load: use");
    all
}

fn verdicts(results: &BTreeMap<String, CheckResult>) -> Vec<(&str, Verdict)> {
    results
        .iter()
        .map(|(name, result)| (&**name, result.verdict))
        .collect()
}

fn place(result: &CheckResult) -> (&str, u32) {
    result
        .guest_location
        .as_ref()
        .map(|it| (&*it.file, it.line))
        .unwrap()
}

#[test]
fn each_junit_case_is_a_property_with_its_message_place_and_output() {
    let report = r#"<?xml version="1.0"?><testsuites><testsuite>
        <testcase classname="test_shop" name="test_paid" file="test_shop.py" line="3"/>
        <testcase classname="test_shop" name="test_later"><skipped/></testcase>
        <testcase classname="test_shop" name="test_lost" file="test_shop.py" line="7">
          <failure message="assert [11] == []&#10;  Left has more">lib/x.py:2: in y
&gt; assert a &lt; b
test_shop.py:9: AssertionError</failure><system-out><![CDATA[<b>said</b>]]></system-out></testcase>
        <testcase classname="com.shop.CartTest" name="adds"><error type="E">java.io.IOException: reset
          at org.junit.Assert.fail(Assert.java:89)
          at com.shop.CartTest.adds(CartTest.java:12)</error></testcase></testsuite></testsuites>"#;
    let all = checked("report", report, 1);
    let expected = [
        ("com.shop.CartTest.adds", Verdict::Fail),
        ("test_shop.test_lost", Verdict::Fail),
        ("test_shop.test_paid", Verdict::Pass),
    ];
    assert_eq!(verdicts(&all), expected);
    let lost = &all["test_shop.test_lost"];
    let texts = Vec::from_iter(lost.evidence.iter().map(|it| &*it.text));
    assert_eq!(
        (texts[0], texts[2]),
        ("assert [11] == []\n  Left has more", "<b>said</b>")
    );
    assert!(texts[1].contains("\n> assert a < b\n"), "{texts:?}");
    assert_eq!((place(lost), &*lost.symptom()), (("test_shop.py", 9), ""));
    assert_eq!(place(&all["test_shop.test_paid"]), ("test_shop.py", 4));
    let java = &all["com.shop.CartTest.adds"];
    assert_eq!(
        (place(java), &*java.symptom()),
        (("CartTest.java", 12), "java.io.IOException")
    );
}

#[test]
fn printed_results_are_cases_even_if_the_exit_code_hides_them() {
    let tap = "1..4\r\nok 1 - pays\nnot ok 2 - counts\n  ---\n  error: 'two, not one'\n  location: \
         '/t/a.js:5:1'\n  ...\n\
               not ok 3 - soon # todo later\nok 4 # SKIP\n";
    let all = checked("output", tap, 0);
    assert_eq!(
        verdicts(&all),
        [("counts", Verdict::Fail), ("pays", Verdict::Pass)]
    );
    assert_eq!(
        (&*all["counts"].reason, place(&all["counts"])),
        ("two, not one", ("/t/a.js", 5))
    );
    let go = "=== RUN   TestA\n--- PASS: TestA (0.00s)\n=== RUN   TestB\n    b_test.go:8: got 2\n--- \
         FAIL: TestB (0.1s)\nFAIL\nx\n";
    let all = checked("output", go, 1);
    assert_eq!(
        verdicts(&all),
        [("TestA", Verdict::Pass), ("TestB", Verdict::Fail)]
    );
    assert_eq!(
        (&*all["TestB"].evidence[0].text, place(&all["TestB"])),
        ("b_test.go:8: got 2", ("b_test.go", 8))
    );
    let rust = "test a ... ok\ntest b ... FAILED\n\nfailures:\n\n---- b stdout ----\npanicked at \
         src/b.rs:3:5:\nno\n";
    assert_eq!(place(&checked("output", rust, 101)["b"]), ("src/b.rs", 3));
}

#[test]
fn a_check_without_complete_results_does_not_pass() {
    let own = |kind, text, code| {
        let result = checked(kind, text, code).remove("check: test").unwrap();
        (result.verdict, result.reason)
    };
    let passing = "<testsuite><testcase name='a'/></testsuite>";
    for (kind, text, code, verdict, reason) in [
        ("output", "fine", 0, Verdict::Pass, "exit code 0"),
        ("report", passing, 0, Verdict::Pass, "exit code 0"),
        ("report", passing, 2, Verdict::Fail, "exit code 2"),
        (
            "report",
            "<testsuite><testcase name='a'/>",
            0,
            Verdict::Inconclusive,
            "malformed",
        ),
        (
            "report",
            "<testsuite/>",
            0,
            Verdict::Inconclusive,
            "no test case",
        ),
        (
            "report",
            "<testsuite><testcase><skipped/></testcase></testsuite>",
            0,
            Verdict::Inconclusive,
            "skipped all",
        ),
        (
            "output",
            "1..2\nok 1\nBail out!",
            0,
            Verdict::Inconclusive,
            "1 of 2 results",
        ),
    ] {
        let (actual, why) = own(kind, text, code);
        assert!(actual == verdict && why.contains(reason), "{text}: {why}");
    }
    assert_eq!(
        results(1, false, &[])["check: test"].verdict,
        Verdict::Inconclusive
    );
    let late = &results(1, false, &[json!({ "timed_out": true })])["check: test"];
    assert!(
        late.is_violated() && late.reason.contains("within 9"),
        "{late:?}"
    );
}

#[test]
fn a_load_must_succeed_once_unless_there_was_a_fault() {
    let verdict = |had_fault, codes: &[i32]| {
        let ends = Vec::from_iter(codes.iter().map(|code| json!({ "code": code })));
        results(0, had_fault, &ends)["load: use"].verdict
    };
    assert_eq!(verdict(false, &[127, 127]), Verdict::Inconclusive);
    assert_eq!(
        [
            verdict(false, &[1, 0, 1]),
            verdict(true, &[1]),
            verdict(false, &[])
        ],
        [Verdict::Pass; 3]
    );
}
