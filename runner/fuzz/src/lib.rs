//! Fuzz targets for the code that guests, files and peers reach. README.md explains how to run them.

use std::path::PathBuf;
use std::{env, fs, panic, process};

mod allocator;
#[cfg(feature = "files")]
pub mod files;
pub mod machine;
mod seeded;
#[cfg(test)]
mod tests;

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

/// Runs before libFuzzer starts. If one of these environment variables is set, does its job and exits:
///
/// - `CHAOSRUN_FUZZ_WRITE_SEEDS=DIR` writes the seeds to a directory and prints `max_len`.
/// - `CHAOSRUN_FUZZ_SEEDED_RUN` does the seeded run of the regular tests.
pub fn start_binary(binary: &str, target: &FuzzTarget) {
    assert_eq!(binary, target.name, "the binary runs another target");
    if let Some(dir) = env::var_os("CHAOSRUN_FUZZ_WRITE_SEEDS").map(PathBuf::from) {
        fs::create_dir_all(&dir).expect("create the corpus directory");
        for (index, seed) in (target.seeds)().iter().enumerate() {
            fs::write(dir.join(format!("seed-{index}")), seed).expect("write a seed");
        }
        println!("{}", target.max_len);
        process::exit(0);
    }
    if env::var_os("CHAOSRUN_FUZZ_SEEDED_RUN").is_some() {
        // libFuzzer's hook would abort before the input is printed.
        drop(panic::take_hook());
        let failed = panic::catch_unwind(|| seeded::run(target)).is_err();
        println!("{binary}: {}", if failed { "FAILED" } else { "ok" });
        process::exit(failed.into());
    }
}

/// Defines the cargo-fuzz binary for a [`FuzzTarget`].
#[macro_export]
macro_rules! fuzz_main {
    ($target:expr) => {
        libfuzzer_sys::fuzz_target!(
            init: $crate::start_binary(env!("CARGO_BIN_NAME"), &$target),
            |bytes: &[u8]| ($target.run)(bytes)
        );
    };
}
