//! The SDK's JSON lines and messages, through to verdicts and reports.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::SDK_LINES);
