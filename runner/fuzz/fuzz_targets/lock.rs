//! The locks of scenarios.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::LOCK);
