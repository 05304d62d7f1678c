//! Pause, resume and throttle faults, observed by a program on the node.

use crate::faults::pair::{Observed, faults};

pub const WATCH: &str = r#"
scenario "watch" schema=1 {
    kernel "debian"
    guest "observer" crate="observer" { args "watch" "n1" }
    node "n1" { guest "observer"; memory "128MiB" }
    FAULTS
    run duration="2s" seed=1
}"#;

/// Returns the longest overshoot of a 5 ms sleep, in microseconds.
pub fn max_oversleep(observed: &Observed) -> i64 {
    let samples = observed.events("sample").into_iter();
    samples
        .map(|event| event.number("latest_us"))
        .max()
        .expect("there are samples")
}

/// Returns the minimum and maximum loop iterations per millisecond between 400 and 1000 ms.
fn loop_rate(observed: &Observed) -> (i64, i64) {
    let samples = observed.between("sample", 400, 1000);
    let turns: Vec<i64> = samples.iter().map(|event| event.number("turns")).collect();
    let (least, most) = (turns.iter().min(), turns.iter().max());
    (
        *least.expect("there are samples"),
        *most.expect("there are samples"),
    )
}

faults! { default_tier WATCH;
    "pause" => the_monotonic_clock_jumps_over_a_pause,
    r#"at "300ms" { pause "n1" for="700ms" }"#,
    |with, without| {
        assert!((690_000..720_000).contains(&max_oversleep(&with)), "{}", max_oversleep(&with));
        assert!(max_oversleep(&without) < 2_000, "{}", max_oversleep(&without));
    }
    "resume" => resume_ends_a_pause_early,
    r#"at "300ms" { pause "n1" for="1500ms" }
       at "600ms" { resume "n1" }"#
    - r#"at "300ms" { pause "n1" for="1500ms" }"#,
    |with, without| {
        assert!((290_000..320_000).contains(&max_oversleep(&with)), "{}", max_oversleep(&with));
        assert!(max_oversleep(&without) > 1_400_000, "{}", max_oversleep(&without));
    }
    "throttle" => a_throttled_loop_runs_fewer_iterations,
    r#"at "300ms" { throttle "n1" to="25%" for="1s" }"#,
    |with, without| {
        let (slow, fast) = (loop_rate(&with), loop_rate(&without));
        assert!(slow.1 * 3 < fast.0, "{slow:?} {fast:?}");
        // The speed recovers after the fault.
        let after = with.between("sample", 1400, 2000);
        assert!(after.iter().all(|told| told.number("turns") * 2 > fast.0));
    }
}
