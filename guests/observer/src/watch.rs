//! Periodic samples of clocks, timer latency, CPU speed, free memory and interrupt counts.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use serde_json::json;

use crate::clock::GuestClock;

/// The period of the sleep loop, in microseconds.
const TICK_US: u64 = 5_000;
/// The number of sleeps between two samples.
const TICKS: u32 = 10;
/// How long CPU speed is measured for each sample, in microseconds.
const SPIN_US: u64 = 1_000;

/// Sends samples forever, each labeled with `name`.
pub fn watch(name: &str) -> io::Result<()> {
    let clock = GuestClock::new();
    setup_complete(&json!(null));
    let uptime = fs::read_to_string("/proc/uptime")?;
    send_event(
        "started",
        &json!({
            "name": name, "pid": std::process::id(), "uptime": uptime.split_whitespace().next(),
        }),
    );
    loop {
        let (mut latest, mut sum) = (0, 0);
        for _ in 0..TICKS {
            let late = clock.sleep_to_multiple(TICK_US);
            latest = latest.max(late);
            sum += late;
        }
        send_event(
            "sample",
            &json!({
                "name": name,
                "pid": std::process::id(),
                "steady_us": clock.monotonic_us(),
                "wall_ahead_us": clock.wall_ahead_us(),
                "latest_us": latest,
                "late_us": sum / u64::from(TICKS),
                "turns": spin_iterations(&clock),
                "available_kib": available_kib()?,
                "interrupts": interrupts(&fs::read_to_string("/proc/interrupts")?),
            }),
        );
    }
}

/// Measures CPU speed as the number of clock reads that fit into a millisecond.
fn spin_iterations(clock: &GuestClock) -> u64 {
    let end = clock.monotonic_us() + SPIN_US;
    let mut turns = 0;
    while clock.monotonic_us() < end {
        turns += 1;
    }
    turns
}

fn available_kib() -> io::Result<u64> {
    let table = fs::read_to_string("/proc/meminfo")?;
    let line = table.lines().find(|line| line.starts_with("MemAvailable:"));
    let number = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    number.ok_or(io::ErrorKind::InvalidData.into())
}

/// Sums each row of `/proc/interrupts` over all CPUs, keyed by the row's label.
fn interrupts(table: &str) -> BTreeMap<&str, u64> {
    let lines = table.lines().filter_map(|line| line.split_once(':'));
    lines
        .map(|(name, rest)| {
            let numbers = rest.split_whitespace().map_while(|n| n.parse::<u64>().ok());
            (name.trim(), numbers.sum())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupts_are_summed_over_cpus() {
        let table = "      CPU0  CPU1\n  4:  1  2  IO-APIC 4-edge ttyS0\nNMI:  0  3  Non-maskable\nERR: 5\n";
        let sums = interrupts(table);
        assert_eq!((sums["4"], sums["NMI"], sums["ERR"]), (3, 3, 5));
    }
}
