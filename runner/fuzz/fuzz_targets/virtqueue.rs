//! The `virtqueue` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::virtqueue::TARGET);
