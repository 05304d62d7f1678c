//! Accuracy of the guest's real-time clock, from the first program of each boot onwards, under
//! clock faults, crashes and pauses.
//!
//! A guest program reads the clock just before and just after it sends an SDK event, whose world
//! time is known to the nanosecond. The expected date at that time must lie between the two
//! readings.

use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use serde_json::Value;

use crate::faults::pair::{MILLI, guest_events, outcome};

/// The default date at power-on, in nanoseconds since 1970.
const EPOCH_NS: i64 = chaosrun_vmm::devices::rtc::DEFAULT_EPOCH * 1_000_000_000;
const SECOND: i64 = 1_000_000_000;

/// The tolerance in nanoseconds for the kernel's rounding when it converts a counter to time. The
/// kernel accumulates 250 ticks a second of 12 million counter cycles each, so it can be off by one
/// part in 12 million of the time since power-on, plus the fractions of nanoseconds that it drops.
fn slack(since_ns: u64) -> i64 {
    (since_ns / 12_000_000 + 100) as i64
}

/// The two readings of at least one sample must be this close, or the comparison proves little.
const NARROW_NS: i64 = 20_000;

/// An event's world time, and the guest's clock readings before and after sending it.
#[derive(Debug)]
struct DateSample {
    at_ns: u64,
    before: i64,
    after: i64,
}

fn date_samples(outcome: &RunOutcome, node: &str) -> Vec<DateSample> {
    let events = guest_events(outcome, node, "date");
    let pairs = events.windows(2).filter_map(|pair| {
        let [(at_ns, first), (_, second)] = pair else {
            return None;
        };
        // The first event of a boot has no `after_last`.
        let after = second["after_last"].as_i64()?;
        let before = first["before"].as_i64()?;
        Some(DateSample {
            at_ns: *at_ns,
            before,
            after,
        })
    });
    pairs.collect()
}

/// Asserts that a node's clock was `by_ns` ahead during `from_ms..to_ms` after readiness.
fn assert_offset(outcome: &RunOutcome, node: &str, from_ms: u64, to_ms: u64, by_ns: i64) {
    let ready = outcome.ready_ns.expect("the nodes became ready");
    let range = ready + from_ms * MILLI..ready + to_ms * MILLI;
    assert_offset_in(outcome, node, range, |_| by_ns);
}

fn assert_offset_in(
    outcome: &RunOutcome,
    node: &str,
    range: std::ops::Range<u64>,
    by_ns: impl Fn(u64) -> i64,
) {
    let mut all = date_samples(outcome, node);
    all.retain(|sample| range.contains(&sample.at_ns));
    assert!(all.len() > 3, "{node} has too few samples in {range:?}");
    let mut narrowest = i64::MAX;
    for DateSample {
        at_ns,
        before,
        after,
    } in all
    {
        let right = EPOCH_NS + at_ns as i64 + by_ns(at_ns);
        let slack = slack(at_ns);
        assert!(
            before - slack <= right && right <= after + slack,
            "{node} at {at_ns} ns: {} ns wrong before and {} ns after",
            before - right,
            after - right
        );
        narrowest = narrowest.min(after - before);
    }
    assert!(narrowest < NARROW_NS, "{node}: {narrowest} ns");
}

/// Runs a scenario with these nodes and faults, and asserts that it completed and that no fault
/// command failed.
fn run(kernel: &str, nodes: &str, faults: &str, duration: &str) -> RunOutcome {
    let base = format!(
        r#"
scenario "dates" schema=1 {{
    kernel "{kernel}"
    guest "date" crate="observer" {{ args "date" }}
    {nodes}
    FAULTS
    run duration="{duration}" seed=1
}}"#
    );
    let memory = if kernel == "tiny" { "64MiB" } else { "256MiB" };
    let outcome = outcome(&base.replace("MEMORY", memory), faults);
    assert_eq!(outcome.end, RunEndReason::Complete);
    assert_eq!(outcome.unhealed, [""; 0]);
    for node in nodes.split('"').skip(1).step_by(2) {
        let failed = guest_events(&outcome, node, "command failed");
        assert_eq!(failed, [] as [(u64, Value); 0], "{node}");
    }
    outcome
}

fn node(name: &str, clock: &str) -> String {
    format!("node \"{name}\" {{ guest \"date\"; memory \"MEMORY\"; {clock} }}\n")
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn the_configured_skew_applies_before_the_first_program_starts() {
    let skews = [
        ("early", "20ms", 20 * MILLI as i64),
        ("late", "-20ms", -20 * MILLI as i64),
        ("nearly", "999ms", 999 * MILLI as i64),
        ("barely", "-1us", -1_000),
        ("long", "-3h", -3 * 3600 * SECOND),
        ("right", "0s", 0),
    ];
    let nodes: String = skews
        .iter()
        .map(|(name, skew, _)| node(name, &format!("clock skew=\"{skew}\"")))
        .collect();
    let outcome = run("tiny", &nodes, "", "300ms");
    for (name, _, by_ns) in skews {
        assert_offset_in(&outcome, name, 0..u64::MAX, |_| by_ns);
    }
}

/// Checks the clock across every kind of restart, at times that are not whole seconds, including
/// nodes with a configured skew or drift.
fn restarts(kernel: &str, unit_ms: u64) {
    let ms = |units: u64| format!("{}ms", units * unit_ms + 7);
    let faults = format!(
        r#"at "{a}" {{
            kill "killed" restart-after="{b}"
            power-loss "dark" restart-after="{c}"
            restart "reset"
            kill "skewed" restart-after="{b}"
            kill "fast" restart-after="{b}"
            pause "paused" for="{b}"
        }}
        at "{d}" {{ kill "killed" restart-after="{a}"; restart "dark" }}"#,
        a = ms(2),
        b = ms(1),
        c = ms(3),
        d = ms(12),
    );
    let names = ["killed", "dark", "reset", "paused"];
    let mut nodes: String = names.iter().map(|name| node(name, "")).collect();
    nodes += &node("skewed", "clock skew=\"20ms\"");
    nodes += &node("fast", "clock drift=\"50ppm\"");
    let outcome = run(kernel, &nodes, &faults, &ms(24));
    for name in names {
        assert_offset_in(&outcome, name, 0..u64::MAX, |_| 0);
    }
    assert_offset_in(&outcome, "skewed", 0..u64::MAX, |_| 20 * MILLI as i64);
    assert_offset_in(&outcome, "fast", 0..u64::MAX, |at| (at / 20_000) as i64);
    assert_eq!(outcome.boots, [3, 3, 2, 1, 2, 2]);
    assert_eq!(outcome.notes, [""; 0]);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_clock_is_right_after_any_restart() {
    restarts("tiny", 100);
}

#[test]
fn a_clock_is_right_after_any_restart_with_debians_kernel() {
    restarts("debian", 500);
}

/// When nodes crash, when they restart, by when their programs run again, and when the run ends, in
/// milliseconds.
#[derive(Clone, Copy)]
struct Times {
    down: u64,
    up: u64,
    runs: u64,
    end: u64,
}

/// The maximum time that init needs to apply a clock change, in milliseconds.
const MARGIN: u64 = 30;
/// The skew that most faults here use.
const LONG: i64 = 50 * SECOND;

/// A scenario under construction: one node per ordering of clock faults and crashes, with the
/// expected clock offset for each interval.
struct Orderings {
    times: Times,
    nodes: String,
    faults: String,
    expected: Vec<(String, u64, u64, i64)>,
}

impl Orderings {
    fn add(&mut self, name: &str, faults: &str) {
        self.nodes += &node(name, "");
        self.faults += faults;
        self.faults += "\n";
    }

    fn expect(&mut self, name: &str, from: u64, to: u64, by_ns: i64) {
        self.expected.push((name.to_owned(), from, to, by_ns));
    }

    fn kill(&self, name: &str) -> String {
        let Times { down, up, .. } = self.times;
        let after = up - down;
        format!("at \"{down}ms\" {{ kill \"{name}\" restart-after=\"{after}ms\" }}")
    }

    /// Adds a node that crashes and restarts, with a skew of 50 s during `from..to`.
    fn skew(&mut self, name: &str, from: u64, to: u64) {
        let Times { runs, end, .. } = self.times;
        let (kill, length) = (self.kill(name), to - from);
        let skew = format!("clock-skew \"{name}\" by=\"50s\" for=\"{length}ms\"");
        self.add(name, &format!("{kill}\n at \"{from}ms\" {{ {skew} }}"));
        if to > runs {
            self.expect(name, from.max(runs) + MARGIN, to, LONG);
        }
        self.expect(name, to.max(runs) + MARGIN, end, 0);
    }

    /// Adds three overlapping skews, of which one ends and one begins while the node is down.
    fn several(&mut self) {
        let Times {
            down,
            up,
            runs,
            end,
        } = self.times;
        let (kill, begin, between) = (self.kill("several"), down - 100, (down + up) / 2);
        let (first, last) = (runs + 600 - begin, runs + 400 - between);
        self.add(
            "several",
            &format!(
                r#"{kill}
                at "{begin}ms" {{
                    clock-skew "several" by="50s" for="{first}ms"
                    clock-skew "several" by="-20ms" for="150ms"
                }}
                at "{between}ms" {{ clock-skew "several" by="3ms" for="{last}ms" }}"#
            ),
        );
        let (less, more) = (-20 * MILLI as i64, 3 * MILLI as i64);
        self.expect("several", begin + MARGIN, down, LONG + less);
        self.expect("several", runs, runs + 400, LONG + more);
        self.expect("several", runs + 400 + MARGIN, runs + 600, LONG);
        self.expect("several", runs + 600 + MARGIN, end, 0);
    }

    /// Adds clock jumps, which persist even if they happen while the node is down or booting.
    fn jumps(&mut self) {
        let Times {
            down,
            up,
            runs,
            end,
        } = self.times;
        let (kill, between) = (self.kill("jumps"), (down + up) / 2);
        let (booting, late) = (up + 20, runs + 400);
        self.add(
            "jumps",
            &format!(
                r#"{kill}
                at "{between}ms" {{ clock-jump "jumps" by="1h" }}
                at "{booting}ms" {{ clock-jump "jumps" by="-7ms" }}
                at "{late}ms" {{ clock-jump "jumps" by="5us" }}"#
            ),
        );
        let hour = 3600 * SECOND - 7 * MILLI as i64;
        self.expect("jumps", runs, late, hour);
        self.expect("jumps", late + MARGIN, end, hour + 5_000);
    }

    /// Adds nodes that are paused when a skew begins or ends.
    fn pauses(&mut self) {
        let Times {
            down, runs, end, ..
        } = self.times;
        let (length, between, before) = (runs - down, down + 100, down - 100);
        let rest = runs + 400 - between;
        for (name, at, lasts) in [("stands-begin", between, rest), ("stands-end", before, 200)] {
            self.add(
                name,
                &format!(
                    r#"at "{down}ms" {{ pause "{name}" for="{length}ms" }}
                    at "{at}ms" {{ clock-skew "{name}" by="50s" for="{lasts}ms" }}"#
                ),
            );
        }
        self.expect("stands-begin", runs + MARGIN, runs + 400, LONG);
        self.expect("stands-begin", runs + 400 + MARGIN, end, 0);
        self.expect("stands-end", before + MARGIN, down, LONG);
        self.expect("stands-end", runs + MARGIN, end, 0);
    }

    /// Adds a skew without a duration, which the quiet period ends.
    fn quiet(&mut self) {
        let Times { down, end, .. } = self.times;
        let skew = "clock-skew \"quiet\" by=\"50s\"";
        self.add(
            "quiet",
            &format!("at \"{down}ms\" {{ {skew} }}\n quiet \"400ms\""),
        );
        self.expect("quiet", down + MARGIN, end - 400, LONG);
        self.expect("quiet", end - 400 + MARGIN, end, 0);
    }
}

/// Checks skews that begin and end in every order relative to crashes, boots and pauses.
fn check_orderings(kernel: &str, times: Times, step: usize) {
    let Times {
        down,
        up,
        runs,
        end,
    } = times;
    let mut orders = Orderings {
        times,
        nodes: String::new(),
        faults: String::new(),
        expected: Vec::new(),
    };
    // Skews that begin or end at each stage of the boot.
    for at in (up..runs).step_by(step) {
        orders.skew(&format!("boots{at}"), at, runs + 400);
        orders.skew(&format!("booted{at}"), down - 100, at);
    }
    let between = (down + up) / 2;
    orders.skew("begins-down", between, runs + 400);
    orders.skew("ends-down", down - 100, between);
    orders.skew("all-down", between, between + 10);
    orders.skew("restarts", down - 100, runs + 400);
    orders.several();
    orders.jumps();
    orders.pauses();
    orders.quiet();
    let outcome = run(kernel, &orders.nodes, &orders.faults, &format!("{end}ms"));
    // Only the skew that lies entirely within a downtime is noted as having no effect.
    let noted = |note: &String| note.starts_with("clock-skew had no effect on all-down");
    assert!(
        outcome.notes.len() == 1 && outcome.notes.iter().all(noted),
        "{:?}",
        outcome.notes
    );
    for (name, from, to, by_ns) in orders.expected {
        assert_offset(&outcome, &name, from, to, by_ns);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn skews_keep_their_duration_across_crashes_boots_and_pauses() {
    let times = Times {
        down: 300,
        up: 500,
        runs: 700,
        end: 1_900,
    };
    check_orderings("tiny", times, 23);
}
