//! History files, through every checker.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::HISTORY);
