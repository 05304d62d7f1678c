//! Package lists, Release files and packages.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::DEBIAN);
