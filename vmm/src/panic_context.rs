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
    pub(crate) fn new(about: T, words: F) -> Self {
        Self {
            value: about,
            describe: words,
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

    static HEARD: Mutex<Vec<String>> = Mutex::new(Vec::new());

    #[test]
    fn context_is_reported_only_during_a_panic() {
        set_listener(|words| {
            HEARD
                .lock()
                .expect("the lock is not poisoned")
                .push(words.to_owned())
        });
        let words = |name: &&str| format!("about {name}");
        drop(PanicContext::new("nothing", words));
        let done = std::panic::catch_unwind(|| {
            let _words = PanicContext::new("something", words);
            panic!("a defect");
        });
        assert!(done.is_err());
        let heard = HEARD.lock().expect("the lock is not poisoned");
        let own: Vec<_> = heard
            .iter()
            .filter(|words| words.starts_with("about "))
            .collect();
        assert_eq!(own, ["about something"]);
    }
}
