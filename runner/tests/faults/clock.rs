//! Clock faults, observed by a guest that compares its realtime and monotonic clocks, or its clock
//! with another node's.

use crate::faults::pair::{Observed, faults};

const BASE: &str = r#"
scenario "clocks" schema=1 {
    kernel "debian"
    guest "watcher" crate="observer" { args "watch" "prober" }
    guest "prober" crate="observer" { args "probe" "answerer" }
    guest "answerer" crate="observer" { args "echo" }
    network "lan"
    node "n1" { guest "watcher"; guest "prober"; network "lan"; memory "128MiB" }
    node "answerer" { guest "answerer"; network "lan"; memory "128MiB" }
    FAULTS
    run duration="2s" seed=1
}"#;

/// Returns the minimum and maximum offset of CLOCK_REALTIME from CLOCK_MONOTONIC in the interval,
/// in microseconds relative to the first sample.
fn realtime_offset(observed: &Observed, from_ms: u64, to_ms: u64) -> (i64, i64) {
    let begin = observed.between("sample", 0, 300)[0].number("wall_ahead_us");
    let samples = observed.between("sample", from_ms, to_ms);
    let numbers: Vec<i64> = samples
        .iter()
        .map(|event| event.number("wall_ahead_us") - begin)
        .collect();
    let (least, most) = (numbers.iter().min(), numbers.iter().max());
    (
        *least.expect("there are samples"),
        *most.expect("there are samples"),
    )
}

fn about(range: (i64, i64), wanted: i64) -> bool {
    range.0 >= wanted - 1_000 && range.1 <= wanted + 1_000
}

/// Returns how much faster the other node's clock runs, in parts per million.
fn drift_ppm(observed: &Observed) -> i64 {
    let answers = observed.between("answer", 400, 1900);
    let (first, last) = (&answers[0], &answers[answers.len() - 1]);
    let passed = |key: &str| last.number(key) - first.number(key);
    (passed("theirs_us") - passed("sent_us")) * 1_000_000 / passed("sent_us")
}

faults! { default_tier BASE;
    "clock-skew" => the_realtime_clock_is_skewed_temporarily,
    r#"at "400ms" { clock-skew "n1" by="-200ms" for="800ms" }"#,
    |with, without| {
        let during = realtime_offset(&with, 500, 1200);
        assert!(about(during, -200_000), "{during:?}");
        assert!(about(realtime_offset(&with, 1300, 2000), 0), "{:?}", realtime_offset(&with, 1300, 2000));
        assert!(about(realtime_offset(&without, 0, 2000), 0), "{:?}", realtime_offset(&without, 0, 2000));
    }
    "clock-jump" => the_realtime_clock_jumps_and_the_monotonic_clock_does_not,
    r#"at "400ms" { clock-jump "n1" by="1h" }
       at "1s" { clock-jump "n1" by="-2h" }"#,
    |with, without| {
        let hour = 3_600_000_000;
        assert!(about(realtime_offset(&with, 500, 1000), hour), "{:?}", realtime_offset(&with, 500, 1000));
        assert!(about(realtime_offset(&with, 1100, 2000), -hour), "{:?}", realtime_offset(&with, 1100, 2000));
        let late = with.events("sample").iter().map(|event| event.number("latest_us")).max();
        assert!(late < Some(10_000), "{late:?}");
        assert!(about(realtime_offset(&without, 0, 2000), 0));
    }
    "clock-drift" => the_other_nodes_clock_runs_faster,
    r#"at "200ms" { clock-drift "answerer" by="1%" }"#,
    |with, without| {
        assert!((9_000..11_000).contains(&drift_ppm(&with)), "{}", drift_ppm(&with));
        assert!(drift_ppm(&without).abs() < 1_000, "{}", drift_ppm(&without));
    }
}
