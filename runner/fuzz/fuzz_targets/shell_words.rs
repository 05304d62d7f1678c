//! The `shell_words` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::SHELL_WORDS);
