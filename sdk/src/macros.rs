//! The assertion and `buggify!` macros. The assertions have the same names and semantics as in
//! Antithesis's SDKs, so a program can migrate by changing its imports.

/// Defines the static of an assertion site and adds it to the catalog.
#[doc(hidden)]
#[macro_export]
#[cfg(not(feature = "disabled"))]
macro_rules! __site {
    ($kind:ident, $message:expr) => {{
        #[$crate::__private::linkme::distributed_slice($crate::__private::SITES)]
        #[linkme(crate = $crate::__private::linkme)]
        static SITE: $crate::__private::AssertSite = $crate::__private::AssertSite::new(
            $crate::__private::Kind::$kind,
            $message,
            $crate::__private::file!(),
            $crate::__private::module_path!(),
            $crate::__private::line!(),
            $crate::__private::column!(),
        );
        &SITE
    }};
}

/// Defines the static of an assertion site without adding it to the catalog, because the SDK is
/// disabled.
#[doc(hidden)]
#[macro_export]
#[cfg(feature = "disabled")]
macro_rules! __site {
    ($kind:ident, $message:expr) => {{
        static SITE: $crate::__private::AssertSite = $crate::__private::AssertSite::new(
            $crate::__private::Kind::$kind,
            $message,
            "",
            "",
            0,
            0,
        );
        &SITE
    }};
}

/// Implements an assertion on one condition, with optional details.
#[doc(hidden)]
#[macro_export]
macro_rules! __check {
    ($kind:ident, $condition:expr, $message:expr $(,)?) => {
        $crate::__check!($kind, $condition, $message, &())
    };
    ($kind:ident, $condition:expr, $message:expr, $details:expr $(,)?) => {
        if $crate::__private::ENABLED {
            let condition: bool = $condition;
            $crate::__site!($kind, $message)
                .check(condition, || $crate::__private::details($details));
        }
    };
}

/// Implements a comparison assertion, with optional details.
#[doc(hidden)]
#[macro_export]
macro_rules! __compare {
    ($kind:ident, $op:tt, $left:expr, $right:expr, $message:expr $(,)?) => {
        $crate::__compare!($kind, $op, $left, $right, $message, &())
    };
    ($kind:ident, $op:tt, $left:expr, $right:expr, $message:expr, $details:expr $(,)?) => {
        if $crate::__private::ENABLED {
            match (&$left, &$right) {
                (left, right) => $crate::__site!($kind, $message).check(*left $op *right, || {
                    $crate::__private::compared(left, right, $details)
                }),
            }
        }
    };
}

/// Implements an assertion on several named conditions, with optional details.
#[doc(hidden)]
#[macro_export]
macro_rules! __combine {
    ($kind:ident, $how:ident, { $($name:ident : $condition:expr),+ $(,)? }, $message:expr $(,)?) => {
        $crate::__combine!($kind, $how, { $($name: $condition),+ }, $message, &())
    };
    (
        $kind:ident, $how:ident, { $($name:ident : $condition:expr),+ $(,)? }, $message:expr,
        $details:expr $(,)?
    ) => {
        if $crate::__private::ENABLED {
            let conditions = [$((stringify!($name), $condition)),+];
            $crate::__site!($kind, $message).check($crate::__private::$how(&conditions), || {
                $crate::__private::named(&conditions, $details)
            });
        }
    };
}

/// Asserts that this site is reached at least once, and that the condition holds every time.
///
/// Write `assert_always!(condition, "message")` or `assert_always!(condition, "message",
/// &details)`. The details can be any value that implements `Serialize`. The message must be a
/// constant, and names the property.
#[macro_export]
macro_rules! assert_always {
    ($($arguments:tt)+) => { $crate::__check!(Always, $($arguments)+) };
}

/// Asserts that the condition holds every time this site is reached, which may be never.
#[macro_export]
macro_rules! assert_always_or_unreachable {
    ($($arguments:tt)+) => { $crate::__check!(AlwaysOrUnreachable, $($arguments)+) };
}

/// Asserts that the condition holds at least once.
#[macro_export]
macro_rules! assert_sometimes {
    ($($arguments:tt)+) => { $crate::__check!(Sometimes, $($arguments)+) };
}

/// Asserts that this site is reached at least once: `assert_reachable!("message"[, &details])`.
#[macro_export]
macro_rules! assert_reachable {
    ($($arguments:tt)+) => { $crate::__check!(Reachable, true, $($arguments)+) };
}

/// Asserts that this site is never reached: `assert_unreachable!("message"[, &details])`.
#[macro_export]
macro_rules! assert_unreachable {
    ($($arguments:tt)+) => { $crate::__check!(Unreachable, false, $($arguments)+) };
}

/// Asserts that `left > right` always holds: `assert_always_greater_than!(left, right, "message"[,
/// &details])`. The details include both operands.
#[macro_export]
macro_rules! assert_always_greater_than {
    ($($arguments:tt)+) => { $crate::__compare!(Always, >, $($arguments)+) };
}

/// Asserts that `left >= right` always holds. The details include both operands.
#[macro_export]
macro_rules! assert_always_greater_than_or_equal_to {
    ($($arguments:tt)+) => { $crate::__compare!(Always, >=, $($arguments)+) };
}

/// Asserts that `left < right` always holds. The details include both operands.
#[macro_export]
macro_rules! assert_always_less_than {
    ($($arguments:tt)+) => { $crate::__compare!(Always, <, $($arguments)+) };
}

/// Asserts that `left <= right` always holds. The details include both operands.
#[macro_export]
macro_rules! assert_always_less_than_or_equal_to {
    ($($arguments:tt)+) => { $crate::__compare!(Always, <=, $($arguments)+) };
}

/// Asserts that `left > right` holds at least once. The details include both operands.
#[macro_export]
macro_rules! assert_sometimes_greater_than {
    ($($arguments:tt)+) => { $crate::__compare!(Sometimes, >, $($arguments)+) };
}

/// Asserts that `left >= right` holds at least once. The details include both operands.
#[macro_export]
macro_rules! assert_sometimes_greater_than_or_equal_to {
    ($($arguments:tt)+) => { $crate::__compare!(Sometimes, >=, $($arguments)+) };
}

/// Asserts that `left < right` holds at least once. The details include both operands.
#[macro_export]
macro_rules! assert_sometimes_less_than {
    ($($arguments:tt)+) => { $crate::__compare!(Sometimes, <, $($arguments)+) };
}

/// Asserts that `left <= right` holds at least once. The details include both operands.
#[macro_export]
macro_rules! assert_sometimes_less_than_or_equal_to {
    ($($arguments:tt)+) => { $crate::__compare!(Sometimes, <=, $($arguments)+) };
}

/// Asserts that at least one of the named conditions holds every time: `assert_always_some!({
/// leader: a, follower: b }, "message"[, &details])`. The details include each condition.
#[macro_export]
macro_rules! assert_always_some {
    ($($arguments:tt)+) => { $crate::__combine!(Always, any, $($arguments)+) };
}

/// Asserts that all named conditions hold together at least once: `assert_sometimes_all!({
/// left_full: a, right_full: b }, "message"[, &details])`. The details include each condition.
#[macro_export]
macro_rules! assert_sometimes_all {
    ($($arguments:tt)+) => { $crate::__combine!(Sometimes, all, $($arguments)+) };
}

/// Returns whether the program should now do something rare but legal, such as an early timeout, a
/// short read or a small buffer.
///
/// Write `buggify!("name")` or `buggify!("name", 1, 100)`. Under chaosrun, each point is enabled in
/// one process out of four, which is decided when the point is first reached. An enabled point
/// returns true with the given probability, by default 1/4. Outside chaosrun, or with the SDK
/// disabled, it always returns false.
///
/// ```
/// let limit = if chaosrun_sdk::buggify!("tiny batches", 1, 10) { 1 } else { 64 };
/// # assert_eq!(limit, 64);
/// ```
#[macro_export]
macro_rules! buggify {
    ($name:expr $(,)?) => {
        $crate::buggify!($name, 1, 4)
    };
    ($name:expr, $numerator:expr, $denominator:expr $(,)?) => {{
        if $crate::__private::ENABLED {
            static POINT: $crate::__private::Point = $crate::__private::Point::new($name);
            POINT.taken($numerator, $denominator)
        } else {
            false
        }
    }};
}
