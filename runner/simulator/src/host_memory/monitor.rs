//! The memory monitor, which detects a shortage while enough memory is left to write reports.
//!
//! The kernel kills a process that exceeds a limit on resident memory, so a thread polls those
//! limits. Limits on mappings make allocations fail instead, which the
//! [allocator](crate::allocator) detects.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use super::limits::{self, MemoryLimit};
use super::{approximately, resident_bytes};
use crate::allocator;

/// The prefix of every stop reason that is caused by a memory shortage.
pub(crate) const OUT_OF_MEMORY: &str = "out of memory";

/// The callbacks through which the monitor prints messages and exits.
#[derive(Clone, Copy)]
pub struct MonitorHooks {
    /// Prints a line.
    pub print: fn(&str),
    /// Exits the process with the code for "the host cannot run it". `None` leaves the process running.
    pub exit: Option<fn() -> !>,
}

static HOOKS: OnceLock<MonitorHooks> = OnceLock::new();
/// Whether the last poll found memory low.
static LOW: AtomicBool = AtomicBool::new(false);

/// Starts the monitor thread, unless it is already running. Without it, [`shortage`] never reports
/// a shortage.
pub fn start_monitor(hooks: MonitorHooks) {
    if HOOKS.set(hooks).is_ok() {
        // Without the reserve or the thread, runs still work; they only end less gracefully.
        allocator::renew_reserve();
        let thread = std::thread::Builder::new().name("memory".to_owned());
        let _ = thread.stack_size(256 << 10).spawn(move || poll(hooks));
    }
}

/// Prints a line for the user, if the monitor has been started.
pub(crate) fn notify(line: &str) {
    if let Some(hooks) = HOOKS.get() {
        (hooks.print)(line);
    }
}

/// Like [`notify`], for a line that every run of a scenario would repeat.
pub(crate) fn notify_once(line: String) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    if !printed.contains(&line) {
        notify(&line);
        printed.insert(line);
    }
}

/// The reason why runs must stop now, if memory is running out. The call is cheap otherwise.
pub fn shortage() -> Option<String> {
    let exhausted = if allocator::reserve_is_spent() && !allocator::renew_reserve() {
        limits::mapping_limits()
            .into_iter()
            .min_by_key(|limit| limit.free)
    } else if LOW.load(Ordering::Relaxed) {
        // A run that has just ended may have freed memory.
        allocator::release_unused();
        let low = limits::resident_limits().into_iter().find(is_low);
        LOW.store(low.is_some(), Ordering::Relaxed);
        low
    } else {
        None
    };
    exhausted.map(describe)
}

/// Whether a stop reason came from [`shortage`].
pub fn is_shortage(reason: &str) -> bool {
    reason.starts_with(OUT_OF_MEMORY)
}

fn describe(limit: MemoryLimit) -> String {
    format!(
        "{OUT_OF_MEMORY}: only {} of {} are left under {}, with {} resident",
        approximately(limit.free),
        approximately(limit.total),
        limit.source,
        approximately(resident_bytes())
    )
}

/// The memory that is kept free for stopping and reporting, in bytes. It must also cover what a guest can
/// touch before its run notices the shortage, which is tens of megabytes on a fast or busy host.
fn margin(limit: &MemoryLimit) -> u64 {
    let least = (limit.total / 6).clamp(48 << 20, 128 << 20);
    (limit.total / 32).clamp(least, 512 << 20)
}

fn is_low(limit: &MemoryLimit) -> bool {
    limit.free < margin(limit)
}

fn poll(hooks: MonitorHooks) {
    let mut resident_when_low = None;
    loop {
        let limits = limits::resident_limits();
        let low = limits.iter().find(|limit| is_low(limit));
        LOW.store(low.is_some(), Ordering::Relaxed);
        resident_when_low = low.map(|_| resident_when_low.unwrap_or_else(resident_bytes));
        // Work that cannot be stopped, such as a boot, has used up the margin. Exit before the OOM
        // killer acts.
        if let (Some(limit), Some(before), Some(exit)) = (low, resident_when_low, hooks.exit)
            && limit.free < margin(limit) / 8
            && resident_bytes() > before + margin(limit) / 2
        {
            (hooks.print)(&format!("chaosrun: {}", describe(*limit)));
            exit();
        }
        let is_tight = limits.iter().any(|limit| limit.free < 2 << 30);
        std::thread::sleep(Duration::from_millis(if is_tight { 10 } else { 100 }));
    }
}
