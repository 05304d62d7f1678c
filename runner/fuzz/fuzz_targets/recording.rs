//! Recordings, replayed.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::RECORDING);
