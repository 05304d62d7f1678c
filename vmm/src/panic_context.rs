//! Context for crash reports: guards that describe the current work to a listener while a panic
//! unwinds.

use std::sync::OnceLock;

static LISTENER: OnceLock<fn(&str)> = OnceLock::new();

/// Registers the function that receives panic context. It runs on the panicking thread during
/// unwinding. Only the first registration takes effect.
pub fn set_listener(listener: fn(&str)) {
    // The first listener owns the process's crash report.
    let _ = LISTENER.set(listener);
}

/// A guard that sends a description of its value to the listener if it is dropped during a panic.
pub(crate) struct PanicContext<T, F: Fn(&T) -> String> {
    /// The guarded value, which stays usable.
    pub value: T,
    describe: F,
}

impl<T, F: Fn(&T) -> String> PanicContext<T, F> {
    /// Guards a value, with a function that describes it.
    pub(crate) fn new(about: T, describe: F) -> Self {
        Self {
            value: about,
            describe,
        }
    }
}

impl<T, F: Fn(&T) -> String> Drop for PanicContext<T, F> {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(listener) = LISTENER.get()
        {
            listener(&(self.describe)(&self.value));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    static RECEIVED: Mutex<Vec<String>> = Mutex::new(Vec::new());

    #[test]
    fn context_is_reported_only_during_a_panic() {
        set_listener(|describe| {
            RECEIVED
                .lock()
                .expect("the lock is not poisoned")
                .push(describe.to_owned())
        });
        let describe = |name: &&str| format!("about {name}");
        drop(PanicContext::new("nothing", describe));
        let done = std::panic::catch_unwind(|| {
            let _context = PanicContext::new("something", describe);
            panic!("a defect");
        });
        assert!(done.is_err());
        let received = RECEIVED.lock().expect("the lock is not poisoned");
        let own: Vec<_> = received
            .iter()
            .filter(|describe| describe.starts_with("about "))
            .collect();
        assert_eq!(own, ["about something"]);
    }
}
