//! The `syscall_tracer` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::syscall_tracer::TARGET);
