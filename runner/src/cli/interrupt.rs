//! Ctrl-C, and the signals that ask a process to end.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Exit;
use super::progress::{now, say};
use crate::artifact::end_programs;

/// A signal so soon after another one is the same request: `timeout` sends its signal to the process, and
/// then to the process's group.
const DEBOUNCE: Duration = Duration::from_millis(300);

static INTERRUPTED: AtomicBool = AtomicBool::new(false);
/// Whether something is under way that ends by itself when the flag is set.
static WATCHED: AtomicBool = AtomicBool::new(false);
static INSTALLED: OnceLock<()> = OnceLock::new();

/// From now on, Ctrl-C ends the process with a word about it: what chaosrun prepares, such as kernels and
/// programs, is made anew next time.
pub(super) fn install() {
    INSTALLED.get_or_init(|| {
        let mut last: Option<Instant> = None;
        // Without a handler Ctrl-C still ends the process, if less politely.
        let _ = ctrlc::set_handler(move || {
            if last.is_none_or(|last| last.elapsed() > DEBOUNCE) {
                on_signal();
                last = Some(now());
            }
        });
    });
}

/// From now on, Ctrl-C sets the flag that is returned, so that a run can end in good order; a second
/// Ctrl-C ends the process at once.
pub(super) fn watch() -> &'static AtomicBool {
    WATCHED.store(true, Ordering::Relaxed);
    install();
    &INTERRUPTED
}

/// Forgets that Ctrl-C was pressed, because what it was to end has ended. True if it was.
pub(super) fn take() -> bool {
    INTERRUPTED.swap(false, Ordering::Relaxed)
}

/// Whether Ctrl-C was pressed while something was under way.
pub(super) fn is_set() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

fn on_signal() {
    if !WATCHED.load(Ordering::Relaxed) {
        say("chaosrun: interrupted before anything was run");
    } else if INTERRUPTED.swap(true, Ordering::Relaxed) {
        say("chaosrun: interrupted again, nothing more is written");
    } else {
        say("chaosrun: interrupted; what ran so far is written (again ends it at once)");
        return;
    }
    end_programs();
    std::process::exit(Exit::Inconclusive as i32);
}
