//! The [`invariant!`] macro, and the crate's policy on assertions.
//!
//! Use `assert!` for cheap checks that protect guest data or the order of time. They stay on in
//! release builds, because users would trust a run that continued with a corrupted disk or a clock
//! that ran backwards. Use [`invariant!`] for the rest: it is checked in debug builds and in this
//! crate's tests, including release-mode tests.
//!
//! Neither validates external input. A hostile guest, an absurd plan or a broken host must result
//! in an error, a counter or a verdict. An assertion that a guest can trigger is a bug.

/// Like `debug_assert!`, but also enabled in release-mode tests.
macro_rules! invariant {
    ($($condition:tt)*) => {
        if cfg!(any(test, debug_assertions)) {
            assert!($($condition)*);
        }
    };
}

pub(crate) use invariant;

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "one is not two")]
    fn it_is_checked_in_tests_of_release_builds() {
        super::invariant!(1 == 2, "one is not {}", "two");
    }
}
