//! The `sdk_channel` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::sdk_channel::TARGET);
