//! Thin wrappers around the SDK's assertions. In this crate's own tests they also record which
//! assertions were reached and violated.

#[cfg(test)]
use std::cell::RefCell;

#[cfg(test)]
thread_local! {
    static VIOLATED: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
    static REACHED: RefCell<std::collections::BTreeSet<&'static str>> =
        const { RefCell::new(std::collections::BTreeSet::new()) };
}

/// Records that an assertion was reached, and whether it held.
#[cfg(test)]
pub(crate) fn observe(holds: bool, message: &'static str) {
    REACHED.with_borrow_mut(|reached| {
        reached.insert(message);
    });
    if !holds {
        VIOLATED.with_borrow_mut(|broken| broken.push(message));
    }
}

/// Does nothing outside tests.
#[cfg(not(test))]
#[inline(always)]
pub(crate) fn observe(_holds: bool, _message: &'static str) {}

/// Returns the messages of the assertions violated on this thread since the last call.
#[cfg(test)]
pub(crate) fn take_violated() -> Vec<&'static str> {
    VIOLATED.with_borrow_mut(std::mem::take)
}

/// Returns the messages of the assertions reached on this thread since the last call.
#[cfg(test)]
pub(crate) fn take_reached() -> std::collections::BTreeSet<&'static str> {
    REACHED.with_borrow_mut(std::mem::take)
}

/// Asserts that this is reached, and that the condition holds every time.
macro_rules! always {
    ($holds:expr, $message:literal, $details:tt) => {{
        let holds: bool = $holds;
        $crate::sdk::observe(holds, $message);
        chaosrun_sdk::assert_always!(holds, $message, &chaosrun_sdk::serde_json::json!($details));
    }};
}

/// Asserts that the condition holds every time this is reached, which may be never.
macro_rules! always_if_reached {
    ($holds:expr, $message:literal, $details:tt) => {{
        let holds: bool = $holds;
        $crate::sdk::observe(holds, $message);
        chaosrun_sdk::assert_always_or_unreachable!(
            holds,
            $message,
            &chaosrun_sdk::serde_json::json!($details)
        );
    }};
}

/// Asserts that the condition holds at least once.
macro_rules! sometimes {
    ($holds:expr, $message:literal, $details:tt) => {{
        let holds: bool = $holds;
        if holds {
            $crate::sdk::observe(true, $message);
        }
        chaosrun_sdk::assert_sometimes!(
            holds,
            $message,
            &chaosrun_sdk::serde_json::json!($details)
        );
    }};
}

/// Asserts that this is reached at least once.
macro_rules! reached {
    ($message:literal, $details:tt) => {{
        $crate::sdk::observe(true, $message);
        chaosrun_sdk::assert_reachable!($message, &chaosrun_sdk::serde_json::json!($details));
    }};
}

pub(crate) use {always, always_if_reached, reached, sometimes};

/// Reports a `sometimes` assertion as satisfied again. The SDK sends only the first success of a
/// site, so each call leaks a new site. Call this at most about once per second.
pub(crate) fn report_sometimes_again(
    message: &'static str,
    details: &chaosrun_sdk::serde_json::Value,
) {
    use chaosrun_sdk::__private::{AssertSite, Kind};
    let site = AssertSite::new(
        Kind::Sometimes,
        message,
        file!(),
        module_path!(),
        line!(),
        1,
    );
    let site: &'static AssertSite = Box::leak(Box::new(site));
    site.check(true, || details.to_string());
}
