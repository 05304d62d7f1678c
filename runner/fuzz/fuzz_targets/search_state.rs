//! The checkpoints of searches, continued.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::SEARCH_STATE);
