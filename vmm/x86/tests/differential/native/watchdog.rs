//! A watchdog timer that signals the thread running a case, to abort cases that hang.

use std::time::Duration;

use iced_x86::Code;

/// A case that did not end on the host CPU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaseHang {
    /// The form of its instruction.
    pub form: Code,
    /// The timeout that expired.
    pub timeout: Duration,
}

impl std::fmt::Display for CaseHang {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { form, timeout } = self;
        write!(
            f,
            "the host CPU did not finish `{form:?}` within {timeout:?}"
        )
    }
}

/// A timer that sends SIGALRM to the thread that created it.
pub struct CaseWatchdog(libc::timer_t);

/// The interval at which the signal repeats, in case it arrived too early.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

impl CaseWatchdog {
    pub fn new() -> Self {
        let mut timer = std::ptr::null_mut();
        // SAFETY: the event is plain data, and the system call writes nothing but the timer's name.
        unsafe {
            let mut event: libc::sigevent = std::mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_signo = libc::SIGALRM;
            event.sigev_notify_thread_id = libc::gettid();
            let made = libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer);
            assert_eq!(made, 0, "the host refuses a timer");
        }
        Self(timer)
    }

    /// Arms the timer to fire after `timeout`, and periodically from then on.
    pub fn start(&mut self, timeout: Duration) {
        self.set(timeout, REPEAT_INTERVAL);
    }

    /// Disarms the timer.
    pub fn stop(&mut self) {
        self.set(Duration::ZERO, Duration::ZERO);
    }

    fn set(&mut self, first: Duration, again: Duration) {
        let time = |duration: Duration| libc::timespec {
            tv_sec: duration.as_secs() as libc::time_t,
            tv_nsec: duration.subsec_nanos().into(),
        };
        let times = libc::itimerspec {
            it_value: time(first),
            it_interval: time(again),
        };
        // SAFETY: the timer exists as long as `self`, and the times are only read.
        let set = unsafe { libc::timer_settime(self.0, 0, &raw const times, std::ptr::null_mut()) };
        assert_eq!(set, 0, "the host refuses to set a timer");
    }
}

impl Drop for CaseWatchdog {
    fn drop(&mut self) {
        // SAFETY: the timer is no longer used.
        unsafe { libc::timer_delete(self.0) };
    }
}
