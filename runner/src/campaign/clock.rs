//! The host's clock, for progress, wall limits and the timings in reports. It never reaches a guest.

#![allow(
    clippy::disallowed_methods,
    reason = "this module wraps the host's clock"
)]

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// The current time on the host's monotonic clock.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Milliseconds since the Unix epoch.
pub(super) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}

/// Today's date in UTC, such as `2027-01-31`.
pub(super) fn utc_date() -> String {
    chrono::DateTime::<chrono::Utc>::from(SystemTime::now())
        .date_naive()
        .to_string()
}

/// The CPU time that all threads of this process have used.
pub(crate) fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Like [`cpu_time`], but up to 10 ms old. Runs ask after each window, and reading it takes a system call.
fn recent_cpu_time() -> Duration {
    thread_local! {
        static LAST: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    }
    let recent = LAST
        .get()
        .filter(|(read_at, _)| read_at.elapsed() < Duration::from_millis(10));
    let reading = recent.unwrap_or_else(|| (now(), cpu_time()));
    LAST.set(Some(reading));
    reading.1
}

/// The end of a budget of wall time, CPU time or both. The default never passes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deadline {
    wall: Option<Instant>,
    cpu: Option<Duration>,
}

impl Deadline {
    pub fn after(wall: Option<Duration>, cpu: Option<Duration>) -> Self {
        Self {
            wall: wall.and_then(|budget| now().checked_add(budget)),
            cpu: cpu.and_then(|budget| cpu_time().checked_add(budget)),
        }
    }

    pub fn has_passed(self) -> bool {
        self.wall.is_some_and(|end| now() >= end)
            || self.cpu.is_some_and(|end| recent_cpu_time() >= end)
    }

    /// What is left of the budgets of wall time and of CPU time.
    pub fn left(self) -> (Option<Duration>, Option<Duration>) {
        (
            self.wall.map(|end| end.saturating_duration_since(now())),
            self.cpu.map(|end| end.saturating_sub(cpu_time())),
        )
    }

    /// The time by which a budget has been exceeded.
    pub fn overrun(self) -> Duration {
        let wall = self.wall.map(|end| now().saturating_duration_since(end));
        wall.max(self.cpu.map(|end| cpu_time().saturating_sub(end)))
            .unwrap_or_default()
    }

    /// The later of two deadlines with the same kinds of budget.
    pub fn or_later(self, other: Self) -> Self {
        Self {
            wall: self.wall.max(other.wall),
            cpu: self.cpu.max(other.cpu),
        }
    }

    /// The deadline that leaves `reserve` of each budget.
    pub fn sooner(self, reserve: Duration) -> Self {
        Self {
            wall: self
                .wall
                .map(|end| end.checked_sub(reserve).unwrap_or_else(now)),
            cpu: self.cpu.map(|end| end.saturating_sub(reserve)),
        }
    }

    /// The deadline that grants `parts` in `of` of what is left.
    pub fn share(self, parts: u32, of: u32) -> Self {
        let part = |left: Duration| left / of * parts;
        let (wall, cpu) = self.left();
        Self::after(wall.map(part), cpu.map(part))
    }
}
