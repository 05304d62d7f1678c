//! The `btf` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::btf::TARGET);
