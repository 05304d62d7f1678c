//! JUnit XML, TAP and the output of test runners.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::TEST_RESULTS);
