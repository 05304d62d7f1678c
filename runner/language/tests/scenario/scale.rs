//! Performance tests: loading and compiling a large scenario takes time linear in its size.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use chaosrun_language::plan::{NameOnlyResolver, compile};
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::source::ScenarioSyntax;

/// Generates a scenario with `nodes` nodes and ten times as many faults.
fn large(nodes: usize) -> String {
    let mut text = String::from(
        "scenario \"large\" schema=1 {\n    kernel \"tiny\"\n    guest \"app\" \
         binary=\"app\"\n    network \"lan\"\n",
    );
    for n in 0..nodes {
        let _ = writeln!(
            text,
            "    node \"n{n}\" {{ guest \"app\"; memory \"64MiB\"; disk \"data\" \
             size=\"1MiB\"; network \"lan\"; tag \"t{}\" }}",
            n % 7
        );
    }
    text.push_str("    faults {\n");
    for f in 0..nodes * 10 {
        let fault = match f % 4 {
            0 => format!("kill \"n{}\" restart-after=\"100ms\"", f % nodes),
            1 => format!("pause tag=\"t{}\" any=1 for=\"100ms\"", f % 7),
            2 => format!(
                "loss \"lan\" from=\"n{}\" chance=\"5%\" for=\"1s\"",
                f % nodes
            ),
            _ => format!(
                "disk-slow \"data\" target=\"n{}\" by=\"5ms\" for=\"1s\"",
                f % nodes
            ),
        };
        let _ = writeln!(text, "        at \"{f}ms\" {{ {fault} }}");
    }
    let _ = writeln!(
        text,
        "        quiet \"10s\"\n    }}\n    properties {{ assertions }}\n    run duration=\"{}s\"\n}}",
        nodes / 10 + 60
    );
    text
}

/// The CPU time of this process, including threads that have exited. Unlike wall time, it hardly
/// depends on host load.
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = text
        .rsplit_once(')')
        .unwrap()
        .1
        .split_whitespace()
        .collect();
    // User and system time, in ticks of 10 ms.
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    Duration::from_millis(10 * ticks)
}

/// Returns the best of five times for compiling the scenario and hashing its plan.
fn best_time(text: &str) -> Duration {
    let mut best = Duration::MAX;
    for _ in 0..5 {
        let start = cpu_time();
        let mut loaded = load_text(text, ScenarioSyntax::Kdl, "large.kdl", Path::new(""));
        let compiled = compile(
            &loaded.scenarios[0],
            &loaded.sources,
            &NameOnlyResolver,
            &mut loaded.diags,
        );
        assert!(!loaded.diags.has_errors());
        assert_eq!(compiled.plan.hash().len(), 64);
        best = best.min(cpu_time() - start);
    }
    best
}

#[test]
#[ignore = "measures time, which a busy machine distorts"]
fn time_grows_no_faster_than_the_size() {
    let (small, large_) = (best_time(&large(125)), best_time(&large(1000)));
    // Eight times the size may take eight times as long; twice that leaves room for caches and noise.
    assert!(
        large_ < small * 20,
        "{small:?} for 125 nodes, {large_:?} for 1,000"
    );
}
