//! Compose files with their overrides and variables, compiled.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::COMPOSE);
