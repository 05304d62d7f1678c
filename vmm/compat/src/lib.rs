//! The macro that declares the deprecated aliases in each crate's `compat.rs`. It has no stable interface.

/// Declares deprecated aliases from a table. Each row has the old declaration and the new name:
///
/// ```text
/// aliases! {
///     mod tape {
///         use tape::StreamTopic as Topic;
///         type Reader<R> = dlog::DlogReader;
///         const MOST: u64 = tape::MAX_STREAMS;
///         fn total(tape: &Tape) -> u64 = tape::total_len;
///         mod old_module { /* rows */ }
///     }
///     impl Tape {
///         fn begin_by(&mut self, seed: u64) = set_boot_seed;
///     }
/// }
/// ```
///
/// - An outer `mod` is re-exported, with a glob, by the module that it is named after. An inner one is a
///   deprecated module. Both can also hold ordinary items.
/// - New names are relative to the crate's root, or start with `::` and another crate. Signatures see the
///   imports of `compat.rs`.
/// - Enums, tuple structs and traits need a `use` row, because a type alias cannot replace them everywhere.
#[doc(hidden)]
#[macro_export]
#[allow(
    clippy::crate_in_macro_def,
    reason = "new names are in the caller's crate"
)]
macro_rules! aliases {
    ($(mod $name:ident { $($rows:tt)* })*) => {$(
        pub(crate) mod $name {
            #[allow(unused_imports, reason = "only signatures need them")]
            use crate::compat::*;
            $crate::aliases!(@rows $($rows)*);
        }
    )*};
    ($(impl $(<$parameter:tt>)? $type:ident $(<$argument:tt>)? { $($rows:tt)* })*) => {$(
        impl $(<$parameter>)? $type $(<$argument>)? {
            $crate::aliases!(@methods $($rows)*);
        }
    )*};

    (@rows) => {};
    (@rows mod $name:ident { $($rows:tt)* } $($rest:tt)*) => {
        #[deprecated]
        pub mod $name {
            #[allow(unused_imports, reason = "only signatures need them")]
            use crate::compat::*;
            $crate::aliases!(@rows $($rows)*);
        }
        $crate::aliases!(@rows $($rest)*);
    };
    (@rows use $(::$other:ident::)? $head:ident $(::$tail:ident)* as $old:ident; $($rest:tt)*) => {
        $crate::aliases!(@resolve [$($other)?] [$head $($tail)*] use $old);
        $crate::aliases!(@rows $($rest)*);
    };
    (@rows type $old:ident $(<$($parameter:tt),+>)? =
        $(::$other:ident::)? $head:ident $(::$tail:ident)*; $($rest:tt)*
    ) => {
        $crate::aliases!(@resolve [$($other)?] [$head $($tail)*] type $old [$(<$($parameter),+>)?]);
        $crate::aliases!(@rows $($rest)*);
    };
    (@rows const $old:ident: $type:ty = $head:ident $(::$tail:ident)*; $($rest:tt)*) => {
        #[deprecated = $crate::aliases!(@note $head $($tail)*)]
        pub const $old: $type = crate::$head $(::$tail)*;
        $crate::aliases!(@rows $($rest)*);
    };
    (@rows $($word:ident)+ $(<$generic:ident: $bound:ident>)? ($($inputs:tt)*) $(-> $output:ty)? =
        $head:ident $(::$tail:ident)*; $($rest:tt)*
    ) => {
        #[deprecated = $crate::aliases!(@note $head $($tail)*)]
        pub $($word)+ $(<$generic: $bound>)? ($($inputs)*) $(-> $output)? {
            $crate::aliases!(@call crate::$head $(::$tail)*; $($inputs)*)
        }
        $crate::aliases!(@rows $($rest)*);
    };
    (@rows $item:item $($rest:tt)*) => {
        $item
        $crate::aliases!(@rows $($rest)*);
    };

    (@resolve [] [$($path:ident)+] $($row:tt)*) => {
        $crate::aliases!(@emit [crate $($path)+] [$($path)+] $($row)*);
    };
    (@resolve [$other:ident] [$($path:ident)+] $($row:tt)*) => {
        $crate::aliases!(@emit [$other $($path)+] [$other $($path)+] $($row)*);
    };
    (@emit [$($path:ident)+] [$($shown:ident)+] use $old:ident) => {
        #[deprecated = $crate::aliases!(@note $($shown)+)]
        pub use $($path)::+ as $old;
    };
    (@emit [$($path:ident)+] [$($shown:ident)+] type $old:ident [$($generics:tt)*]) => {
        #[deprecated = $crate::aliases!(@note $($shown)+)]
        pub type $old $($generics)* = $($path)::+ $($generics)*;
    };

    (@methods $($($word:ident)+ $(<$generic:tt>)? ($($inputs:tt)*) $(-> $output:ty)? = $new:ident;)*) => {$(
        #[doc(hidden)]
        #[deprecated = $crate::aliases!(@note $new)]
        pub $($word)+ $(<$generic>)? ($($inputs)*) $(-> $output)? {
            $crate::aliases!(@call Self::$new; $($inputs)*)
        }
    )*};

    (@call $new:path; $($name:ident: $type:ty),* $(,)?) => { $new($($name),*) };
    (@call $new:path; &mut $this:ident $(, $name:ident: $type:ty)* $(,)?) => { $new($this $(, $name)*) };
    (@call $new:path; $(&)? $this:ident $(, $name:ident: $type:ty)* $(,)?) => { $new($this $(, $name)*) };

    (@note $head:ident $($tail:ident)*) => {
        concat!("use `", stringify!($head), $("::", stringify!($tail),)* "`")
    };
}
