//! Scenarios in KDL, formatted and compiled.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::KDL);
