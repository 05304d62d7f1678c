//! Spurious and delayed interrupts, observed through `/proc/interrupts` and the length of sleeps.

use crate::faults::node::{WATCH, max_oversleep};
use crate::faults::pair::{Observed, faults};

/// Returns how often the interrupt `name` fired during `from_ms..to_ms`.
fn count(observed: &Observed, name: &str, from_ms: u64, to_ms: u64) -> i64 {
    let samples = observed.between("sample", from_ms, to_ms);
    let number = |at: usize| {
        samples[at].details["interrupts"][name]
            .as_i64()
            .unwrap_or(0)
    };
    number(samples.len() - 1) - number(0)
}

faults! { WATCH;
    // Line 16 belongs to the first virtio device, the control console, which is idle in this
    // scenario.
    "irq" => an_idle_device_raises_an_interrupt,
    r#"at "500ms" { irq "n1" line=16 }
       at "700ms" { irq "n1" line=16 }"#,
    |with, without| {
        assert_eq!(count(&with, "25", 200, 1500), 2);
        assert_eq!(count(&without, "25", 200, 1500), 0);
    }
    "nmi" => the_kernel_counts_the_interrupt,
    r#"at "500ms" { nmi "n1" }"#,
    |with, without| {
        assert_eq!(count(&with, "NMI", 200, 1500), 1);
        assert_eq!(count(&without, "NMI", 0, 2000), 0);
    }
    "spurious-timer" => the_timer_interrupts_more_often,
    r#"at "300ms" { spurious-timer "n1" rate="2000/s" for="1s" }"#,
    |with, without| {
        let (more, usual) = (count(&with, "LOC", 400, 1200), count(&without, "LOC", 400, 1200));
        assert!(more > usual + 1_000, "{more} {usual}");
    }
    "delayed-timer" => sleeps_are_too_long,
    r#"at "300ms" { delayed-timer "n1" by="3ms" for="1s" }"#,
    |with, without| {
        // A timer that expires while another is delayed is delivered with it.
        let samples = with.between("sample", 400, 1200);
        let between = |least: i64, us: i64| (least..3_500).contains(&us);
        for event in &samples {
            assert!(between(2_900, event.number("latest_us")), "{:?}", event.details);
            assert!(between(1_000, event.number("late_us")), "{:?}", event.details);
        }
        let after = with.between("sample", 1400, 2000);
        assert!(after.iter().all(|event| event.number("latest_us") < 1_000));
        assert!(max_oversleep(&without) < 1_000, "{}", max_oversleep(&without));
    }
}
