//! Fuzz targets for the code that guests, files and peers reach. README.md explains how to run them.

#[cfg(feature = "files")]
pub mod files;

/// A boundary under test.
#[derive(Clone, Copy, Debug)]
pub struct FuzzTarget {
    /// The name of the target's binary.
    pub name: &'static str,
    /// Processes one input. Panics if it finds a bug.
    pub run: fn(&[u8]),
    /// Generates valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The size of the largest input worth trying, in bytes.
    pub max_len: usize,
    /// The number of mutated inputs that the regular tests try.
    pub test_runs: usize,
}

/// Defines the cargo-fuzz binary for a [`FuzzTarget`].
#[macro_export]
macro_rules! fuzz_main {
    ($target:expr) => {
        libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ($target.run)(bytes));
    };
}
