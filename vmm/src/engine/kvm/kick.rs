//! A watchdog that kicks a thread out of `KVM_RUN` periodically, to detect a guest that never
//! exits.
//!
//! The timer does not affect the guest: it only triggers a check of how long the guest has run
//! without an exit. That time is the thread's CPU time, so a busy host does not cause false alarms.
//! A vCPU that hangs while asleep is caught by a wall-clock limit ten times as long.

use std::cell::Cell;
use std::ptr::null_mut;

use rustix::thread::gettid;
use rustix::time::{ClockId, clock_gettime};

use super::host::KvmHostError;

/// The maximum interval between two kicks, in nanoseconds.
const TICK: i64 = 50_000_000;

thread_local! {
    /// The `immediate_exit` byte of the vCPU that this thread runs, if it runs one.
    static EXIT: Cell<*mut u8> = const { Cell::new(null_mut()) };
    static TIMER: KickTimer = KickTimer::new();
}

/// The signal that the timer sends. Real-time signals are not used by the standard library.
fn signal() -> libc::c_int {
    libc::SIGRTMIN() + 5
}

/// Makes the next `KVM_RUN` return immediately. This covers a signal that arrives just before VM
/// entry; one that arrives in guest mode forces an exit by itself.
extern "C" fn on_signal(_: libc::c_int) {
    let exit = EXIT.get();
    if !exit.is_null() {
        // SAFETY: `ExitWatchdog` sets the pointer to a mapped byte for as long as the vCPU is
        // borrowed, and the handler runs on the same thread.
        unsafe { exit.write_volatile(1) };
    }
}

/// A per-thread POSIX timer. It uses libc, because rustix has neither signal handlers nor
/// thread-directed timers.
struct KickTimer(Option<libc::timer_t>);

impl KickTimer {
    fn new() -> Self {
        // SAFETY: `sigaction` and `sigevent` are plain data for which zeros are valid; the handler only
        // does what a signal handler may; the pointers are to live locals.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_signal as *const () as usize;
            // Restart the thread's other system calls; KVM_RUN returns regardless.
            action.sa_flags = libc::SA_RESTART;
            if libc::sigaction(signal(), &action, null_mut()) != 0 {
                return Self(None);
            }
            let mut event: libc::sigevent = std::mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_signo = signal();
            event.sigev_notify_thread_id = gettid().as_raw_nonzero().get();
            let mut timer = null_mut();
            let created = libc::timer_create(libc::CLOCK_MONOTONIC, &mut event, &mut timer) == 0;
            Self(created.then_some(timer))
        }
    }

    fn set(&self, nanos: i64) -> bool {
        let Some(timer) = self.0 else {
            return false;
        };
        let interval = libc::timespec {
            tv_sec: 0,
            tv_nsec: nanos,
        };
        let spec = libc::itimerspec {
            it_interval: interval,
            it_value: interval,
        };
        // SAFETY: the timer exists, and `spec` lives through the call.
        unsafe { libc::timer_settime(timer, 0, &spec, null_mut()) == 0 }
    }
}

impl Drop for KickTimer {
    fn drop(&mut self) {
        if let Some(timer) = self.0 {
            // SAFETY: the timer exists and is not used after this.
            unsafe { libc::timer_delete(timer) };
        }
    }
}

/// Nanoseconds on one of the host's clocks.
fn nanos(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

/// A reading of the thread's CPU clock and the host's monotonic clock.
#[derive(Debug, Clone, Copy)]
struct HostTimestamp {
    cpu_ns: u64,
    monotonic_ns: u64,
}

impl HostTimestamp {
    fn now() -> Self {
        Self {
            cpu_ns: nanos(ClockId::ThreadCPUTime),
            monotonic_ns: nanos(ClockId::Monotonic),
        }
    }
}

/// Kicks one vCPU periodically until dropped, and measures how long it runs without an exit.
pub(super) struct ExitWatchdog {
    timeout_ns: u64,
    /// The time of the first kick since the guest's last exit.
    running_since: Option<HostTimestamp>,
}

impl ExitWatchdog {
    /// Starts the watchdog with a limit of `timeout_ms`. `exit` is the vCPU's `immediate_exit`
    /// byte, which must stay mapped until the watchdog is dropped.
    ///
    /// # Errors
    /// If the host cannot create a timer.
    pub(super) fn start(exit: *mut u8, timeout_ms: u64) -> Result<Self, KvmHostError> {
        let timeout_ns = timeout_ms.saturating_mul(1_000_000);
        let tick = i64::try_from(timeout_ns / 2)
            .unwrap_or(TICK)
            .clamp(1_000_000, TICK);
        EXIT.set(exit);
        if TIMER.with(|timer| timer.set(tick)) {
            Ok(Self {
                timeout_ns,
                running_since: None,
            })
        } else {
            EXIT.set(null_mut());
            Err(KvmHostError::Call {
                action: "start the watchdog timer",
                why: std::io::Error::last_os_error().to_string(),
            })
        }
    }

    /// Records an exit that the guest caused.
    pub(super) fn exited(&mut self) {
        self.running_since = None;
    }

    /// Records a kick. If the limit is exceeded, returns the milliseconds since the guest's last
    /// exit.
    pub(super) fn interrupted(&mut self) -> Option<u64> {
        let now = HostTimestamp::now();
        let since = *self.running_since.get_or_insert(now);
        let processor = now.cpu_ns.saturating_sub(since.cpu_ns);
        let clock = now.monotonic_ns.saturating_sub(since.monotonic_ns);
        let stuck = processor >= self.timeout_ns || clock >= self.timeout_ns.saturating_mul(10);
        stuck.then_some(processor.max(clock) / 1_000_000)
    }
}

impl Drop for ExitWatchdog {
    fn drop(&mut self) {
        TIMER.with(|timer| timer.set(0));
        EXIT.set(null_mut());
    }
}
