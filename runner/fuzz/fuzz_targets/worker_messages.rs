//! The messages between a coordinator and its workers.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::WORKER_MESSAGES);
