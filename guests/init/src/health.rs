//! The health of a service that has become ready: its readiness probe, repeated in the quiet period.

use chaosrun_protocol::Message;
use chaosrun_protocol::node::Ready;
use chaosrun_protocol::setup::HEALTH_EVENT;
use chaosrun_sdk::serde_json::json;

use crate::probe::{ProbeSpawner, ReadinessPoller};
use crate::report;
use crate::sys::{self, ExitReason};

/// The least time between the starts of two probes.
const INTERVAL_NS: u64 = 1_000_000_000;
/// The longest time between two probes of a healthy service, unless they take seconds themselves.
const HEALTHY_INTERVAL_NS: u64 = 5_000_000_000;
/// The consecutive failures after which a service is unhealthy. This is Docker's default.
const RETRIES: u32 = 3;
/// The time after which a probe without a timeout of its own has failed.
const TIMEOUT_NS: u64 = 5_000_000_000;

/// The time from the start of a probe to that of the next. A probe that starts an interpreter can cost more
/// than all of the service's own work.
fn interval_ns(is_healthy: bool, took_ns: u64) -> u64 {
    let least_ns = INTERVAL_NS.max(3 * took_ns);
    match is_healthy {
        true => least_ns.max(HEALTHY_INTERVAL_NS.min(50 * took_ns)),
        false => least_ns,
    }
}

/// Probes one process of a service, and reports when it becomes unhealthy or healthy again.
#[derive(Debug)]
pub struct HealthWatch {
    process: String,
    probe: ReadinessPoller,
    timeout_ns: u64,
    /// When the latest probe started, or the watch if there has been none.
    started_ns: u64,
    next_ns: u64,
    failures: u32,
}

impl HealthWatch {
    /// Returns `None` for a condition that cannot be polled.
    pub fn new(
        process: &str,
        condition: Ready,
        timeout_ns: Option<u64>,
        now_ns: u64,
    ) -> Option<Self> {
        Some(Self {
            process: process.to_owned(),
            probe: ReadinessPoller::new(condition, timeout_ns)?,
            timeout_ns: timeout_ns.unwrap_or(TIMEOUT_NS),
            started_ns: now_ns,
            next_ns: now_ns + INTERVAL_NS,
            failures: 0,
        })
    }

    /// When the next probe starts, or the running one times out.
    pub fn due(&self) -> u64 {
        match self.probe.is_running() {
            true => self.started_ns.saturating_add(self.timeout_ns),
            false => self.next_ns,
        }
    }

    /// Does the work that is due.
    pub fn poll(&mut self, now_ns: u64, spawn: ProbeSpawner<'_>) {
        if self.probe.is_running() {
            self.record(false, now_ns);
        }
        self.started_ns = now_ns;
        let is_healthy = self.probe.poll(now_ns, spawn);
        if !self.probe.is_running() {
            self.record(is_healthy, now_ns);
        }
    }

    /// Handles the exit of a child of init, which may be the probe's command.
    pub fn on_child_exit(&mut self, child: libc::pid_t, end: ExitReason) {
        let was_running = self.probe.is_running();
        let is_healthy = self.probe.on_child_exit(child, end);
        if was_running && !self.probe.is_running() {
            self.record(is_healthy, sys::now_ns());
        }
    }

    fn record(&mut self, is_healthy: bool, now_ns: u64) {
        let took_ns = now_ns.saturating_sub(self.started_ns);
        self.next_ns = self.started_ns + interval_ns(is_healthy, took_ns);
        let was_healthy = self.failures < RETRIES;
        self.failures = if is_healthy {
            0
        } else {
            self.failures.saturating_add(1)
        };
        if was_healthy != (self.failures < RETRIES) {
            let details = json!({ "process": self.process, "healthy": is_healthy }).to_string();
            report::send_for(
                sys::pid(),
                Message::Event {
                    name: HEALTH_EVENT.to_owned(),
                    details,
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_probe_that_succeeds_runs_less_often() {
        let interval_ms =
            |is_healthy, took_ms: u64| interval_ns(is_healthy, took_ms * 1_000_000) / 1_000_000;
        assert_eq!(
            [5, 60, 200, 2_000].map(|ms| interval_ms(true, ms)),
            [1_000, 3_000, 5_000, 6_000]
        );
        assert_eq!(
            [5, 200, 2_000].map(|ms| interval_ms(false, ms)),
            [1_000, 1_000, 6_000]
        );
    }
}
