//! An adapter's replies, and the steps of a store's driver through to a verdict.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::STORE);
