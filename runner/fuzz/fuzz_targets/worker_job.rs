//! The jobs that a worker receives, executed.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::WORKER_JOB);
