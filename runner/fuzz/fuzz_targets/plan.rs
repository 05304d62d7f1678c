//! Stored plans, through the fault injector and the checkers.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::PLAN);
