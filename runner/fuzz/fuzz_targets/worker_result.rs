//! The results that a coordinator or `merge` receives, admitted and reported.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::WORKER_RESULT);
