//! The `kernel_image` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::kernel_image::TARGET);
